"""Gives each namespace a pool of nodes that other namespaces cannot use.

    kubectl label node node-1 pool=retail
    orlop plugin catalog install namespace-pools --config '{"namespaces": {"shop": "retail"}}'

Namespaces that are not listed share the nodes without the label. Only the configuration selects a pool, because
tenants can change their pods, and often their Namespaces. Install no-scheduler-bypass too.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from orlop import Error, Node, Plugin, Pod, SchedulerContext


@dataclass
class Settings:
    namespaces: dict[str, str]
    node_label: str = "pool"
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        for name in self.namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9-]{1,63}(?<!-)", name):
                raise Error(f"namespaces: `{name}` must be the name of one namespace")

        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


def is_confined(pod: Pod) -> bool:
    return not plugin.config.exempts(pod.namespace)


@plugin.filter(when=is_confined)
def in_pool(pod: Pod, node: Node, ctx: SchedulerContext) -> str | None:
    pool = plugin.config.namespaces.get(pod.namespace)
    if node.labels.get(plugin.config.node_label) == pool:
        return None
    if pool is None:
        return "node(s) were in the pool of another namespace"
    return f"node(s) didn't have the label {plugin.config.node_label}={pool}"
