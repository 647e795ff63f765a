"""Rejects images with the tag `latest` or without a tag, unless they have a digest.

    orlop plugin catalog install no-latest

An update may keep the images that the object already has.
"""

from dataclasses import dataclass, field

from orlop import AdmissionContext, Object, Plugin, containers, kinds


@dataclass
class Settings:
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])


plugin = Plugin(
    config=Settings, exempt_namespaces_from="exemptNamespaces", workloads="deny", existing_violations="allow"
)


@plugin.validate(kinds.Pod, kinds.Pod.sub("ephemeralcontainers"))
def has_versions(pod: Object, ctx: AdmissionContext) -> None:
    for used_by, image in sorted(images(pod)):
        if not has_version(image):
            ctx.deny(f"the image {image} of {used_by} needs a digest, or a tag other than latest")


def has_version(image: str) -> bool:
    # A colon before the last slash belongs to the registry's port.
    tag = image.rpartition("/")[2].partition(":")[2]
    return "@" in image or tag not in ("", "latest")


def images(pod: Object) -> set[tuple[str, str]]:
    """Returns each container and image volume with its image."""
    found = {(f"container {item['name']}", item.get("image", "")) for item in containers(pod)}
    for volume in pod["spec"].get("volumes", []):
        found.add((f"volume {volume['name']}", volume.get("image", {}).get("reference", "")))
    return {(used_by, image) for used_by, image in found if image}
