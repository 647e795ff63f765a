//! Which exceptions in a scheduling rule roll it back.

use anyhow::{Result, ensure};
use orlop_tests::author::{configure, plugin_cache};
use orlop_tests::{Cluster, eventually, succeed};
use std::fs;

const SCHEDULED: &str = "{.status.conditions[?(@.type=='PodScheduled')].message}";

/// Applies a filter that rejects the nodes for which `condition` holds.
fn apply(c: &Cluster, flag: &str, condition: &str) -> Result<()> {
    let source = format!(
        "from orlop import Plugin
plugin = Plugin()
POOLS = {{'a': 'node-0'}}
@plugin.filter()
def pool(pod, node, ctx):
    if {condition}:
        return 'node(s) belong to another team'
"
    );
    fs::write(c.dir().join("pools.py"), source)?;

    let mut orlop = c.command("orlop");
    succeed(configure(&mut orlop)?.args(["plugin", "apply", flag, "pools.py"]).current_dir(c.dir())).map(drop)
}

/// Starts a cluster in which the first revision of the rule accepts every node.
fn start() -> Result<Cluster> {
    let c = Cluster::dev(&["--nodes", "2", "--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    c.kubectl(&["label", "node", "node-0", "team=a"])?;
    apply(&c, "--grant", "False")?;
    c.plugin("enable pools", 0, "")?;
    Ok(c)
}

fn create_pod(c: &Cluster, name: &str, label: &str) -> Result<()> {
    c.kubectl(&["run", name, "--image=app", "--labels", label]).map(drop)
}

fn is_placed(c: &Cluster, name: &str) -> Result<()> {
    create_pod(c, name, "team=a")?;
    c.wait_for(&["pod", name], "{.spec.nodeName}", "node-0")
}

fn fails_for(c: &Cluster, name: &str, label: &str) -> Result<()> {
    create_pod(c, name, label)?;
    eventually("the rule to fail", || {
        Ok(c.jsonpath(&["pod", name], SCHEDULED)?.contains("KeyError").then_some(()))
    })
}

fn stays_in_force(c: &Cluster) -> Result<()> {
    c.wait_for(&["plugin", "pools"], "{.status['state','activeRevision']}", "Active 2")?;
    let nodes = c.jsonpath(&["pods", "--selector=team!=a"], "{.items[*].spec.nodeName}")?;
    ensure!(nodes.is_empty(), "a pod has passed the rule: {nodes}");
    Ok(())
}

#[test]
fn a_typo_is_rolled_back() -> Result<()> {
    let c = start()?;
    apply(&c, "--grant", "pod.labels.get('team') != node.lables.get('team')")?;

    create_pod(&c, "web", "app=web")?;
    c.wait_for(&["plugin", "pools"], "{.status.state}", "RolledBack")?;
    c.wait_for(&["pod", "web"], "{.status.phase}", "Running")?;
    c.plugin("status pools", 1, "lables").map(drop)
}

#[test]
fn a_first_pod_that_lacks_a_label_does_not_roll_a_rule_back() -> Result<()> {
    let c = start()?;
    apply(&c, "--grant", "pod.labels['team'] != node.labels.get('team')")?;

    fails_for(&c, "odd", "app=odd")?;
    c.wait_for(&["plugin", "pools"], "{.status.state}", "Degraded")?;
    is_placed(&c, "web")?;
    stays_in_force(&c)
}

#[test]
fn a_rule_that_has_worked_in_shadow_survives_its_promotion_and_a_restart() -> Result<()> {
    let mut c = start()?;
    // The rule fails for the probe too.
    apply(&c, "--shadow", "node.name != POOLS[pod.labels['team']]")?;
    let mut pods = 0;
    eventually("the shadow to work", || {
        pods += 1;
        create_pod(&c, &format!("compared-{pods}"), "team=a")?;
        let proven = c.jsonpath(&["plugin", "pools"], "{.status.masters[0].proven}")?;
        Ok((proven.matches("/filter").count() == 2).then_some(()))
    })?;

    c.plugin("promote pools", 0, "")?;
    fails_for(&c, "odd", "team=b")?;

    c.kill()?;
    c.restart()?;
    fails_for(&c, "odd-again", "team=c")?;
    is_placed(&c, "web")?;
    stays_in_force(&c)
}
