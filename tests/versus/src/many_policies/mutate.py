"""Reads the images, and adds a label."""

from orlop import AdmissionContext, Object, Plugin, containers, kinds

plugin = Plugin()


@plugin.mutate(kinds.Pod, operations=["CREATE"])
def check(pod: Object, ctx: AdmissionContext) -> None:
    if not any(c["image"].startswith("banned-NUMBER/") for c in containers(pod)):
        pod.labels.setdefault("checked-NUMBER", "true")
