//! Everyday kubectl tasks: apply, get, scale, roll out, roll back and delete.

mod jobs;
mod quotas;
mod sets;
pub(crate) mod volumes;

use crate::pods::upkeep;
use crate::{bad_input, crash, dev, plugins, services};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, cases, eventually, repository};

const EXAMPLE: &str = "docs/examples/web.yaml";

fn example() -> String {
    repository().join(EXAMPLE).to_string_lossy().into_owned()
}

#[test]
fn cases_with_containers() -> Result<()> {
    Cluster::start()?.run_cases(&cases![
        sets::a_statefulset_keeps_its_order_and_its_names,
        deployment_lifecycle,
        jobs::a_flaky_job_completes_and_deleting_it_deletes_its_pods,
        jobs::each_index_is_retried_separately,
        crash::a_killed_container_is_restarted_and_a_killed_sandbox_rebuilt,
        jobs::jobs_are_created_from_a_cron_job_by_schedule_and_manually,
        services::dns::pods_resolve_services_pods_and_external_names,
    ])
}

#[test]
fn cases_on_a_simulated_node() -> Result<()> {
    Cluster::dev(&["--nodes=1"])?.run_cases(&cases![
        deleting_a_namespace_deletes_its_contents,
        quotas::a_deployment_cannot_exceed_its_namespace_quota,
        upkeep::a_secret_has_a_token_while_its_service_account_exists,
        the_schema_explains_fields_and_rejects_unknown_ones,
        bad_input::malformed_requests_get_a_status,
        plugins::an_invalid_module_is_reported_in_the_status,
        dev::selection::merges_keep_other_clusters_and_each_other,
    ])
}

#[test]
fn cases_that_change_a_simulated_node() -> Result<()> {
    Cluster::dev(&["--nodes=1"])?.run_exclusive_cases(&cases![
        an_unschedulable_pod_reports_the_reason,
        sets::a_daemonset_rolls_is_undone_and_outlives_a_drain,
        upkeep::a_taint_that_is_removed_in_time_evicts_no_pod,
        upkeep::deletion_of_objects_in_use_is_deferred,
    ])
}

/// Waits until `kubectl describe` prints all of `wanted`. Events are written after the status.
fn is_described(c: &Cluster, object: &str, wanted: &[&str]) -> Result<()> {
    let mut described = String::new();
    eventually(&format!("{wanted:?} in the description of {object}"), || {
        described = c.kubectl(&["describe", object])?;
        Ok(wanted.iter().all(|words| described.contains(words)).then_some(()))
    })
    .context(described)
}

fn deployment_lifecycle(c: &Cluster) -> Result<()> {
    let out = c.kubectl(&["apply", "-f", &example()])?;
    ensure!(out.contains("deployment.apps/web created") && out.contains("service/web created"), "{out}");
    let out = c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    ensure!(out.contains("successfully rolled out"), "{out}");
    let out = c.kubectl(&["apply", "-f", &example()])?;
    ensure!(out.contains("deployment.apps/web unchanged"), "a second apply changes nothing: {out}");

    let out = c.kubectl(&["get", "deployment", "web"])?;
    ensure!(out.contains("3/3"), "{out}");
    let out = c.kubectl(&["get", "pods", "-o", "wide"])?;
    ensure!(out.matches("Running").count() == 3 && out.contains("node-1"), "{out}");
    is_described(c, "deployment/web", &["ScalingReplicaSet", "3 available"])?;

    c.kubectl(&["scale", "deployment", "web", "--replicas=5"])?;
    c.wait_for(&["deployment", "web"], "{.status.readyReplicas}", "5")?;
    c.kubectl(&["scale", "deployment", "web", "--replicas=2"])?;
    c.wait_for(&["deployment", "web"], "{.status.replicas}", "2")?;

    let before = c.jsonpath(&["rs"], "{.items[*].metadata.name}")?;
    c.kubectl(&["rollout", "restart", "deployment/web"])?;
    c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    let after = c.jsonpath(&["rs"], "{.items[*].metadata.name}")?;
    ensure!(before.split(' ').count() == 1 && after.split(' ').count() == 2, "{before} then {after}");

    c.kubectl(&["set", "env", "deployment/web", "COLOUR=blue"])?;
    c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    let history = c.kubectl(&["rollout", "history", "deployment/web"])?;
    ensure!(history.lines().any(|l| l.starts_with('3')), "{history}");
    c.kubectl(&["rollout", "undo", "deployment/web"])?;
    c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    let env = c.jsonpath(&["deployment", "web"], "{.spec.template.spec.containers[0].env[*].name}")?;
    ensure!(!env.contains("COLOUR"), "{env}");

    c.kubectl(&["rollout", "pause", "deployment/web"])?;
    c.kubectl(&["set", "env", "deployment/web", "COLOUR=red"])?;
    c.wait_for(
        &["deployment", "web"],
        "{.status.conditions[?(@.type=='Progressing')].reason}",
        "DeploymentPaused",
    )?;
    c.kubectl(&["rollout", "resume", "deployment/web"])?;
    c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;

    c.kubectl(&["delete", "-f", &example(), "--timeout=60s"])?;
    eventually("the pods to go", || {
        Ok(c.jsonpath(&["pods"], "{.items[*].metadata.name}")?.is_empty().then_some(()))
    })
}

