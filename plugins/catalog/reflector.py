"""Copies Secrets and ConfigMaps to other namespaces, with the annotations of emberstack's Reflector.

Each annotation has the prefix `reflector.v1.k8s.emberstack.com/`. On a source:

    reflection-allowed: "true"                 permits mirrors
    reflection-allowed-namespaces: a,team-.*   only there; by default in all namespaces
    reflection-auto-enabled: "true"            creates mirrors with the same name, and deletes them when that ends
    reflection-auto-namespaces: a,team-.*      only there; by default wherever they are permitted

On a mirror that you create, which keeps its data if the source is deleted or stops permitting it:

    reflects: NAMESPACE/NAME

An automatic mirror never replaces another object. A mirror cannot be a source, and service account tokens are neither.
A regular expression can have one group that is not repeated, two of `*`, `+` and `?`, and no `{}`.
Any other annotation of Reflector, or an invalid value, causes a Warning Event, and the mirrors stay as they are.

Settings:

    autoSourceNamespaces: [kube-system]        only sources here get automatic mirrors. Whoever can write
                                               to these namespaces can create objects in all others

If a source's namespace leaves that list, its mirrors stay, without updates, for as long as the source permits them.
"""

import re
from dataclasses import dataclass, field
from typing import Any

from orlop import Context, Error, Object, Plugin, Resource, kinds

KINDS = {"ConfigMap": kinds.ConfigMap, "Secret": kinds.Secret}
PREFIX = "reflector.v1.k8s.emberstack.com/"
ALLOWED = PREFIX + "reflection-allowed"
ALLOWED_IN = PREFIX + "reflection-allowed-namespaces"
AUTO = PREFIX + "reflection-auto-enabled"
AUTO_IN = PREFIX + "reflection-auto-namespaces"
REFLECTS = PREFIX + "reflects"
COPIED_FROM = "orlop.dev/copied-from"
AUTO_INDEX = f"metadata.annotations.{AUTO}"
NAME = "[a-z0-9-]+"

# The valid values, as regular expressions. Reflector leaves the last three annotations on its mirrors.
SYNTAX = {
    ALLOWED: "true|false",
    AUTO: "true|false",
    ALLOWED_IN: "(?s).*",
    AUTO_IN: "(?s).*",
    REFLECTS: rf"{NAME}/[a-z0-9.-]+",
    **{PREFIX + name: ".*" for name in ("auto-reflects", "reflected-at", "reflected-version")},
}


@dataclass
class Settings:
    auto_source_namespaces: list[str] = field(default_factory=lambda: ["kube-system"])

    def __post_init__(self) -> None:
        for name in self.auto_source_namespaces:
            if not re.fullmatch(r"(?!-)[a-z0-9-]{1,63}(?<!-)", name):
                raise Error(f"autoSourceNamespaces: `{name}` must be the name of one namespace")


plugin = Plugin(config=Settings)


@plugin.reconcile(*KINDS.values(), reads=[*KINDS.values()], patches=[*KINDS.values()])
def pull(obj: Object, ctx: Context) -> None:
    """Reports mistakes in annotations, and fills the mirrors that users create."""
    if problem := find_problem(obj):
        return ctx.event("InvalidAnnotation", f"not reflecting: {problem}", warning=True)
    if obj.annotations.get(AUTO) == "true" and obj.namespace not in plugin.config.auto_source_namespaces:
        message = f"not creating or updating automatic mirrors: {obj.namespace} is not in autoSourceNamespaces"
        ctx.event("NotPermitted", message, warning=True)
    if not (reference := obj.annotations.get(REFLECTS)):
        return

    namespace, name = reference.split("/")
    source = ctx.get(KINDS[obj.kind], name, namespace=namespace)
    if source is None or find_problem(source) or not permits(source, ALLOWED, ALLOWED_IN, obj.namespace):
        # One message for all causes, so that it reveals nothing about the other namespace.
        return ctx.event("NotPermitted", f"{reference} does not exist or does not permit this mirror", warning=True)

    old = contents(obj)
    ctx.patch(obj, {key: dict.fromkeys(old[key]) | new for key, new in contents(source).items() if new != old[key]})


