"""Derives the manifest's `configSchema` from a dataclass, and builds the dataclass from a configuration."""

import dataclasses
import re
from collections.abc import Callable
from datetime import timedelta
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

from ._errors import Error
from ._objects import Json, compact
from ._values import parse_duration

_SCALARS = {str: "string", int: "integer", float: "number", bool: "boolean"}


class Codec(NamedTuple):
    schema: Json
    load: Callable[[Any], Any]
    """Converts a value that the host has validated against the schema."""


def codec(annotation: Any) -> Codec:
    origin = get_origin(annotation) or annotation
    arguments = get_args(annotation)

    if origin in _SCALARS:
        return Codec({"type": _SCALARS[origin]}, lambda value: float(value) if origin is float else value)
    if origin is Any:
        return Codec({}, lambda value: value)
    if origin is timedelta:
        return Codec({"type": "string"}, parse_duration)
    if origin is Literal:
        return Codec({"enum": list(arguments)}, lambda value: value)
    if isinstance(origin, type) and issubclass(origin, Enum):
        return Codec({"enum": [member.value for member in origin]}, origin)
    if origin in (Union, UnionType) and len(arguments) == 2 and NoneType in arguments:
        return codec(next(argument for argument in arguments if argument is not NoneType))

    if origin is list:
        item = codec(arguments[0] if arguments else Any)
        return Codec({"type": "array", "items": item.schema}, lambda values: [item.load(value) for value in values])
    if origin is dict and arguments[:1] in ((), (str,)):
        item = codec(arguments[1] if arguments else Any)
        schema = {"type": "object", "additionalProperties": item.schema}
        return Codec(schema, lambda values: {key: item.load(value) for key, value in values.items()})
    if dataclasses.is_dataclass(origin):
        return _dataclass_codec(origin)
    raise TypeError(f"a configuration cannot contain {annotation}: use a dataclass, list, dict or scalar")


def _dataclass_codec(cls: Any) -> Codec:
    hints = get_type_hints(cls)
    fields = {camel_case(field.name): field for field in dataclasses.fields(cls) if field.init}
    codecs = {key: codec(hints[field.name]) for key, field in fields.items()}
    required = [key for key, field in fields.items() if field.default is field.default_factory is dataclasses.MISSING]

    def load(values: Json) -> Any:
        # The host does not validate the arguments in a scheduler profile.
        if unknown := values.keys() - fields.keys():
            raise Error(f"unknown setting {min(unknown)}")
        if missing := set(required) - values.keys():
            raise Error(f"the setting {min(missing)} is required")
        return cls(**{fields[key].name: codecs[key].load(value) for key, value in values.items()})

    properties = {key: item.schema for key, item in codecs.items()}
    schema = {"type": "object", "additionalProperties": False, "properties": properties}
    return Codec(schema | compact({"required": required}), load)


def camel_case(name: str) -> str:
    return re.sub(r"_(.?)", lambda match: match[1].upper(), name)
