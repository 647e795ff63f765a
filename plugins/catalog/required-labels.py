"""Rejects pods, and the pod templates of workloads, that lack a required label.

    orlop plugin catalog install required-labels --config '{"labels": ["team"]}'

An empty value does not count. An object that already lacks a label can be updated, but none can lose one.
"""

from dataclasses import dataclass, field

from orlop import AdmissionContext, Object, Plugin, kinds


@dataclass
class Settings:
    labels: list[str]
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])


plugin = Plugin(
    config=Settings, exempt_namespaces_from="exemptNamespaces", workloads="deny", existing_violations="allow"
)


@plugin.validate(kinds.Pod)
def has_labels(pod: Object, ctx: AdmissionContext) -> None:
    for key in sorted(set(plugin.config.labels)):
        if not pod.labels.get(key):
            ctx.deny(f"metadata.labels must have the label {key}")
