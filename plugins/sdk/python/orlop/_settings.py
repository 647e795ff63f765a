"""The scope and the mode that a policy declares. The Plugin's spec can replace each of them."""

import dataclasses
from collections.abc import Sequence
from typing import Any, Literal, TypedDict

from ._config import camel_case
from ._objects import Json, Selector, format_selector


class PolicySettings(TypedDict, total=False):
    mode: Literal["deny", "warn"]
    workloads: Literal["warn", "deny", "ignore"]
    """What happens to a workload if its pods would be denied."""
    existing_violations: Literal["deny", "allow"]
    """With `allow`, an update passes unless it adds a violation."""
    failure_policy: Literal["fail", "ignore"]
    namespaces: Sequence[str]
    exempt_namespaces: Sequence[str]
    exempt_namespaces_from: str
    """The setting in `spec.config` that lists them, such as `exemptNamespaces`."""
    namespace_selector: Selector
    object_selector: Selector


_CHOICES = {
    "mode": ("deny", "warn"),
    "workloads": ("warn", "deny", "ignore"),
    "existing_violations": ("deny", "allow"),
    "failure_policy": ("fail", "ignore"),
}


def declare(settings: PolicySettings) -> Json:
    """Returns the manifest's `admission.policy`."""
    return {camel_case(name): _convert(name, value) for name, value in settings.items()}


def _convert(name: str, value: Any) -> object:
    if name not in PolicySettings.__optional_keys__:
        raise TypeError(f"Plugin() got an unexpected keyword argument '{name}'")

    if choices := _CHOICES.get(name):
        if value not in choices:
            raise ValueError(f"`{name}` must be one of: {', '.join(choices)}")
        return value.title()
    if name.endswith("_selector"):
        return format_selector(value)
    if name.endswith("namespaces"):
        if isinstance(value, str):
            raise TypeError(f"`{name}` must be a list of names")
        return [*value]
    return value


def add_default(schema: Json, config: Any, setting: str) -> None:
    """Shows the host the default of a setting in the dataclass `config`."""
    fields = dataclasses.fields(config) if dataclasses.is_dataclass(config) else ()
    field = next((field for field in fields if camel_case(field.name) == setting), None)
    if not field:
        raise ValueError(f"`exempt_namespaces_from` names {setting}, which the configuration does not have")

    default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
    if default not in (dataclasses.MISSING, None):
        schema["properties"][setting]["default"] = default
