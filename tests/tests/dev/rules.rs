//! Which exceptions in a scheduling rule roll it back.

use anyhow::{Result, ensure};
use orlop_tests::author::{configure, plugin_cache};
use orlop_tests::{Cluster, eventually, succeed};
use std::fs;

const SCHEDULED: &str = "{.status.conditions[?(@.type=='PodScheduled')].message}";

/// Applies a filter that rejects the nodes for which `condition` holds.
fn apply(c: &Cluster, condition: &str) -> Result<()> {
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
    succeed(configure(&mut orlop)?.args(["plugin", "apply", "--grant", "pools.py"]).current_dir(c.dir()))
        .map(drop)
}

/// Starts a cluster in which the first revision of the rule accepts every node.
fn start() -> Result<Cluster> {
    let c = Cluster::dev(&["--nodes", "2", "--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    c.kubectl(&["label", "node", "node-0", "team=a"])?;
    apply(&c, "False")?;
    c.plugin("enable pools", 0, "")?;
    Ok(c)
}

fn is_placed(c: &Cluster, name: &str) -> Result<()> {
    c.kubectl(&["run", name, "--image=app", "--labels=team=a", "--annotations=team=a"])?;
    c.wait_for(&["pod", name], "{.spec.nodeName}", "node-0")
}

fn fails_for(c: &Cluster, name: &str) -> Result<()> {
    c.kubectl(&["run", name, "--image=app"])?;
    eventually("the rule to fail", || {
        Ok(c.jsonpath(&["pod", name], SCHEDULED)?.contains("KeyError").then_some(()))
    })
}

fn stays_in_force(c: &Cluster, revision: u32) -> Result<()> {
    c.wait_for(&["plugin", "pools"], "{.status['state','activeRevision']}", &format!("Active {revision}"))?;
    let nodes = c.jsonpath(&["pods", "--selector=team!=a"], "{.items[*].spec.nodeName}")?;
    ensure!(nodes.is_empty(), "a pod has passed the rule: {nodes}");
    Ok(())
}

#[test]
fn a_typo_is_rolled_back() -> Result<()> {
    let c = start()?;
    apply(&c, "node.lables.get('team') != pod.labels.get('team')")?;

    c.kubectl(&["run", "web", "--image=app"])?;
    c.wait_for(&["plugin", "pools"], "{.status.state}", "RolledBack")?;
    c.wait_for(&["pod", "web"], "{.status.phase}", "Running")?;
    c.plugin("status pools", 1, "lables").map(drop)
}

#[test]
fn an_odd_pod_neither_rolls_back_an_update_nor_delays_others() -> Result<()> {
    let mut c = start()?;
    let conditions = [
        "pod.labels['team'] != node.labels.get('team')",
        "node.name != POOLS[pod.labels['team']]",
        "pod.annotations['team'] != node.labels.get('team')",
    ];
    for (revision, condition) in (2..).zip(conditions) {
        apply(&c, condition)?;
        fails_for(&c, &format!("odd-{revision}"))?;
        c.wait_for(&["plugin", "pools"], "{.status.state}", "Degraded")?;

        is_placed(&c, &format!("web-{revision}"))?;
        stays_in_force(&c, revision)?;
    }

    c.kill()?;
    c.restart()?;
    fails_for(&c, "odd")?;
    is_placed(&c, "web")?;
    stays_in_force(&c, 4)
}

#[test]
fn a_rule_that_has_worked_survives_a_restart_at_which_it_fails_everywhere() -> Result<()> {
    let mut c = start()?;
    apply(&c, "node.labels['team'] != 'a'")?;
    is_placed(&c, "web")?;
    eventually("the record that it has worked", || {
        let proven = c.jsonpath(&["plugin", "pools"], "{.status.masters[0].proven}")?;
        let digest = c.jsonpath(&["plugin", "pools"], "{.status.activeDigest}")?;
        let is_record = |record: &str| record.starts_with(&digest[7..19]) && record.ends_with("/filter");
        Ok(proven.split('"').any(is_record).then_some(()))
    })?;

    c.kubectl(&["label", "node", "node-0", "team-"])?;
    c.kill()?;
    c.restart()?;
    fails_for(&c, "waiting")?;
    eventually("the failure to be reported", || {
        Ok(c.jsonpath(&["plugin", "pools"], "{.status.message}")?.contains("KeyError").then_some(()))
    })?;
    stays_in_force(&c, 2)
}
