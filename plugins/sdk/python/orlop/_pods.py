"""The pods that scheduling rules see."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any

from ._evaluation import Evaluation
from ._fields import Fields, UndeclaredError, peek
from ._objects import Json, Object, PartialObject
from ._reads import Reads, Traced

_TOP_LEVEL = ("apiVersion", "kind", "metadata", "spec", "status", "computed")


class Pod(Object):
    """A pending or placed pod. Reading a field that the rules have not declared is an error."""

    @cached_property
    def namespace(self) -> str:
        return super().namespace

    @cached_property
    def labels(self) -> dict[str, str]:
        return self._strings("labels")

    @cached_property
    def annotations(self) -> dict[str, str]:
        return self._strings("annotations")

    @property
    def requests(self) -> Mapping[str, int]:
        """The pod's effective requests, in the units of `Node`.

        A pending pod requires `resources=True`, and a placed pod the field `computed.requests`.
        """
        return Counter(self.at("computed", "requests"))

    def _strings(self, key: str) -> dict[str, str]:
        found: dict[str, str] = self["metadata"].get(key, {})
        return found


class PlacedPod(PartialObject, Pod):
    """All placed pods with equal fields share one."""


class PendingPod(Traced, Pod):
    _fields: Fields

    def __init__(self, text: bytes, fields: "PodFields", has_resources: bool) -> None:
        values = fields.guard(fields.parse(text))
        super().__init__(values, ("pod",))
        self._requests = Counter(peek(values, ("computed", "requests"))) if has_resources else None
        self._size = len(values)

    def at(self, *path: str, default: Any = None) -> Any:
        if peek(self, path) is None:
            self._fields.check(*path)
            default = self._fields.default(path, default)
        return super().at(*path, default=default)

    @property
    def requests(self) -> Mapping[str, int]:
        Reads.current.paths.add(("pod", "computed", "requests"))
        return require_resources(self._requests)

    def _has_memo(self) -> bool:
        """Whether a rule has stored something of its own in the pod."""
        return dict.__len__(self) > self._size or not vars(self).keys() <= _ATTRIBUTES


_ATTRIBUTES = {"_fields", "_path", "_recorded", "_requests", "_size", "namespace", "labels", "annotations"}


def require_resources(amounts: Counter[str] | None) -> Mapping[str, int]:
    if amounts is None:
        raise UndeclaredError("resources are not declared: add `resources=True`")
    return amounts


class PodFields(Fields):
    def parse(self, text: str | bytes) -> Json:
        values: Json = json.loads(text)
        # Every pod has these, but the host omits an object that has none of its declared fields.
        for key in ("metadata", "spec"):
            if key in self.keys:
                values.setdefault(key, {})
        return values

    def check(self, *path: object) -> None:
        # No pod has any other key, so a rule can use one for its own data.
        if path and path[0] in _TOP_LEVEL:
            super().check(*path)


class PendingFields(PodFields):
    """The name needs no declaration: the host sends it once a rule has missed it."""

    def __init__(self, paths: Iterable[str]) -> None:
        super().__init__("pod_fields", paths)

    def undeclared(self, path: tuple[object, ...]) -> UndeclaredError:
        if path == ("metadata", "name") and Evaluation.latest:
            Evaluation.latest.needs_name = True
        return super().undeclared(path)
