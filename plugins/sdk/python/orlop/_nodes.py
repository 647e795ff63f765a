"""Decodes the scheduler's node table. The numbers of columns and dictionaries are those of `scheduler.wit`."""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ._fields import UndeclaredError
from ._pods import PlacedPod, Pod, PodFields, require_resources
from ._reads import NodeLabels, Reads

_RESOURCES = ("cpu", "memory", "ephemeral-storage", "pods")
COLUMNS = ["node.name", "node.labels", "node.taints", "node.unschedulable"]
RESOURCE_COLUMNS = [f"{side}.{name}" for side in ("allocatable", "requested") for name in _RESOURCES] + ["extended"]

_ALLOCATABLE_COLUMN = 1
_REQUESTED_COLUMN = 5
_NAME_COLUMN = 32
_UNSCHEDULABLE_COLUMN = 33
_TAINTS_COLUMN = 34
_LABELS_COLUMN = 64
_PODS_COLUMN = 68
_EXTENDED_COLUMN = 256

_NAMES = 1
_LABELS = 2
_TAINT_SETS = 3
_EXTENDED_NAMES = 7
_PLACED_PODS = 8


class Taint(NamedTuple):
    key: str
    value: str
    effect: str


class Node:
    """Resources are in milli-CPU, bytes or units, and 0 if absent. They require `resources=True`."""

    __slots__ = ("_allocatable", "_name", "_pods", "_requested", "_taints", "_unschedulable", "labels")

    def __init__(self, name: str, labels: Mapping[str, str], taints: list[Taint], unschedulable: bool) -> None:
        self._name = name
        self.labels: Mapping[str, str] = NodeLabels(dict(labels))
        self._taints = taints
        self._unschedulable = unschedulable
        self._allocatable: Counter[str] | None = None
        self._requested: Counter[str] | None = None
        self._pods: tuple[Pod, ...] | None = None

    def __hash__(self) -> int:
        # A cache with the node as its key would hide what later calls read.
        Reads.current.paths.add(("node",))
        return id(self)

    @property
    def name(self) -> str:
        Reads.current.paths.add(("node", "name"))
        return self._name

    @property
    def taints(self) -> list[Taint]:
        Reads.current.paths.add(("node", "taints"))
        return self._taints

    @property
    def unschedulable(self) -> bool:
        Reads.current.paths.add(("node", "unschedulable"))
        return self._unschedulable

    @property
    def allocatable(self) -> Mapping[str, int]:
        Reads.current.paths.add(("node", "allocatable"))
        return require_resources(self._allocatable)

    @property
    def requested(self) -> Mapping[str, int]:
        """The sum of the requests of the pods on the node."""
        Reads.current.paths.add(("node", "requested"))
        return require_resources(self._requested)

    @property
    def pods(self) -> Sequence[Pod]:
        """The pods on the node, including those that are not bound yet. Requires `placed_pod_fields`."""
        Reads.current.paths.add(("node", "pods"))
        if self._pods is None:
            raise UndeclaredError("`node.pods` is not declared: add `placed_pod_fields`")
        return self._pods


_PARSERS: dict[int, Callable[[str], object]] = {
    _LABELS: lambda text: tuple(text.split("=", 1)),
    _TAINT_SETS: lambda text: [Taint(t["key"], t.get("value", ""), t["effect"]) for t in json.loads(text)],
}


class NodeTable:
    def __init__(self, placed: PodFields) -> None:
        self._parsers = _PARSERS | {_PLACED_PODS: lambda text: PlacedPod(placed.parse(text), placed)}
        self._slots: list[Node | None] = []
        self._dictionaries: defaultdict[int, list[Any]] = defaultdict(list)

    def select(self, rows: list[int]) -> list[Node | None]:
        return [self._slots[row] for row in rows] if rows else self._slots

    def sync(self, delta: Any) -> None:
        if delta.full:
            self._slots.clear()
            self._dictionaries.clear()

        self._slots.extend([None] * (delta.slots - len(self._slots)))
        for row, node in zip(delta.rows, self.decode(delta), strict=True):
            self._slots[row] = node

    def decode(self, delta: Any) -> list[Node | None]:
        """Keeps the new dictionary entries, and returns the rows without storing them."""
        for added in delta.dictionaries:
            entries = map(self._parsers.get(added.dictionary, str), added.entries)
            self._dictionaries[added.dictionary][added.first : added.first + len(added.entries)] = entries

        columns = {column.column: column.values for column in (*delta.s64_columns, *delta.u32_columns)}
        lists = {column.column: column for column in delta.list_columns}
        return [
            self._node(columns, lists, i) if delta.live[i // 64] >> (i % 64) & 1 else None
            for i in range(len(delta.rows))
        ]

    def _node(self, columns: dict[int, list[int]], lists: dict[int, Any], i: int) -> Node:
        node = Node(
            self._dictionaries[_NAMES][columns[_NAME_COLUMN][i]],
            dict(self._entries(_LABELS, lists[_LABELS_COLUMN], i)),
            self._dictionaries[_TAINT_SETS][columns[_TAINTS_COLUMN][i]],
            bool(columns[_UNSCHEDULABLE_COLUMN][i]),
        )
        if _ALLOCATABLE_COLUMN in columns:
            node._allocatable = self._amounts(columns, _ALLOCATABLE_COLUMN, _EXTENDED_COLUMN, i)
            node._requested = self._amounts(columns, _REQUESTED_COLUMN, _EXTENDED_COLUMN + 1, i)
        if _PODS_COLUMN in lists:
            node._pods = tuple(self._entries(_PLACED_PODS, lists[_PODS_COLUMN], i))
        return node

    def _entries(self, dictionary: int, column: Any, i: int) -> Iterator[Any]:
        return map(self._dictionaries[dictionary].__getitem__, column.values[column.offsets[i] : column.offsets[i + 1]])

    def _amounts(self, columns: dict[int, list[int]], first: int, first_extended: int, i: int) -> Counter[str]:
        amounts = {name: columns[first + k][i] for k, name in enumerate(_RESOURCES)}
        for k, name in enumerate(self._dictionaries[_EXTENDED_NAMES]):
            if (values := columns.get(first_extended + 2 * k)) and values[i]:
                amounts[name] = values[i]
        return Counter(amounts)