fn deleting_a_namespace_deletes_its_contents(c: &Cluster) -> Result<()> {
    c.kubectl(&["create", "namespace", "team"])?;
    eventually("the ServiceAccount", || {
        Ok(c.try_kubectl(&["-n", "team", "get", "sa", "default"])?.success.then_some(()))
    })?;
    c.kubectl(&["-n", "team", "create", "configmap", "settings", "--from-literal=a=b"])?;
    c.apply(
        "apiVersion: v1\nkind: LimitRange\nmetadata: {name: small, namespace: team}\n\
         spec: {limits: [{type: Container, default: {memory: 64Mi}, defaultRequest: {memory: 32Mi}}]}\n",
    )?;
    c.kubectl(&["-n", "team", "apply", "-f", &example()])?;
    c.kubectl(&["-n", "team", "rollout", "status", "deployment/web", "--timeout=60s"])?;
    // Resources that admission adds count towards the pod's QoS class, and the pod can be deleted like any other.
    c.kubectl(&[
        "-n",
        "team",
        "run",
        "plain",
        "--image=busybox",
        "--image-pull-policy=Never",
        "--",
        "sleep",
        "3600",
    ])?;
    c.kubectl(&["-n", "team", "wait", "--for=condition=Ready", "pod/plain", "--timeout=60s"])?;
    let plain = c.jsonpath(
        &["-n", "team", "pod", "plain"],
        "{.status.qosClass} {.spec.containers[0].resources.requests.memory}",
    )?;
    ensure!(plain == "Burstable 32Mi", "{plain}");
    c.kubectl(&["-n", "team", "delete", "pod", "plain", "--grace-period=1", "--timeout=30s"])?;
    c.kubectl(&["delete", "namespace", "team", "--timeout=60s"])?;
    let out = c.try_kubectl(&["-n", "team", "get", "configmap", "settings"])?;
    ensure!(!out.success && out.stderr.contains("NotFound"), "{out:?}");
    let out = c.try_kubectl(&["-n", "team", "create", "configmap", "late"])?;
    ensure!(out.stderr.contains("namespaces \"team\" not found"), "{out:?}");
    Ok(())
}

fn an_unschedulable_pod_reports_the_reason(c: &Cluster) -> Result<()> {
    c.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: huge}\nspec:\n  containers:\n  - name: c\n    \
         image: busybox\n    resources: {requests: {cpu: \"1000\"}}\n",
    )?;
    c.wait_for(&["pod", "huge"], "{.status.conditions[?(@.type=='PodScheduled')].reason}", "Unschedulable")?;
    let message = c.jsonpath(&["pod", "huge"], "{.status.conditions[?(@.type=='PodScheduled')].message}")?;
    ensure!(message.starts_with("0/1 nodes are available: 1 Insufficient cpu."), "{message}");
    eventually("the event", || {
        let events = c.kubectl(&["get", "events", "--field-selector=involvedObject.name=huge"])?;
        Ok((events.contains("FailedScheduling") && events.contains("Insufficient cpu")).then_some(()))
    })?;
    let out = c.kubectl(&["describe", "pod", "huge"])?;
    ensure!(out.contains("Pending") && out.contains("FailedScheduling"), "{out}");

    // A new pod with the same name and smaller requests is scheduled.
    c.kubectl(&["delete", "pod", "huge"])?;
    c.kubectl(&["cordon", "node-0"])?;
    c.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: later}\nspec:\n  containers:\n  - {name: c, image: busybox, \
         imagePullPolicy: Never, command: [sleep, '3600']}\n",
    )?;
    c.wait_for(&["pod", "later"], "{.status.conditions[?(@.type=='PodScheduled')].reason}", "Unschedulable")?;
    c.kubectl(&["uncordon", "node-0"])?;
    c.kubectl(&["wait", "--for=condition=Ready", "pod/later", "--timeout=60s"])?;
    Ok(())
}

fn the_schema_explains_fields_and_rejects_unknown_ones(c: &Cluster) -> Result<()> {
    let out = c.kubectl(&["explain", "deployment.spec.strategy.rollingUpdate"])?;
    ensure!(out.contains("maxSurge") && out.contains("maxUnavailable"), "{out}");
    let out = c.kubectl(&["explain", "pod.spec.containers"])?;
    ensure!(out.contains("imagePullPolicy"), "{out}");

    let out =
        c.try_apply("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: bad}\nspec:\n  replicaz: 3\n")?;
    ensure!(!out.success && out.stderr.contains("replicaz"), "{out:?}");
    let out = c.try_apply(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: bad}\nspec:\n  selector: {matchLabels: {a: b}}\n  \
         template:\n    metadata: {labels: {a: c}}\n    spec: {containers: [{name: x, image: busybox}]}\n",
    )?;
    ensure!(!out.success && out.stderr.contains("`selector` does not match template `labels`"), "{out:?}");
    let out = c.try_apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: Bad_Name}\nspec: {containers: [{name: x, image: busybox}]}\n",
    )?;
    ensure!(!out.success && out.stderr.contains("RFC 1123"), "{out:?}");
    let out = c.try_kubectl(&["get", "pods", "-l", "a in (b"])?;
    ensure!(!out.success, "{out:?}");
    let out = c.try_kubectl(&["get", "unicorns"])?;
    ensure!(out.stderr.contains("the server doesn't have a resource type \"unicorns\""), "{out:?}");

    let resources = c.kubectl(&["api-resources"])?;
    for wanted in ["deployments", "endpointslices", "plugins", "leases"] {
        ensure!(resources.contains(wanted), "{wanted} is not in {resources}");
    }
    Ok(())
}
