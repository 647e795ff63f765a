//! The scheduler plugin of the conformance suite.

use orlop_handlers::{Node, Pod, Result, Scheduler, SchedulerContext, bail, kinds};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    label: Option<String>,
}

impl Settings {
    fn zone_of<'a>(&self, node: &'a Node) -> Option<&'a str> {
        node.label(self.label.as_deref().unwrap_or("zone"))
    }
}

orlop_handlers::export_scheduler!(declare);

fn declare(plugin: &mut Scheduler<Settings>) {
    plugin.filter(zone).when(|pod| pod.annotation("zone").is_some());
    plugin.filter(capacity).resources();
    plugin
        .score(rating)
        .when(|pod| pod.namespace() != "batch")
        .reads(&[kinds::CONFIG_MAP.within("kube-system").only(&["data"])]);
}

fn zone(pod: &Pod, node: &Node, ctx: &SchedulerContext<Settings>) -> Result {
    if node.label("broken").is_some() {
        bail!("{} is broken", node.name());
    }
    let wanted = pod.annotation("zone").unwrap_or_default();
    if ctx.config.zone_of(node) != Some(wanted) {
        bail!("node(s) are not in {wanted}");
    }
    Ok(())
}

fn capacity(pod: &Pod, node: &Node, _: &SchedulerContext<Settings>) -> Result {
    if node.unschedulable() {
        bail!("node(s) are cordoned");
    }
    for taint in node.taints() {
        if taint.effect == "NoSchedule" && pod.label(&taint.key) != Some(&taint.value) {
            bail!("node(s) are reserved for {}", taint.value);
        }
    }
    for name in ["cpu", "memory", "example.org/gpu"] {
        if node.requested(name)? + pod.requests(name)? > node.allocatable(name)? {
            bail!("Insufficient {name}");
        }
    }
    Ok(())
}

fn rating(_: &Pod, node: &Node, ctx: &SchedulerContext<Settings>) -> Result<i64> {
    let Some(ratings) = ctx.get(kinds::CONFIG_MAP, "ratings")? else {
        return Ok(ctx.list(kinds::CONFIG_MAP)?.count().try_into()?);
    };
    Ok(ctx.config.zone_of(node).and_then(|zone| ratings["data"][zone].as_str()).unwrap_or("1").parse()?)
}
