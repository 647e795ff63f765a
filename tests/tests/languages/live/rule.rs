//! The source of the plugin that the test builds. `model.rs` has the same rule.

use orlop_handlers::{Accessors, Node, Pod, Resource, Result, Scheduler, SchedulerContext, bail, kinds};

const SETTINGS: Resource = kinds::CONFIG_MAP.within("kube-system").only(&["data"]);
const PODS: Resource = kinds::POD.within("default").only(&["metadata.labels.team", "spec.nodeName"]);

orlop_handlers::export_scheduler!(declare);

fn declare(plugin: &mut Scheduler) {
    plugin.filter(marker).when(|pod| pod.label("after").is_some()).reads(&[SETTINGS]);
    plugin.filter(app).when(|pod| pod.label("app").is_some()).placed_pod_fields(&["metadata.labels.app"]);
    plugin.filter(team).when(|pod| pod.label("team").is_some()).reads(&[PODS]);
}

fn setting<'a>(ctx: &'a SchedulerContext, name: &str) -> Result<Option<&'a str>> {
    Ok(ctx.get(SETTINGS, name)?.and_then(|it| it["data"]["value"].as_str()))
}

/// Such a pod waits until the plugin has a ConfigMap, and with it all earlier changes.
fn marker(pod: &Pod, _: &Node, ctx: &SchedulerContext) -> Result {
    if setting(ctx, pod.label("after").unwrap_or_default())?.is_none() {
        bail!("node(s) wait for a ConfigMap");
    }
    Ok(())
}

fn app(pod: &Pod, node: &Node, ctx: &SchedulerContext) -> Result {
    let app = pod.label("app").unwrap_or_default();
    let ban = setting(ctx, &format!("ban-{app}"))?;
    if node.name() == "node-0" || ban == Some(node.name()) || ban == Some("all") {
        bail!("node(s) are banned");
    }

    let limit: usize = setting(ctx, &format!("limit-{}", node.name()))?.unwrap_or("2").parse()?;
    if node.pods()?.filter(|other| other.label("app") == Some(app)).count() >= limit {
        bail!("node(s) had enough pods of this app");
    }
    Ok(())
}

fn team(pod: &Pod, node: &Node, ctx: &SchedulerContext) -> Result {
    let team = pod.label("team");
    let here = ctx.list(PODS)?.filter(|other| other["spec"]["nodeName"] == node.name());
    if here.filter(|other| other.label("team") == team).count() >= 1 {
        bail!("node(s) had enough pods of this team");
    }
    Ok(())
}
