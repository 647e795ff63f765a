"""Finds out whether a policy keeps state between calls. The host reuses its verdicts only while it does not.

Everything that the program can reach is compared with what it was before the first call. A program that reaches
something whose state cannot be seen, such as an iterator, counts as keeping state.
"""

import gc
import sys
from collections import deque, namedtuple
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import chain, pairwise
from logging import Logger
from opcode import opmap
from operator import is_
from types import (
    BuiltinFunctionType,
    CellType,
    CodeType,
    FunctionType,
    GenericAlias,
    GetSetDescriptorType,
    MappingProxyType,
    MemberDescriptorType,
    MethodDescriptorType,
    MethodType,
    ModuleType,
    NoneType,
    SimpleNamespace,
)
from typing import Any, Generic

# The functions of these modules have no state that a program could use, apart from clocks, which the host watches.
_PURE_NAMES = """
    __future__ abc base64 binascii bisect builtins collections contextlib copy dataclasses datetime decimal enum fnmatch
    functools hashlib hmac ipaddress itertools json logging math md5 operator orlop posixpath re reprlib sha1 sha2
    string textwrap time types typing urllib zoneinfo
"""
_PURE_MODULES = frozenset(_PURE_NAMES.split())
# The objects of these modules do not change.
_VALUE_MODULES = frozenset({"__future__", "datetime", "decimal", "ipaddress", "re", "typing", "zoneinfo"})
_TUPLE_FIELD = type(vars(namedtuple("Single", "field"))["field"])
_DESCRIPTORS = (GetSetDescriptorType, MemberDescriptorType, MethodDescriptorType, _TUPLE_FIELD)
_VALUES = frozenset({str, bytes, int, float, bool, NoneType, range, object, GenericAlias, Logger, *_DESCRIPTORS})

# The garbage collector can list the whole state of these.
_FROZEN = frozenset({tuple, frozenset, MethodType, MappingProxyType, staticmethod, classmethod, property})
_CONTAINERS = (dict, list, set, deque)
_TRANSPARENT = _VALUES | _FROZEN | {*_CONTAINERS, CellType, SimpleNamespace, partial}
_NATIVE_CLASS = 1 << 8

# The first ones reach code that is not inspected. The others can tell the request's objects from plain dictionaries.
_UNSAFE_NAMES = frozenset(
    {"__import__", "__builtins__", "eval", "exec", "globals", "id", "type", "__class__", "__eq__", "__ne__"}
)
_BUILD_CLASS = opmap["LOAD_BUILD_CLASS"]
_IMPORT, _LOAD_GLOBAL, _LOAD_ATTR = opmap["IMPORT_NAME"], opmap["LOAD_GLOBAL"], opmap["LOAD_ATTR"]

# Each call compares this many references at most.
_MAX_REFERENCES = 5000
_MAX_OBJECTS = 100_000


class StatefulError(Exception):
    """The message tells the author why verdicts are not reused."""


class State:
    """What some objects can reach, as it was when this was created."""

    def __init__(self, roots: Iterable[object]) -> None:
        self._search = _Search()
        self._search.run(roots)
        self._sizes = self._current_sizes()
        self._references = self._current_references()

        if len(self._references) > _MAX_REFERENCES:
            raise StatefulError("its lists, sets and dictionaries are too large; use tuples and frozensets")

    def check(self) -> None:
        references = self._current_references()
        is_same = len(references) == len(self._references) and all(map(is_, references, self._references))
        if not is_same or self._current_sizes() != self._sizes:
            raise StatefulError("it has changed a global variable, or an object that outlives the call")

    def _current_sizes(self) -> list[int]:
        return [*map(len, self._search.sized)]

    def _current_references(self) -> list[object]:
        # The collector omits the keys that are strings.
        references = gc.get_referents(*self._search.mutable)
        references += chain.from_iterable(self._search.dictionaries)
        references += [namespace.get(name) for namespace, name in self._search.attributes]
        return references


