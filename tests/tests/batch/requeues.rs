//! Jobs that request a requeue, with real containers.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, cases, eventually};
use serde_json::{Value, json};
use std::fs;

/// `started` records an attempt once the script's traps are set.
const FUNCTIONS: &str = r#"
started() { echo "$JOB_COMPLETION_INDEX.$RESTARTS" >>"/d/$NAMESPACE"; }
requeue() { printf orlop.dev/requeue >/dev/termination-log; exit 99; }
idle() { sleep 3600 & wait; }
"#;

#[test]
fn a_job_runs_again_when_it_requests_a_requeue() -> Result<()> {
    let c = Cluster::start()?;
    c.apply(
        "apiVersion: orlop.dev/v1\nkind: BatchQueue\nmetadata: {name: main}\nspec: {namespaces: ['*']}\n",
    )?;
    c.run_cases(&cases![a_gang_restarts_as_a_whole, a_task_restarts_alone, a_request_beats_the_time_limit])
}

/// A Job of two pods, like that of `orlop queue submit`.
fn job(c: &Cluster, is_array: bool, script: &str) -> Value {
    let field =
        |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let container = json!({
        "name": "c", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", format!("{FUNCTIONS}{script}")],
        "env": [
            field("RESTARTS", "metadata.annotations['orlop.dev/restart-count']"),
            field("NAMESPACE", "metadata.namespace"),
        ],
        "volumeMounts": [{"name": "d", "mountPath": "/d"}],
    });
    let volume = json!({"name": "d", "hostPath": {"path": c.dir()}});
    let disrupted = json!({"type": "DisruptionTarget", "status": "True"});

    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {
            "name": "train", "labels": {"orlop.dev/queue": "main"}, "annotations": {"orlop.dev/requeues-left": "0"},
        },
        "spec": {
            "completionMode": "Indexed", "completions": 2, "parallelism": 2,
            "podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [disrupted]}]},
            "template": {"spec": {"restartPolicy": "Never", "containers": [container], "volumes": [volume]}},
        },
    });
    if is_array {
        job["metadata"]["annotations"]["orlop.dev/gang-size"] = json!("1");
        job["spec"]["backoffLimitPerIndex"] = json!(0);
    } else {
        job["spec"]["backoffLimit"] = json!(0);
        job["spec"]["successPolicy"] = json!({"rules": [{"succeededIndexes": "0"}]});
    }
    job
}

/// Waits until exactly these attempts have started. Each is an index and a restart count.
fn wait_for_attempts(c: &Cluster, wanted: &str) -> Result<()> {
    eventually(&format!("the attempts {wanted}"), || {
        let text = fs::read_to_string(c.dir().join(c.namespace())).unwrap_or_default();
        let mut attempts: Vec<&str> = text.lines().collect();
        attempts.sort_unstable();
        Ok((attempts.join(" ") == wanted).then_some(()))
    })
}

fn wait_for_outcome(c: &Cluster, wanted: &str) -> Result<()> {
    c.wait_for(&["queuedjobs"], "{.items[0].status.outcome} {.items[0].status.exitCode}", wanted)
}

fn wait_for_pods(c: &Cluster, restart_counts: &str) -> Result<()> {
    c.wait_for(&["pods"], r"{.items[*].metadata.annotations.orlop\.dev/restart-count}", restart_counts)
}

fn a_gang_restarts_as_a_whole(c: &Cluster) -> Result<()> {
    // In the second attempt, the request comes only after the first pod has succeeded.
    let script = r#"
        trap 'exit 0' TERM
        [ "$JOB_COMPLETION_INDEX.$RESTARTS" = 1.1 ] && trap requeue TERM
        started
        [ "$JOB_COMPLETION_INDEX" = 1 ] && idle
        until grep -q "1.$RESTARTS" "/d/$NAMESPACE"; do sleep 0.1; done
        [ "$RESTARTS" = 0 ] && requeue
        exit 0"#;
    c.apply(&job(c, false, script).to_string())?;

    wait_for_outcome(c, "Succeeded 0")?;
    wait_for_attempts(c, "0.0 0.1 0.2 1.0 1.1 1.2")?;
    wait_for_pods(c, "2")
}

fn a_task_restarts_alone(c: &Cluster) -> Result<()> {
    let script = r#"
        started
        [ "$JOB_COMPLETION_INDEX" = 0 ] && exit 0
        [ "$RESTARTS" -lt 2 ] && requeue
        exit 7"#;
    c.apply(&job(c, true, script).to_string())?;

    wait_for_outcome(c, "Failed 7")?;
    wait_for_attempts(c, "0.0 1.0 1.1 1.2")?;
    wait_for_pods(c, "0 2")
}

fn a_request_beats_the_time_limit(c: &Cluster) -> Result<()> {
    // The first pod saves its checkpoint until the test has seen the other one end.
    let script = r#"
        save() { until [ -e "/d/$NAMESPACE.saved" ]; do sleep 0.1; done; requeue; }
        if [ "$JOB_COMPLETION_INDEX" = 0 ]; then trap save TERM; else trap 'exit 0' TERM; fi
        started
        [ "$RESTARTS" = 0 ] && idle
        until [ "$(grep -c '\.1' "/d/$NAMESPACE")" = 2 ]; do sleep 0.1; done"#;
    c.apply(&job(c, false, script).to_string())?;
    wait_for_attempts(c, "0.0 1.0")?;

    // The limit is lowered only now, so that a slow start cannot use it up.
    let set_limit = |limit: &str| {
        c.kubectl(&["annotate", "--overwrite", "job/train", &format!("orlop.dev/time-limit={limit}")])
    };
    set_limit("1s")?;
    c.wait_for(&["pods"], "{.items[*].status.phase}", "Running Failed")?;
    set_limit("1h")?;
    fs::write(c.dir().join(format!("{}.saved", c.namespace())), "")?;

    wait_for_outcome(c, "Succeeded 0")?;
    wait_for_attempts(c, "0.0 0.1 1.0 1.1")?;
    let conditions = c.jsonpath(&["job", "train"], "{.status.conditions[*].type}")?;
    ensure!(!conditions.contains("TimeLimitExceeded"), "{conditions}");
    Ok(())
}
