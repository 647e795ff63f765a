"""Places a pod with the annotation `{{name}}: N` on a node whose label `{{name}}` is at least N. Higher is better."""

from orlop import Node, Plugin, Pod, SchedulerContext

KEY = "{{name}}"

plugin = Plugin()


def requests_level(pod: Pod) -> bool:
    return KEY in pod.annotations


@plugin.filter(when=requests_level)
def has_level(pod: Pod, node: Node, ctx: SchedulerContext) -> str | None:
    wanted = int(pod.annotations[KEY])
    if level(pod, node, ctx) < wanted:
        return f"node(s) didn't have {KEY} of {wanted}"
    return None


@plugin.score(when=requests_level)
def level(pod: Pod, node: Node, ctx: SchedulerContext) -> int:
    return int(node.labels.get(KEY, 0))
