//! Jobs and CronJobs.

use super::is_described;
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};

const CONTAINER: &str = "name: c, image: busybox, imagePullPolicy: Never";

/// Fails once: of the pods that share a directory, only the first can create a subdirectory in it.
fn flaky(directory: &str) -> String {
    format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: flaky}}\nspec:\n  completions: 3\n  parallelism: 2\n  template:\n    \
         spec:\n      restartPolicy: Never\n      volumes: [{{name: d, hostPath: {{path: {directory}}}}}]\n      containers:\n      - \
         {{{CONTAINER}, volumeMounts: [{{name: d, mountPath: /d}}], command: [sh, -c, '! mkdir /d/first']}}\n"
    )
}

pub(super) fn a_flaky_job_completes_and_deleting_it_deletes_its_pods(c: &Cluster) -> Result<()> {
    c.apply(&flaky(&c.dir().to_string_lossy()))?;
    c.apply(&format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: short}}\nspec:\n  ttlSecondsAfterFinished: 0\n  template:\n    spec: \
         {{restartPolicy: Never, containers: [{{{CONTAINER}, command: ['true']}}]}}\n"
    ))?;
    let out = c.kubectl(&["wait", "--for=condition=Complete", "job/flaky", "--timeout=60s"])?;
    ensure!(out.contains("job.batch/flaky condition met"), "{out}");
    let counted = c.jsonpath(
        &["job", "flaky"],
        "{.status.succeeded} {.status.failed} {.status.uncountedTerminatedPods}",
    )?;
    ensure!(counted == "3 1 {}", "{counted}");
    let out = c.kubectl(&["get", "job", "flaky", "--no-headers"])?;
    ensure!(out.contains("Complete") && out.contains("3/3"), "{out}");
    is_described(c, "job/flaky", &["SuccessfulCreate", "Job completed"])?;
    let held = c.jsonpath(&["pods"], "{.items[*].metadata.finalizers}")?;
    ensure!(!held.contains("job-tracking"), "{held}");
    eventually("the short Job to go with its pod", || {
        let left = c.kubectl(&["get", "jobs,pods", "-o", "name"])?;
        Ok((!left.contains("short")).then_some(()))
    })?;

    // Running pods that have not been counted are also deleted.
    c.apply(&format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: endless}}\nspec:\n  template:\n    spec: {{restartPolicy: Never, \
         terminationGracePeriodSeconds: 0, containers: [{{{CONTAINER}, command: [sleep, '3600']}}]}}\n"
    ))?;
    c.wait_for(&["job", "endless"], "{.status.ready}", "1")?;
    c.kubectl(&["patch", "job", "endless", "-p", r#"{"spec": {"suspend": true}}"#])?;
    c.kubectl(&["wait", "--for=condition=Suspended", "job/endless", "--timeout=30s"])?;
    c.wait_for(&["job", "endless"], "{.status.terminating}", "0")?;
    c.kubectl(&["patch", "job", "endless", "-p", r#"{"spec": {"suspend": false}}"#])?;
    c.wait_for(&["job", "endless"], "{.status.ready}", "1")?;
    c.kubectl(&["delete", "jobs", "--all", "--timeout=30s"])?;
    eventually("the pods to go", || Ok(c.kubectl(&["get", "pods", "-o", "name"])?.is_empty().then_some(())))
}

pub(super) fn each_index_is_retried_separately(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: indexed}}\nspec:\n  completions: 3\n  parallelism: 3\n  \
         completionMode: Indexed\n  backoffLimitPerIndex: 1\n  template:\n    spec:\n      restartPolicy: Never\n      \
         containers:\n      - {CONTAINER}\n        env:\n        - name: FAILURES\n          valueFrom: {{fieldRef: {{fieldPath: \
         \"metadata.annotations['batch.kubernetes.io/job-index-failure-count']\"}}}}\n        command:\n        - sh\n        - -c\n        \
         - hostname; case $JOB_COMPLETION_INDEX in 0) ;; 1) [ $FAILURES = 1 ];; *) exit 3;; esac\n"
    ).replace("- name: c, image: busybox, imagePullPolicy: Never", "- name: c\n        image: busybox\n        imagePullPolicy: Never"))?;
    // A standalone pod whose init container fails: it is Failed, and its main container never runs.
    c.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: stuck}}\nspec:\n  restartPolicy: Never\n  initContainers:\n  - {{name: one, \
         image: busybox, imagePullPolicy: Never, command: ['true']}}\n  - {{name: two, image: busybox, imagePullPolicy: Never, \
         command: ['false']}}\n  containers: [{{{CONTAINER}, command: ['true']}}]\n"
    ))?;
    c.wait_for(&["pod", "stuck"], "{.status.phase}", "Failed")?;
    let states = "{.status.initContainerStatuses[*].state.terminated.exitCode} {.status.containerStatuses[*].state.waiting.reason} \
                  {.status.conditions[?(@.type=='Initialized')].status}";
    let states = c.jsonpath(&["pod", "stuck"], states)?;
    ensure!(states == "0 1 PodInitializing False", "{states}");

    c.kubectl(&["wait", "--for=condition=Failed", "job/indexed", "--timeout=60s"])?;
    let status =
        "{.status.completedIndexes} {.status.failedIndexes} {.status.conditions[?(@.type=='Failed')].reason}";
    let status = c.jsonpath(&["job", "indexed"], status)?;
    ensure!(status == "0,1 2 FailedIndexes", "{status}");
    let first = c.kubectl(&["logs", "-l", "batch.kubernetes.io/job-completion-index=0"])?;
    ensure!(first.trim() == "indexed-0", "{first}");
    let names = c.jsonpath(&["pods", "-l", "job-name=indexed"], "{.items[*].metadata.generateName}")?;
    ensure!(names.split(' ').filter(|n| *n == "indexed-2-").count() == 2, "{names}");
    Ok(())
}

