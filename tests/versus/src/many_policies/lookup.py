"""Reads one label and the images, and takes the banned name from a ConfigMap."""

from orlop import AdmissionContext, Object, Plugin, containers, kinds

plugin = Plugin()


@plugin.validate(kinds.Pod, operations=["CREATE"], reads=[kinds.ConfigMap])
def check(pod: Object, ctx: AdmissionContext) -> None:
    rules = ctx.get(kinds.ConfigMap, "rules")
    if rules is None:
        return

    banned = rules["data"]["pNUMBER"]
    if banned in pod.labels or any(c["image"].startswith(f"{banned}/") for c in containers(pod)):
        ctx.deny(f"{banned} is not allowed")
