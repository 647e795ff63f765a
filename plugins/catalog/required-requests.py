"""Rejects pods whose containers do not request CPU and memory.

    orlop plugin catalog install required-requests

A request of the whole pod covers its containers, and a request of zero does not count. A workload only gets a warning,
because a webhook may add requests to its pods.
"""

from dataclasses import dataclass, field
from typing import Any

from orlop import AdmissionContext, Object, Plugin, kinds, parse_quantity


@dataclass
class Settings:
    resources: list[str] = field(default_factory=lambda: ["cpu", "memory"])
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])


plugin = Plugin(config=Settings, exempt_namespaces_from="exemptNamespaces", existing_violations="allow")


@plugin.validate(kinds.Pod, operations=["CREATE"])
@plugin.validate(kinds.Pod.sub("resize"), operations=["UPDATE"])
def has_requests(pod: Object, ctx: AdmissionContext) -> None:
    for container, resource in sorted(missing_requests(pod)):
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
