"""Rejects images from registries that are not listed.

    orlop plugin catalog install allowed-registries --config '{"registries": ["ghcr.io/acme", "docker.io/library"]}'

An entry is a host, with its port if it has one, and optionally a path. `nginx` means `docker.io/library/nginx`.
An update may keep the images that the object already has.
"""

import re
from dataclasses import dataclass, field

from orlop import AdmissionContext, Error, Object, Plugin, containers, kinds

# This excludes `..`, with which a path could leave an allowed one.
PATH_COMPONENT = re.compile(r"[a-z0-9][a-z0-9._-]*")


@dataclass
class Settings:
    registries: list[str]
    exempt_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        self.registries = [entry.lower().rstrip("/") for entry in self.registries]
        for entry in self.registries:
            host, *path = entry.split("/")
            if not is_host(host) or "*" in host or not is_path(path):
                raise Error(f"registries: `{entry}` must be a host and an optional path, such as docker.io/library")


plugin = Plugin(
    config=Settings, exempt_namespaces_from="exemptNamespaces", workloads="deny", existing_violations="allow"
)


@plugin.validate(kinds.Pod, kinds.Pod.sub("ephemeralcontainers"))
def from_allowed_registries(pod: Object, ctx: AdmissionContext) -> None:
    for used_by, image in sorted(images(pod)):
        if not is_allowed(image):
            ctx.deny(f"the image {image} of {used_by} must be from one of: {', '.join(plugin.config.registries)}")


def is_allowed(image: str) -> bool:
    host, path = repository(image)

    # The slashes keep `example.org` from matching `example.org.evil.com` or `example.org:5000`.
    name = "/".join([host, *path, ""])
    return is_path(path) and any(name.startswith(f"{entry}/") for entry in plugin.config.registries)


def repository(image: str) -> tuple[str, list[str]]:
    """Returns the host and the path from which a container runtime pulls an image."""
    path = image.split("/")
    path[-1] = path[-1].partition("@")[0].partition(":")[0]

    host = path.pop(0).lower() if len(path) > 1 and is_host(path[0]) else "docker.io"
    if host not in ("docker.io", "index.docker.io"):
        return host, path
    return "docker.io", path if len(path) > 1 else ["library", *path]


def is_host(text: str) -> bool:
    return "." in text or ":" in text or text == "localhost"


def is_path(components: list[str]) -> bool:
    return all(PATH_COMPONENT.fullmatch(component) for component in components)


def images(pod: Object) -> set[tuple[str, str]]:
    """Returns each container and image volume with its image."""
    found = {(f"container {item['name']}", item.get("image", "")) for item in containers(pod)}
    for volume in pod["spec"].get("volumes", []):
        found.add((f"volume {volume['name']}", volume.get("image", {}).get("reference", "")))
    return {(used_by, image) for used_by, image in found if image}