@plugin.reconcile(kinds.Namespace, reads=[kind.indexed(AUTO_INDEX) for kind in KINDS.values()], owns=[*KINDS.values()])
def push(namespace: Object, ctx: Context) -> list[Object] | None:
    """Returns the automatic mirrors of one namespace. The host deletes those that are not returned."""
    if namespace.deleting:
        return None

    configured = plugin.config.auto_source_namespaces
    former = {child.annotations.get(COPIED_FROM, "") for child in ctx.children} - {"", *configured}

    mirrors: dict[tuple[Resource, str], Object] = {}
    for origin in [*configured, *sorted(former)]:
        for kind in KINDS.values():
            # Only a source withdraws its mirrors: a mistake in its annotations or a change of settings does not.
            for child in ctx.children:
                if kind.matches(child) and child.annotations.get(COPIED_FROM) == origin:
                    source = ctx.get(kind, child.name, namespace=origin)
                    if source and (find_problem(source) or (origin in former and is_wanted(source, namespace.name))):
                        mirrors.setdefault((kind, child.name), mirror(child, origin, child.namespace))

            for source in ctx.list(kind, namespace=origin, index=(AUTO_INDEX, "true")) if origin in configured else []:
                if is_wanted(source, namespace.name) and is_free(kind, source, namespace.name, ctx):
                    mirrors.setdefault((kind, source.name), mirror(source, origin, namespace.name))
    return [*mirrors.values()]


def is_wanted(source: Object, namespace: str) -> bool:
    if source.namespace == namespace or find_problem(source):
        return False
    return permits(source, ALLOWED, ALLOWED_IN, namespace) and permits(source, AUTO, AUTO_IN, namespace)


def is_free(kind: Resource, source: Object, namespace: str, ctx: Context) -> bool:
    """Whether a namespace has no object of its own with the source's name."""
    if ctx.child(kind, source.name, namespace=namespace):
        return True

    existing = ctx.get(kind, source.name, namespace=namespace)
    if existing and REFLECTS not in existing.annotations:
        ctx.event("NameTaken", f"not reflecting: {kind.kind} {namespace}/{source.name} already exists", warning=True)
    return existing is None


def mirror(obj: Object, origin: str, namespace: str) -> Object:
    annotations = {COPIED_FROM: origin, "orlop.dev/prune": "true", "orlop.dev/replace": "true"}
    fields: dict[str, Any] = {key: obj[key] for key in ("type", "data", "binaryData") if obj.get(key)}
    return KINDS[obj.kind](obj.name, namespace=namespace, annotations=annotations, **fields)


def contents(obj: Object) -> dict[str, dict[str, str]]:
    return {key: obj.get(key) or {} for key in ("data", "binaryData")}


def permits(source: Object, switch: str, namespaces: str, namespace: str) -> bool:
    listed = split(source.annotations.get(namespaces, ""))
    is_listed = namespace in listed or any(re.fullmatch(it, namespace) for it in listed if not re.fullmatch(NAME, it))
    return source.annotations.get(switch) == "true" and (is_listed or listed == [""])


def split(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")]


def find_problem(obj: Object) -> str | None:
    annotations = {key: value for key, value in obj.annotations.items() if key.startswith(PREFIX)}
    if annotations and obj.get("type") == "kubernetes.io/service-account-token":
        return "this is a service account token"
    if REFLECTS in annotations and annotations.get(ALLOWED) == "true":
        return "a mirror cannot be a source"

    for key, value in annotations.items():
        if key not in SYNTAX or not re.fullmatch(SYNTAX[key], value):
            return f"unsupported annotation {key}: {value[:100]!r}"
        if key in (ALLOWED_IN, AUTO_IN):
            patterns = [item for item in split(value) if not re.fullmatch(NAME, item)]
            if len(",".join(patterns)) > 500 or not all(map(is_simple, patterns)):
                return f"{key} has invalid, too complex or too many regular expressions"
    return None


def is_simple(pattern: str) -> bool:
    """Whether a regular expression is valid and fast. A tenant's slow one would delay all other namespaces."""
    if re.search(r"[{]|\(\?|\)[*+?]|\\[^dw.-]|[^ -~]", pattern):
        return False
    try:
        return re.compile(pattern).groups <= 1 and sum(map(pattern.count, "*+?")) <= 2
    except (re.error, RecursionError):
        return False
