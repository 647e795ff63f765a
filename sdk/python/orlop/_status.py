"""Finds what a handler has changed in the status."""

import json
from collections.abc import Iterator

from ._objects import Json
from ._values import to_json


class StatusTracker:
    def __init__(self, status: object) -> None:
        self._original = to_json(status if isinstance(status, dict) else {})
        self.copy: Json = json.loads(self._original)
        self._keys = [(fields, set(fields)) for fields in _dictionaries(self.copy)]

    def patch(self, status: Json) -> Json:
        """Returns a merge patch. A key that was deleted is removed, but a dictionary that was assigned is merged."""
        for fields, keys in self._keys:
            fields.update(dict.fromkeys(keys - fields.keys()))

        original = json.loads(self._original)
        return {key: value for key, value in status.items() if original.get(key) != value}


def _dictionaries(fields: Json) -> Iterator[Json]:
    yield fields
    for value in fields.values():
        if isinstance(value, dict):
            yield from _dictionaries(value)
