"""Rejects images with the tag `latest` or without a tag, unless they have a digest.

    orlop plugin catalog install no-latest

An update may keep the images that the object already has.
"""

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from orlop import AdmissionContext, Error, Object, Plugin, containers, kinds, pod_spec

PODS = [kinds.Pod, kinds.Pod.sub("ephemeralcontainers")]
WORKLOADS = [kinds.Deployment, kinds.StatefulSet, kinds.DaemonSet, kinds.Job, kinds.CronJob]


@dataclass
class Settings:
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        for entry in self.exempt_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9*-]{1,63}(?<!-)", entry):
                raise Error(f"exemptNamespaces: `{entry}` must be one name or pattern, such as prod-eu or prod-*")

    def exempts(self, namespace: str) -> bool:
        return any(fnmatchcase(namespace, entry) for entry in self.exempt_namespaces)


plugin = Plugin(config=Settings)


@plugin.validate(*PODS, *WORKLOADS)
def has_versions(obj: Object, ctx: AdmissionContext) -> None:
    if plugin.config.exempts(ctx.namespace):
        return

    existing = images(ctx.old) if ctx.old else set()
    for used_by, image in sorted(images(obj) - existing):
        if not has_version(image):
            ctx.deny(f"the image {image} of {used_by} needs a digest, or a tag other than latest")


def has_version(image: str) -> bool:
    # A colon before the last slash belongs to the registry's port.
    tag = image.rpartition("/")[2].partition(":")[2]
    return "@" in image or tag not in ("", "latest")


def images(obj: Object) -> set[tuple[str, str]]:
    """Returns each container and image volume with its image."""
    found = {(f"container {item['name']}", item.get("image", "")) for item in containers(obj)}
    for volume in pod_spec(obj).get("volumes", []):
        found.add((f"volume {volume['name']}", volume.get("image", {}).get("reference", "")))
    return {(used_by, image) for used_by, image in found if image}
