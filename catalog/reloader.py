"""Restarts workloads when their ConfigMaps or Secrets change, with the annotations of Stakater Reloader.

On a Deployment, StatefulSet or DaemonSet, or on its pod template:

    reloader.stakater.com/auto: "true"                    everything that its pods use; "false" turns all reloads off
    configmap.reloader.stakater.com/auto: "true"          only their ConfigMaps
    configmap.reloader.stakater.com/reload: a,b           these names, even if the pods do not use them
    configmaps.exclude.reloader.stakater.com/reload: a,b  never these names
    reloader.stakater.com/search: "true"                  what its pods use, if that has the annotation `match`

For Secrets, write `secret` instead of `configmap`. On a ConfigMap or a Secret:

    reloader.stakater.com/match: "true"                   for `search`
    reloader.stakater.com/ignore: "true"                  restarts nothing

Any other annotation of Reloader, or an invalid value, causes a Warning Event on the workload, and no restart.
Installing this plugin, adding an annotation, and creating or deleting a ConfigMap or a Secret restart nothing.
"""

import hashlib
import json
import re
from collections.abc import Iterator

from orlop import Context, Object, Plugin, Resource, containers, kinds, pod_spec

WORKLOADS = [kinds.Deployment, kinds.StatefulSet, kinds.DaemonSet]
SOURCES = [kinds.ConfigMap, kinds.Secret]
DOMAIN = "reloader.stakater.com"
DIGESTS = "orlop.dev/config-digests"

# The valid keys and values, as regular expressions.
NAMES = r"[a-z0-9.,\s-]*"
WORKLOAD_SYNTAX = {
    rf"((configmap|secret)\.)?{DOMAIN}/auto|{DOMAIN}/search": "true|false",
    rf"(configmap|secret)(s\.exclude)?\.{DOMAIN}/reload": NAMES,
    f"{DOMAIN}/rollout-strategy": "rollout",
    f"{DOMAIN}/last-reloaded-from": ".*",  # Left behind by Reloader.
}
SOURCE_SYNTAX = {f"{DOMAIN}/(match|ignore)": "true|false"}

plugin = Plugin()


@plugin.reconcile(*WORKLOADS, reads=SOURCES, patches=WORKLOADS)
def reload(workload: Object, ctx: Context) -> None:
    annotations = workload.at("spec", "template", "metadata", "annotations", default={}) | workload.annotations
    if workload.deleting or not check(workload, annotations, WORKLOAD_SYNTAX, ctx):
        return

    recorded = workload.annotations.get(DIGESTS, "")
    before = dict(entry.partition("=")[::2] for entry in recorded.split(","))
    after = {}
    for kind in SOURCES:
        for name, needs_match in sorted(watched(workload, annotations, kind).items()):
            key = f"{kind.kind}/{name}"
            source = ctx.get(kind, name)
            if source is None or not check(source, source.annotations, SOURCE_SYNTAX, ctx):
                # New pods might not start. The old digest shows later whether the contents have changed.
                after[key] = before.get(key, "")
            elif not is_set(source.annotations, "ignore") and (is_set(source.annotations, "match") or not needs_match):
                after[key] = digest(source)

    digests = ",".join(f"{key}={value}" for key, value in after.items() if value)
    if digests == recorded:
        return

    metadata = {"annotations": {DIGESTS: digests or None}}
    if changed := [key for key, value in after.items() if before.get(key, value) != value]:
        # One patch records the change and starts the rollout, so a failover cannot lose or repeat it.
        ctx.patch(workload, {"metadata": metadata, "spec": {"template": {"metadata": metadata}}})
        ctx.event("Reloaded", f"{', '.join(changed)} changed")
    else:
        ctx.patch(workload, {"metadata": metadata})


@plugin.reconcile(kinds.CronJob, kinds.Job)
def report_unsupported(job: Object, ctx: Context) -> None:
    check(job, job.annotations, {}, ctx)


def check(obj: Object, annotations: dict[str, str], syntax: dict[str, str], ctx: Context) -> bool:
    """Reports Reloader's first unsupported or invalid annotation, and returns whether there is none."""
    for key, value in annotations.items():
        is_reloaders = f".{key.partition('/')[0]}".endswith(f".{DOMAIN}")
        if is_reloaders and not any(re.fullmatch(k, key) and re.fullmatch(v, value) for k, v in syntax.items()):
            message = f"not reloading: {obj.kind} {obj.name} has the unsupported annotation {key}: {value[:100]!r}"
            ctx.event("InvalidAnnotation", message, warning=True)
            return False
    return True


def is_set(annotations: dict[str, str], name: str, prefix: str = "") -> bool:
    return annotations.get(f"{prefix}{DOMAIN}/{name}") == "true"


def watched(workload: Object, annotations: dict[str, str], kind: Resource) -> dict[str, bool]:
    """Returns the names that can restart a workload, and whether each needs the annotation `match`."""
    if annotations.get(f"{DOMAIN}/auto") == "false":
        return {}

    prefix = kind.kind.lower()
    named = annotations.get(f"{prefix}.{DOMAIN}/reload", "").replace(",", " ").split()
    excluded = set(annotations.get(f"{prefix}s.exclude.{DOMAIN}/reload", "").replace(",", " ").split())

    names = dict.fromkeys(named, False)
    is_auto = is_set(annotations, "auto") or is_set(annotations, "auto", f"{prefix}.")
    if is_auto or is_set(annotations, "search"):
        names = dict.fromkeys(references(workload, kind), not is_auto) | names
    return {name: needs_match for name, needs_match in names.items() if name and name not in excluded}


def references(workload: Object, kind: Resource) -> Iterator[str]:
    """Yields the names in the pods' volumes and environment variables."""
    places = []
    for volume in pod_spec(workload).get("volumes", []):
        places += [volume, *volume.get("projected", {}).get("sources", [])]
    for container in containers(workload):
        places += container.get("envFrom", [])
        places += [variable.get("valueFrom", {}) for variable in container.get("env", [])]

    field = "secret" if kind is kinds.Secret else "configMap"
    for place in places:
        if reference := place.get(field) or place.get(f"{field}Ref") or place.get(f"{field}KeyRef"):
            yield reference.get("secretName") or reference.get("name", "")


def digest(source: Object) -> str:
    """The UID is a salt, so the workload alone does not let its readers test guesses of a Secret's values.

    An object that is deleted and created again therefore counts as changed.
    """
    contents = [source.uid, source.get("data") or {}, source.get("binaryData") or {}]
    return hashlib.sha256(json.dumps(contents, sort_keys=True).encode()).hexdigest()[:16]
