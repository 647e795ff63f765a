"""Records what scheduling rules read, so that the host can reuse their results. See `orlop:extensions/reads`."""

from collections.abc import Callable
from typing import Any

from ._fields import Fields, declared, is_equal, items, keys

Path = tuple[object, ...]

_get = dict.get


class Traced(dict[str, Any]):
    """A part of a pod. It records the keys that are looked up, and any other use reads all of it."""

    _fields: Fields | None = None

    def __init__(self, values: dict[str, Any], path: Path) -> None:
        super().__init__(values)
        self._fields = declared(values)
        self._path = path
        self._recorded: set[object] = set()

    def _record(self, key: Any) -> None:
        if self._fields and not dict.__contains__(self, key):
            self._fields.check(key)

        self._recorded.add(key)
        path = (*self._path, key)
        value = _get(self, key)
        if isinstance(value, dict):
            dict.__setitem__(self, key, Traced(value, path))
            path = (*path, "")
        Reads.current.paths.add(path)

    def __getitem__(self, key: str) -> Any:
        if key not in self._recorded:
            self._record(key)
        return dict.__getitem__(self, key)

    def __contains__(self, key: object) -> bool:
        if key not in self._recorded:
            self._record(key)
        return dict.__contains__(self, key)

    def __bool__(self) -> bool:
        return "" in self or dict.__len__(self) > 0

    def get(self, key: str, default: Any = None, /) -> Any:
        if key not in self._recorded:
            self._record(key)
        if self._fields:
            default = self._fields.default((key,), default)
        return _get(self, key, default)

    def setdefault(self, key: str, default: Any = None, /) -> Any:
        if key not in self:
            self[key] = self.get(key, default)
        return self[key]


class NodeLabels(Traced):
    """All nodes share the recorded keys of the current class."""

    _path = ("node", "labels")

    def __init__(self, labels: dict[str, str]) -> None:
        dict.__init__(self, labels)


class Reads:
    """What the rules have read for one class of pods."""

    current: "Reads"

    def __init__(self) -> None:
        self.paths: set[Path] = set()
        self._node_labels: set[object] = set()

    def enter(self) -> None:
        """Attributes the following reads to this class."""
        Reads.current = self
        NodeLabels._recorded = self._node_labels


def _reading_everything(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(self: Traced, *arguments: Any) -> Any:
        # The methods of `dict` do not call those of another operand.
        for operand in (self, *arguments):
            if isinstance(operand, Traced):
                Reads.current.paths.add(operand._path)
        return method(self, *arguments)

    return call


_METHODS: dict[str, Callable[..., Any]] = {
    "__eq__": is_equal,
    "__ne__": lambda value, other: not is_equal(value, other),
    "keys": keys,
    "items": items,
}
WHOLE_READERS = (
    *("__iter__", "__reversed__", "__len__", "__eq__", "__ne__", "__repr__", "__or__", "__ror__", "__delitem__"),
    *("keys", "values", "items", "copy", "pop", "popitem"),
)
for _name in WHOLE_READERS:
    setattr(Traced, _name, _reading_everything(_METHODS.get(_name) or getattr(dict, _name)))

Reads().enter()
