"""What the handlers of a plugin declare that they read and write, and the permissions that follow."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, TypedDict

from ._fields import Fields
from ._objects import Json, Resource, compact, locate

_VERBS = {
    "owns": ("create", "patch", "delete"),
    "applies": ("create", "patch"),
    "creates": ("create",),
    "patches": ("patch",),
    "deletes": ("delete",),
}
_IDENTITY = ("apiVersion", "kind", "metadata.name", "metadata.namespace", "metadata.resourceVersion", "metadata.uid")


class Uses(TypedDict, total=False):
    """What a controller's handler uses. Each key allows the corresponding method of `Context`."""

    reads: Sequence[Resource]
    images: bool
    applies: Sequence[Resource]
    creates: Sequence[Resource]
    patches: Sequence[Resource]
    deletes: Sequence[Resource]


class Access:
    def __init__(self) -> None:
        self.images = False
        self.endpoints: set[str] = set()
        self.resources: dict[str, list[Resource]] = {use: [] for use in ("reads", *_VERBS)}
        self._verbs: dict[tuple[str, str], set[str]] = {}

    def declare(self, *, images: bool = False, **uses: Sequence[Resource]) -> None:
        self.images |= images
        for use, resources in uses.items():
            if use not in self.resources:
                raise TypeError(f"unexpected keyword argument '{use}'")
            for resource in resources:
                self.resources[use].append(resource)
                self.permit(resource, *_VERBS.get(use, ()))

    def permit(self, resource: Resource, *verbs: str) -> None:
        if resource.plural == "*":
            raise ValueError("kinds.ANY can only select the requests of an admission handler")
        if verbs:
            self._verbs.setdefault((resource.group, resource.path), set()).update(verbs)

    def find(self, use: str, obj: Mapping[str, Any], subresource: str = "") -> Resource:
        for resource in self.resources[use]:
            if resource.matches(obj) and resource.subresource == subresource:
                return resource
        name = f"{obj.get('apiVersion')} {obj.get('kind')} {subresource}".rstrip()
        raise ValueError(f"{name} is not declared: add it to `{use}`")

    def permissions(self) -> list[Json]:
        rules = sorted(self._verbs.items())
        return [{"apiGroups": [group], "resources": [path], "verbs": sorted(verbs)} for (group, path), verbs in rules]

    def merged_reads(self) -> list[Json]:
        """Returns one entry for each resource, which covers all of its declarations."""
        entries = []
        for key in sorted({read.key for read in self.resources["reads"]}):
            reads = [read for read in self.resources["reads"] if read.key == key]
            entry = locate(reads[0], indexes=sorted({path for read in reads for path in read.indexes}))
            if all(read.fields for read in reads):
                entry["fields"] = sorted({path for read in reads for path in read.fields})
            if len({read.namespace for read in reads}) > 1:
                raise ValueError(f"all `reads` of {reads[0].kind} must have the same `within`")
            entries.append(compact(entry | {"namespace": reads[0].namespace}))
        return entries

    @cached_property
    def fields(self) -> dict[tuple[str, str], Fields]:
        """What queries return of the resources that are declared with `only`."""
        reads = [read for read in self.merged_reads() if "fields" in read]
        return {(read["apiVersion"], read["resource"]): Fields("only", [*read["fields"], *_IDENTITY]) for read in reads}

    def queries(self) -> Json:
        if any(read.namespace for read in self.resources["reads"]):
            raise ValueError("`within` is only for scheduling rules: confine this plugin with `spec.namespaces`")
        return compact({"reads": self.merged_reads(), "endpoints": sorted(self.endpoints), "images": self.images})
