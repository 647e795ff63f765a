//! At most two pods of an app on a node.

use orlop_handlers::{Accessors, Node, Pod, Result, Scheduler, SchedulerContext, bail};

orlop_handlers::export_scheduler!(declare);

fn declare(plugin: &mut Scheduler) {
    plugin.filter(limit).placed_pod_fields(&["metadata.labels.app"]);
}

fn limit(pod: &Pod, node: &Node, _: &SchedulerContext) -> Result {
    let app = pod.label("app");
    if node.pods()?.filter(|other| other.label("app") == app).count() >= 2 {
        bail!("node(s) had enough pods of this app");
    }
    Ok(())
}
