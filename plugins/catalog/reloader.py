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
Any other change of the pod template, such as `kubectl rollout undo`, counts as the restart for pending changes.
A Secret that is recreated while this plugin is not running counts as changed, even if its data is the same.
Whoever can read a workload and knows its Secret's UID, which Events about it show, can test guesses of the whole data.
"""

import hashlib
import json
import re
from collections.abc import Iterator

from orlop import Context, Object, Plugin, Resource, containers, kinds, pod_spec

WORKLOADS = [kinds.Deployment, kinds.StatefulSet, kinds.DaemonSet]
SOURCES = [kinds.ConfigMap, kinds.Secret]
DOMAIN = "reloader.stakater.com"
VERSIONS = "reloader.orlop.dev/versions"
RESTART = "reloader.orlop.dev/restart"
# Ties VERSIONS to a pod template. It is a label, because `kubectl rollout undo` restores old annotations.
CHECKSUM = "reloader.orlop.dev/checksum"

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

    recorded = workload.annotations.get(VERSIONS, "")
    is_current = workload.labels.get(CHECKSUM) == checksum(workload, recorded)
    before = dict(entry.partition("=")[::2] for entry in recorded.split(",")) if is_current else {}

    # A Secret's version is salted with its UID. Only the memo has the plain digest, to recognize a recreated one.
    after = {}
    digests = {version: ctx.memo.get(version, version) for version in before.values()}
    for kind in SOURCES:
        for name, needs_match in sorted(watched(workload, annotations, kind).items()):
            key = f"{kind.kind}/{name}"
            source = ctx.get(kind, name)
            if source is None or not check(source, source.annotations, SOURCE_SYNTAX, ctx):
                # New pods might not start. The old version shows later whether the contents have changed.
                if key in before:
                    after[key] = before[key]
            elif not is_set(source.annotations, "ignore") and (is_set(source.annotations, "match") or not needs_match):
                contents = digest(source.get("data") or {}, source.get("binaryData") or {})
                after[key] = digest(source.uid, contents) if kind is kinds.Secret else contents
                digests[after[key]] = contents

    versions = ",".join(f"{key}={version}" for key, version in after.items())
    if versions != recorded or (versions and not is_current):
        changed = [key for key, version in after.items() if digests[before.get(key, version)] != digests[version]]
        record(workload, versions, changed, ctx)
    ctx.memo = {version: digests[version] for version in after.values() if version != digests[version]}


def record(workload: Object, versions: str, changed: list[str], ctx: Context) -> None:
    """One patch records a change and starts the rollout, so a failover cannot lose or repeat it."""
    labels = {CHECKSUM: checksum(workload, versions) if versions else None}
    metadata = {"labels": labels, "annotations": {VERSIONS: versions or None}}
    if not changed:
        ctx.patch(workload, {"metadata": metadata})
        return

    restart = digest(workload["spec"]["template"], versions)
    ctx.patch(workload, {"metadata": metadata, "spec": {"template": {"metadata": {"annotations": {RESTART: restart}}}}})
    ctx.event("Reloaded", f"{', '.join(changed)} changed")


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


def checksum(workload: Object, versions: str) -> str:
    metadata = workload.at("spec", "template", "metadata", default={})
    annotations = {key: value for key, value in metadata.get("annotations", {}).items() if key != RESTART}
    return digest(versions, metadata.get("labels"), annotations, pod_spec(workload))


def digest(*values: object) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]
