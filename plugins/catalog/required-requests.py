"""Rejects pods whose containers do not request CPU and memory.

    orlop plugin catalog install required-requests

A request of the whole pod covers its containers, and a request of zero does not count. Workloads are not checked,
because requests from limits or a LimitRange appear only in their pods.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from orlop import AdmissionContext, Error, Object, Plugin, kinds, parse_quantity


@dataclass
class Settings:
    resources: list[str] = field(default_factory=lambda: ["cpu", "memory"])
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


@plugin.validate(kinds.Pod, operations=["CREATE"])
@plugin.validate(kinds.Pod.sub("resize"), operations=["UPDATE"])
def has_requests(pod: Object, ctx: AdmissionContext) -> None:
    if plugin.config.exempts(ctx.namespace):
        return

    existing = missing_requests(ctx.old) if ctx.old else set()
    for container, resource in sorted(missing_requests(pod) - existing):
        ctx.deny(f"container {container} must set resources.requests.{resource}")


def missing_requests(pod: Object) -> set[tuple[str, str]]:
    spec = pod["spec"]
    uncovered = [resource for resource in plugin.config.resources if not requests(spec, resource)]

    # Ephemeral containers cannot have requests.
    checked = spec.get("initContainers", []) + spec["containers"]
    return {(item["name"], resource) for item in checked for resource in uncovered if not requests(item, resource)}


def requests(spec: dict[str, Any], resource: str) -> bool:
    """Whether a container or the spec of a pod requests a resource."""
    return parse_quantity(spec.get("resources", {}).get("requests", {}).get(resource, "0")) > 0
