"""Rejects pods, and the pod templates of workloads, that lack a required label.

    orlop plugin catalog install required-labels --config '{"labels": ["team"]}'

An empty value does not count. An object that already lacks a label can be updated, but none can lose one.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from orlop import AdmissionContext, Error, Object, Plugin, kinds

WORKLOADS = [kinds.Deployment, kinds.StatefulSet, kinds.DaemonSet, kinds.Job, kinds.CronJob]


@dataclass
class Settings:
    labels: list[str]
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


@plugin.validate(kinds.Pod, *WORKLOADS)
def has_labels(obj: Object, ctx: AdmissionContext) -> None:
    if plugin.config.exempts(ctx.namespace):
        return

    existing = missing_labels(ctx.old) if ctx.old else set()
    for key in sorted(missing_labels(obj) - existing):
        ctx.deny(f"{'.'.join(pod_labels_path(obj))} must have the label {key}")


def missing_labels(obj: Object) -> set[str]:
    labels = obj.at(*pod_labels_path(obj), default={})
    return {key for key in plugin.config.labels if not labels.get(key)}


def pod_labels_path(obj: Object) -> list[str]:
    match obj.kind:
        case "Pod":
            return ["metadata", "labels"]
        case "CronJob":
            return ["spec", "jobTemplate", "spec", "template", "metadata", "labels"]
        case _:
            return ["spec", "template", "metadata", "labels"]
