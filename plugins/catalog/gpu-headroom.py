"""Keeps CPUs free for the idle GPUs of a node.

    orlop plugin catalog install gpu-headroom --config '{"cpusPerGpu": 4}'

A pod that requests at most `cpusPerGpu` for each of its GPUs is never rejected. Any other pod must leave that many
for each GPU that stays idle. The rule counts requests, so install required-requests too.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from orlop import Error, Node, Plugin, Pod, SchedulerContext


@dataclass
class Settings:
    cpus_per_gpu: float = 4
    resources: list[str] = field(default_factory=lambda: ["nvidia.com/gpu", "amd.com/gpu"])
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        if self.cpus_per_gpu <= 0:
            raise Error("cpusPerGpu must be positive")

        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


def exceeds_its_share(pod: Pod) -> bool:
    if plugin.config.exempts(pod.namespace):
        return False

    gpus = sum(pod.requests[resource] for resource in plugin.config.resources)
    return pod.requests["cpu"] > milli_cpus_for(gpus)


@plugin.filter(when=exceeds_its_share, resources=True)
def leaves_headroom(pod: Pod, node: Node, ctx: SchedulerContext) -> str | None:
    # Reading no more than this on a node without GPUs lets the host reuse the result while pods come and go.
    offered = [resource for resource in plugin.config.resources if node.allocatable[resource]]
    idle_gpus = sum(remaining(resource, pod, node) for resource in offered)

    if idle_gpus > 0 and remaining("cpu", pod, node) < milli_cpus_for(idle_gpus):
        return "node(s) kept their free CPUs for idle GPUs"
    return None


def remaining(resource: str, pod: Pod, node: Node) -> int:
    """Returns what is left on the node once the pod runs there."""
    return max(0, node.allocatable[resource] - node.requested[resource] - pod.requests[resource])


def milli_cpus_for(gpus: int) -> int:
    return round(gpus * plugin.config.cpus_per_gpu * 1000)