pub(super) fn jobs_are_created_from_a_cron_job_by_schedule_and_manually(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        "apiVersion: batch/v1\nkind: CronJob\nmetadata: {{name: tick}}\nspec:\n  schedule: '@every 2s'\n  timeZone: Europe/Berlin\n  \
         jobTemplate:\n    spec:\n      template:\n        spec: {{restartPolicy: OnFailure, containers: [{{{CONTAINER}, \
         command: [echo, hello]}}]}}\n"
    ))?;
    eventually("a success", || {
        let last = c.jsonpath(&["cronjob", "tick"], "{.status.lastSuccessfulTime}")?;
        Ok((!last.is_empty()).then_some(()))
    })?;
    c.kubectl(&["patch", "cronjob", "tick", "-p", r#"{"spec": {"suspend": true}}"#])?;
    let out = c.kubectl(&["get", "cronjob", "tick", "--no-headers"])?;
    ensure!(out.contains("@every 2s") && out.contains("Europe/Berlin") && out.contains("True"), "{out}");
    let owner =
        c.jsonpath(&["jobs"], "{.items[0].metadata.ownerReferences[0].name} {.items[0].metadata.name}")?;
    ensure!(owner.starts_with("tick tick-"), "{owner}");
    let out = c.kubectl(&["create", "job", "by-hand", "--from=cronjob/tick"])?;
    ensure!(out.contains("job.batch/by-hand created"), "{out}");
    c.kubectl(&["wait", "--for=condition=Complete", "job/by-hand", "--timeout=60s"])?;
    let out = c.kubectl(&["logs", "job/by-hand"])?;
    ensure!(out.trim() == "hello", "{out}");

    let out = c.try_kubectl(&["create", "cronjob", "bad", "--image=busybox", "--schedule=soon"])?;
    ensure!(out.stderr.contains("expected exactly 5 fields, found 1: [soon]"), "{out:?}");
    c.kubectl(&["delete", "cronjob", "tick", "--timeout=30s"])?;
    eventually("its jobs to go", || {
        Ok(c.kubectl(&["get", "jobs,pods", "-o", "name"])?.is_empty().then_some(()))
    })
}
