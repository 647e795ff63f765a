//! Places a pod with the annotation `{{name}}: N` on a node whose label `{{name}}` is at least N. Higher is better.

use orlop_handlers::{Node, Pod, Result, Scheduler, SchedulerContext, bail};

const KEY: &str = "{{name}}";

orlop_handlers::export_scheduler!(declare);

fn declare(plugin: &mut Scheduler) {
    plugin.filter(has_level).when(requests_level);
    plugin.score(level).when(requests_level);
}

fn requests_level(pod: &Pod) -> bool {
    pod.annotation(KEY).is_some()
}

/// Rejects a node by returning the reason.
fn has_level(pod: &Pod, node: &Node, ctx: &SchedulerContext) -> Result {
    let Ok(wanted) = pod.annotation(KEY).unwrap_or_default().parse::<i64>() else {
        bail!("the annotation {KEY} is not a number");
    };
    if level(pod, node, ctx)? < wanted {
        bail!("node(s) didn't have {KEY} of {wanted}");
    }
    Ok(())
}

fn level(_pod: &Pod, node: &Node, _ctx: &SchedulerContext) -> Result<i64> {
    Ok(node.label(KEY).unwrap_or("0").parse()?)
}