class _Search:
    """Collects the objects that could change. Of a library's namespace, only the names in the program's code count."""

    def __init__(self) -> None:
        self.mutable: list[object] = []
        self.dictionaries: list[dict[Any, Any]] = []
        self.sized: list[Any] = []
        self.attributes: list[tuple[Mapping[str, Any], str]] = []

    def run(self, roots: Iterable[object]) -> None:
        self._pending = [*roots]
        self._names = {"_config"}
        self._namespaces: list[tuple[Mapping[str, Any], set[str]]] = []

        seen: dict[int, object] = {}
        while self._pending or self._follow_names():
            value = self._pending.pop()
            if type(value) not in _VALUES and id(value) not in seen:
                seen[id(value)] = value
                self._visit(value)
            if len(seen) > _MAX_OBJECTS:
                raise StatefulError("it has too many objects to compare")

    def _follow_names(self) -> bool:
        for namespace, followed in self._namespaces:
            for name in self._names - followed:
                followed.add(name)
                if name in namespace:
                    self.attributes.append((namespace, name))
                    self._pending.append(namespace[name])
        return bool(self._pending)

    def _add_namespace(self, namespace: Mapping[str, Any]) -> None:
        self._namespaces.append((namespace, set()))
        self.sized.append(namespace)

    def _visit(self, value: Any) -> None:
        if isinstance(value, ModuleType):
            self._add_namespace(vars(value))
        elif isinstance(value, FunctionType):
            self._visit_function(value)
        elif isinstance(value, BuiltinFunctionType):
            self._visit_builtin(value)
        elif isinstance(value, type):
            self._visit_class(value)
        elif _package(type(value).__module__) == "orlop" and type(value).__bases__[0] in (object, Generic):
            self._add_namespace(vars(value))
        elif _package(type(value).__module__) not in _VALUE_MODULES:
            self._visit_instance(value)

    def _visit_function(self, function: FunctionType) -> None:
        module = function.__globals__.get("__name__", "")
        _require_pure(module, function.__name__)
        self._pending += function.__closure__ or ()
        if _is_library(module):
            self._add_namespace(vars(function))
            return

        self.mutable.append(function)
        self._pending += (vars(function), function.__defaults__, function.__kwdefaults__)
        if not any(namespace is function.__globals__ for namespace, _ in self._namespaces):
            self._add_namespace(function.__globals__)

        # Dataclasses generate such functions.
        if function.__code__.co_filename != "<string>":
            self._inspect(function.__code__)

    def _visit_builtin(self, function: BuiltinFunctionType) -> None:
        owner = function.__self__
        if isinstance(owner, ModuleType):
            _require_pure(owner.__name__, function.__name__)
            _require_safe([function.__name__])
        else:
            self._pending.append(owner)

    def _visit_class(self, cls: type) -> None:
        _require_pure(cls.__module__, cls.__name__)
        # Python compares such an object with a part of the request without calling any method of that part.
        if issubclass(cls, dict) and cls is not dict and _package(cls.__module__) != "orlop":
            raise StatefulError(f"it uses {cls.__name__}, whose comparisons cannot be traced; use a plain dict")
        if cls.__flags__ & _NATIVE_CLASS:
            return

        self._add_namespace(vars(cls))
        if not _is_library(cls.__module__):
            # Operators and libraries call methods that the program's code does not name.
            self._pending += cls.__bases__
            self._pending += [
                member
                for name, member in vars(cls).items()
                if isinstance(member, (FunctionType, *_FROZEN)) and "annotat" not in name
            ]

    def _visit_instance(self, value: object) -> None:
        kind = type(value)
        if any(base.__flags__ & _NATIVE_CLASS and base not in _TRANSPARENT for base in kind.__mro__):
            raise StatefulError(f"it keeps an object of the type {kind.__name__}, whose changes cannot be seen")

        self._pending += (kind, getattr(value, "__dict__", None), *gc.get_referents(value))
        if kind not in _FROZEN:
            self.mutable.append(value)
        if isinstance(value, _CONTAINERS):
            self.sized.append(value)
        if isinstance(value, dict):
            self.dictionaries.append(value)

    def _inspect(self, code: CodeType) -> None:
        _require_safe(code.co_names)
        self._names.update(code.co_names)

        instructions = [pair for pair in zip(code.co_code[::2], code.co_code[1::2], strict=True) if pair[0]]
        for (operation, argument), (following, _) in pairwise(instructions):
            if operation == _IMPORT:
                raise StatefulError(f"{code.co_name} imports a module; import it at the top of the file")
            if operation == _BUILD_CLASS:
                raise StatefulError(f"{code.co_name} defines a class; define it at the top of the file")
            if (operation, following) == (_LOAD_GLOBAL, _LOAD_ATTR) and code.co_names[argument >> 1] == "dict":
                raise StatefulError(f"{code.co_name} calls a method through the class dict")

        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                self._inspect(constant)
        if "getattr" in code.co_names or "setattr" in code.co_names or "vars" in code.co_names:
            self._names.update(constant for constant in code.co_consts if isinstance(constant, str))


def _package(module: str) -> str:
    """`_operator` counts as `operator`."""
    name = str(module).partition(".")[0]
    return name if name.endswith("__") else name.removeprefix("_")


def _is_library(module: str) -> bool:
    name = str(module).partition(".")[0]
    return name == "orlop" or name in sys.stdlib_module_names


def _require_pure(module: str, name: str) -> None:
    if _is_library(module) and _package(module) not in _PURE_MODULES:
        raise StatefulError(f"it uses {module}.{name}, which may have state")


def _require_safe(names: Iterable[str]) -> None:
    if unsafe := _UNSAFE_NAMES.intersection(names):
        raise StatefulError(f"it uses `{min(unsafe)}`")
