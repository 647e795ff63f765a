//! The built-in plugins NodeLoad and Rebalancer pass their golden tests and work in a cluster.

use anyhow::{Result, ensure};
use orlop_tests::api::node_without_agent;
use orlop_tests::{Cluster, Machines, Options, artifact, binary, capture, eventually, repository};
use serde_json::json;
use std::process::Command;

#[test]
fn node_load_and_rebalancer_pass_their_golden_tests() -> Result<()> {
    let modules = artifact("ORLOP_PLUGINS", "orlop/plugins")?;
    for name in ["node-load", "rebalancer"] {
        let mut command = Command::new(binary()?);
        command
            .args(["plugin", "test"])
            .arg(repository().join("plugins/builtin/scheduler/src").join(name.replace('-', "_")));
        let out = capture(command.arg("--module").arg(modules.join(format!("{name}.wasm"))))?;
        ensure!(out.success && out.stdout.contains("passed, 0 failed"), "{name}: {out:?}");
    }
    Ok(())
}

#[test]
fn node_load_prefers_a_measured_node_to_an_empty_one_without_metrics() -> Result<()> {
    let c = Cluster::start_with(Options { without_image: true, ..Options::default() })?;
    let resources = json!({"cpu": "10000", "memory": "1000Ti", "pods": "1000"});
    c.apply(&node_without_agent("silent", &json!({}), &resources).to_string())?;

    let mut created = 0;
    // The pod prefers the node without metrics, by a weight that only a measurement outweighs.
    let mut node_of_new_pod = || {
        created += 1;
        let name = format!("probe-{created}");
        c.apply(&format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  tolerations: [{{operator: Exists}}]\n  \
             containers: [{{name: c, image: busybox, imagePullPolicy: Never}}]\n  affinity:\n    nodeAffinity:\n      \
             preferredDuringSchedulingIgnoredDuringExecution:\n      - weight: 1\n        \
             preference: {{matchFields: [{{key: metadata.name, operator: In, values: [silent]}}]}}\n"
        ))?;
        let node = eventually("the pod to be placed", || {
            Ok(Some(c.jsonpath(&["pod", &name], "{.spec.nodeName}")?).filter(|node| !node.is_empty()))
        })?;
        c.kubectl(&["delete", "pod", &name, "--force", "--grace-period=0"])?;
        anyhow::Ok(node)
    };
    ensure!(node_of_new_pod()? == "silent");
    eventually("the node's metrics", || {
        Ok(c.try_kubectl(&["top", "node", "node-1"])?.success.then_some(()))
    })?;
    c.wait_for(&["plugin", "node-load"], "{.status.state}", "Active")?;
    // Other tests can saturate the CPUs.
    c.plugin(r#"enable NodeLoad --weight 1000 --config {"cpuWeight":0}"#, 0, "")?;
    eventually("a pod on the measured node", || Ok((node_of_new_pod()? == "node-1").then_some(())))?;
    c.plugin("disable NodeLoad", 0, "")?;
    eventually("a pod on the preferred node", || Ok((node_of_new_pod()? == "silent").then_some(())))
}

fn deployment(name: &str, replicas: u32, annotations: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}}}\nspec:\n  replicas: {replicas}\n  \
         selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    \
         metadata: {{labels: {{app: {name}}}, annotations: {{{annotations}}}}}\n    spec:\n      \
         terminationGracePeriodSeconds: 0\n      containers:\n      \
         - {{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '3600']}}\n"
    )
}

fn budget(max_unavailable: u32) -> String {
    format!(
        "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {{name: web}}\n\
         spec: {{maxUnavailable: {max_unavailable}, selector: {{matchLabels: {{app: web}}}}}}\n"
    )
}

#[test]
fn the_rebalancer_spreads_pods_to_a_new_node_within_their_disruption_budget() -> Result<()> {
    let machines = Machines::start(1, 1)?;
    let (old, new) = (machines.name(0), machines.name(1));
    let kubectl = |line: &str| machines.kubectl(0, &line.split(' ').collect::<Vec<_>>());
    let pods_on = |node: &str, app: &str| {
        let line = format!("get pods -o name -l app={app} --field-selector spec.nodeName={node}");
        anyhow::Ok(kubectl(&line)?.lines().count())
    };
    let has_decided = |result: &str| {
        let series = format!(
            r#"scheduler_rebalance_decisions_total{{profile="default-scheduler",result="{result}"}}"#
        );
        eventually(&series, || Ok(kubectl("get --raw /metrics")?.contains(&series).then_some(())))
    };
    kubectl(&format!("cordon {new}"))?;
    machines.apply(0, &deployment("web", 4, ""))?;
    machines.apply(0, &deployment("pinned", 2, "orlop.dev/rebalance: 'false'"))?;
    machines.apply(0, &budget(0))?;
    kubectl("wait deployment web pinned --for=condition=Available --timeout=120s")?;
    machines.wait_for(0, &["pdb", "web"], "{.status.currentHealthy}", "4")?;
    kubectl(&format!("uncordon {new}"))?;
    machines.apply(
        0,
        "apiVersion: orlop.dev/v1\nkind: SchedulerProfile\nmetadata: {name: default-scheduler}\nspec:\n  \
         plugins: {multiPoint: {enabled: [{name: Rebalancer}]}}\n  \
         pluginConfig: [{name: Rebalancer, args: {intervalSeconds: 1, minAgeSeconds: 0}}]\n",
    )?;
    has_decided("disruption_budget")?;
    ensure!(pods_on(old, "web")? == 4);

    machines.apply(0, &budget(1))?;
    eventually("two pods on each node", || {
        Ok((pods_on(old, "web")? == 2 && pods_on(new, "web")? == 2).then_some(()))
    })?;
    has_decided("no_better_node")?;
    let moved = format!("Evicted to move from node {old} to node {new}: the score is ");
    eventually("an event for each of the two moves", || {
        let events =
            kubectl("get events --field-selector reason=Rebalanced -o jsonpath={.items[*].message}")?;
        Ok((events.matches(&moved).count() == 2).then_some(()))
    })?;
    let metrics = kubectl("get --raw /metrics")?;
    ensure!(metrics.contains("result=\"evicted\"} 2\n"), "{metrics}");
    ensure!(pods_on(old, "pinned")? == 2);
    Ok(())
}
