"""Places at most N pods of an app on a node.

    orlop plugin catalog install pods-per-node --config '{"limit": 2}'

An app is the pods of one namespace that agree in `labels`, so pods without them count as one app.
Tenants choose their pods' labels. For a limit that they cannot evade, set `labels` to `[]`, which counts the whole
namespace, and install no-scheduler-bypass.

A rolling update stalls if every node is at the limit. Set its `maxUnavailable` to at least 1, or add
`pod-template-hash` to `labels`, which gives each revision its own limit.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from orlop import Error, Node, Plugin, Pod, SchedulerContext


@dataclass
class Settings:
    limit: int
    labels: list[str] = field(default_factory=lambda: ["app", "app.kubernetes.io/name"])
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        if self.limit < 1:
            raise Error("limit must be at least 1")

        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


def is_limited(pod: Pod) -> bool:
    return not plugin.config.exempts(pod.namespace)


@plugin.filter(when=is_limited, placed_pod_fields=["metadata.labels"])
def below_limit(pod: Pod, node: Node, ctx: SchedulerContext) -> str | None:
    placed = sum(is_same_app(pod, other) for other in node.pods)
    if placed >= plugin.config.limit:
        return f"node(s) already had {plugin.config.limit} pod(s) of this app"
    return None


def is_same_app(pod: Pod, other: Pod) -> bool:
    if pod.namespace != other.namespace:
        return False
    return all(pod.labels.get(key) == other.labels.get(key) for key in plugin.config.labels)
