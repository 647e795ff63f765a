"""Rejects pods that avoid the scheduling rules by naming their node or another scheduler.

    orlop plugin catalog install no-scheduler-bypass

`schedulers` lists the profiles in which your rules are enabled. With `orlop attach`, set it to `["orlop"]`.
"""

from dataclasses import dataclass, field

from orlop import AdmissionContext, Object, Plugin, kinds


@dataclass
class Settings:
    schedulers: list[str] = field(default_factory=lambda: ["default-scheduler"])
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])


plugin = Plugin(config=Settings, exempt_namespaces_from="exemptNamespaces")


@plugin.validate(kinds.Pod, operations=["CREATE"])
def is_scheduled(pod: Object, ctx: AdmissionContext) -> None:
    # A node creates only the mirror pods of its static pods.
    if "system:nodes" in ctx.user.groups:
        return

    if pod.at("spec", "nodeName"):
        ctx.deny("spec.nodeName must not be set; use a nodeSelector")
    if pod.at("spec", "schedulerName") not in plugin.config.schedulers:
        ctx.deny(f"spec.schedulerName must be one of: {', '.join(plugin.config.schedulers)}")
