"""Reads one label."""

from orlop import AdmissionContext, Object, Plugin, kinds

plugin = Plugin()


@plugin.validate(kinds.Pod, operations=["CREATE"])
def check(pod: Object, ctx: AdmissionContext) -> None:
    if "banned-NUMBER" in pod.labels:
        ctx.deny("banned-NUMBER is not allowed")
