"""Records what an admission handler reads. See `orlop:extensions/request-reads`."""

import json
from collections.abc import Callable, Iterator
from operator import is_
from typing import Any, ClassVar

from ._fields import Partial
from ._objects import Object
from ._output import printable
from ._reads import WHOLE_READERS

Tree = dict[Any, "Tree"]
"""The keys that were looked up in a value, or in the items of a list."""

_WHOLE = object()
_ABSENT = object()
_get = dict.get


class Part(dict[str, Any]):
    """A dictionary in a request. It has no tree if it was reached by reading all of a dictionary above it."""

    _tree: Tree | None = None

    def get(self, key: str, default: Any = None, /) -> Any:
        if (tree := self._tree) is None:
            return _get(self, key, default)

        below = tree.setdefault(key, {})
        value = _get(self, key, _ABSENT)
        if value is _ABSENT:
            return default

        if type(value) is Part:
            if value._tree is None:
                value._tree = below
        elif type(value) is list:
            _attach(value, below)
        return value

    def __getitem__(self, key: str) -> Any:
        if (value := self.get(key, _ABSENT)) is _ABSENT:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self.get(key, _ABSENT) is not _ABSENT

    def __bool__(self) -> bool:
        return dict.__len__(self) > 0

    def __setitem__(self, key: str, value: Any) -> None:
        # The patch depends on the value that is replaced.
        if key in self and self._tree is not None:
            self._tree[key][_WHOLE] = {}
        dict.__setitem__(self, key, value)

    def setdefault(self, key: str, default: Any = None, /) -> Any:
        value = self.get(key, _ABSENT)
        return dict.setdefault(self, key, default) if value is _ABSENT else value


class Root(Part, Object):
    pass


def _attach(value: Any, tree: Tree) -> None:
    if type(value) is Part:
        if value._tree is None:
            value._tree = tree
    elif type(value) is list and id(value) not in RequestReads.lists:
        RequestReads.lists[id(value)] = (value, value.copy(), tree)
        for item in value:
            _attach(item, tree)


def _reading_everything(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(self: object, /, *arguments: Any, **keywords: Any) -> Any:
        # The methods of `dict` do not call those of another operand.
        for operand in (self, *arguments):
            if isinstance(operand, Part) and operand._tree is not None:
                operand._tree[_WHOLE] = {}
        return method(self, *arguments, **keywords)

    return call


for _name in (*WHOLE_READERS, "update", "__ior__", "clear"):
    setattr(Part, _name, _reading_everything(getattr(dict, _name)))

# On the left of a comparison, these would read a part without calling its methods.
for _class in (Object, Partial):
    for _name in ("__eq__", "__ne__"):
        setattr(_class, _name, _reading_everything(getattr(_class, _name)))

# Error messages name the types that the author knows.
Part.__name__ = "dict"
Root.__name__ = "Object"

_decode = json.JSONDecoder(object_hook=Part).raw_decode


class RequestReads:
    """What one call has read."""

    lists: ClassVar[dict[int, tuple[list[Any], list[Any], Tree]]] = {}
    """Each list that the running call has reached, with its original items. Lists are not wrapped."""

    def __init__(self) -> None:
        self.tree: Tree = {}
        RequestReads.lists.clear()

    def add(self, name: str) -> None:
        """Records a field of the request other than its objects."""
        self.tree[name] = {_WHOLE: {}}

    def parse(self, name: str, text: bytes) -> Object:
        root = Root(dict.items(_decode(text.decode())[0]))
        root._tree = self.tree.setdefault(name, {})
        return root

    def add_changes(self, obj: Any) -> None:
        """A patch compares values by position, so it depends on all of a value that has moved."""
        for current, original, tree in self.lists.values():
            if len(current) != len(original) or not all(map(is_, current, original)):
                tree[_WHOLE] = {}
        _add_moved(obj, obj._tree)

    def paths(self) -> list[list[str]]:
        return [path for name, tree in self.tree.items() for path in _paths([name], tree)]


def _add_moved(value: object, position: Tree | None) -> None:
    if isinstance(value, Part) and value._tree is not None and value._tree is not position:
        value._tree[_WHOLE] = {}

    if isinstance(value, dict):
        for key, field in dict.items(value):
            _add_moved(field, position.get(key) if position else None)
    elif isinstance(value, list):
        for item in value:
            _add_moved(item, position)


def _paths(path: list[str], tree: Tree) -> Iterator[list[str]]:
    # A path cannot end with a real key that is empty.
    if _WHOLE in tree or "" in tree:
        yield path
        return

    keys = [key for key in tree if isinstance(key, str)]
    if not keys:
        yield [*path, ""]
    for key in keys:
        yield from _paths([*path, printable(key)], tree[key])
