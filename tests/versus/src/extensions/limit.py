"""At most two pods of an app on a node."""

from orlop import Node, Plugin, Pod, SchedulerContext

plugin = Plugin()


@plugin.filter(placed_pod_fields=["metadata.labels.app"])
def limit(pod: Pod, node: Node, ctx: SchedulerContext) -> str | None:
    app = pod.labels.get("app")
    if sum(other.labels.get("app") == app for other in node.pods) >= 2:
        return "node(s) had enough pods of this app"
    return None
