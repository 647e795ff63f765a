"""Rejects pods that avoid the scheduling rules by naming their node or another scheduler.

    orlop plugin catalog install no-scheduler-bypass

`schedulers` lists the profiles in which your rules are enabled. With `orlop attach`, set it to `["orlop"]`.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from orlop import AdmissionContext, Error, Object, Plugin, kinds


@dataclass
class Settings:
    schedulers: list[str] = field(default_factory=lambda: ["default-scheduler"])
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


@plugin.validate(kinds.Pod, operations=["CREATE"])
def is_scheduled(pod: Object, ctx: AdmissionContext) -> None:
    # A node creates only the mirror pods of its static pods.
    if plugin.config.exempts(ctx.namespace) or "system:nodes" in ctx.user.groups:
        return

    if pod.at("spec", "nodeName"):
        ctx.deny("spec.nodeName must not be set; use a nodeSelector")
    if pod.at("spec", "schedulerName") not in plugin.config.schedulers:
        ctx.deny(f"spec.schedulerName must be one of: {', '.join(plugin.config.schedulers)}")
