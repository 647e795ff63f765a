"""Reads one label and the images."""

from orlop import AdmissionContext, Object, Plugin, containers, kinds

plugin = Plugin()


@plugin.validate(kinds.Pod, operations=["CREATE"])
def check(pod: Object, ctx: AdmissionContext) -> None:
    if "banned-NUMBER" in pod.labels or any(c["image"].startswith("banned-NUMBER/") for c in containers(pod)):
        ctx.deny("banned-NUMBER is not allowed")
