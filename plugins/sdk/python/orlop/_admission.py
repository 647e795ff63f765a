"""Turns the calls of admission handlers into a verdict."""

import json
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Literal, NamedTuple

from ._access import Access
from ._objects import Json, Object, Resource, compact
from ._output import printable
from ._queries import Reader
from ._request_reads import RequestReads, Tree
from ._rounds import Round, seed_random
from ._state import State, StatefulError
from ._values import to_json

Operation = Literal["CREATE", "UPDATE", "DELETE", "CONNECT"]

_OPERATIONS: dict[int, Operation] = {1: "CREATE", 2: "UPDATE", 3: "DELETE", 4: "CONNECT"}
_MAX_WARNINGS = 16
_MAX_WARNING_BYTES = 256


class User(NamedTuple):
    username: str
    uid: str
    groups: list[str]
    extra: dict[str, list[str]]


class AdmissionContext(Reader):
    """One request. It is allowed unless a handler calls `deny`."""

    def __init__(self, access: Access, request: Any, reads: RequestReads | None) -> None:
        self.operation = _OPERATIONS[request.operation]
        self.subresource: str = request.subresource

        self._access = access
        self._request = request
        self._reads = reads
        self._denials: list[str] = []
        self._warnings: list[str] = []
        self._patch = b""

    @cached_property
    def name(self) -> str:
        self._record("name")
        return str(self._request.name)

    @cached_property
    def namespace(self) -> str:  # type: ignore[override]
        """The namespace of the object, which is the default for reads."""
        self._record("namespace")
        return str(self._request.namespace)

    @cached_property
    def dry_run(self) -> bool:
        self._record("dryRun")
        return bool(self._request.dry_run)

    @cached_property
    def now(self) -> datetime:  # type: ignore[override]
        self._record("now")
        return datetime.fromtimestamp(self._attributes.get("now", 0) / 1000, UTC)

    @cached_property
    def user(self) -> User:
        self._record("attributes")
        user = self._attributes.get("user") or {}
        return User(user.get("username", ""), user.get("uid", ""), user.get("groups") or [], user.get("extra") or {})

    @cached_property
    def old(self) -> Object | None:
        """The stored object, in an update or a deletion."""
        return self._parse("oldObject", self._request.old_object) if self._request.old_object else None

    @cached_property
    def _attributes(self) -> Json:
        attributes: Json = json.loads(self._request.attributes)
        return attributes

    def _answers(self) -> list[Json]:
        return self._attributes.get("answers") or []

    def _record(self, name: str) -> None:
        if self._reads:
            self._reads.add(name)

    def _parse(self, name: str, text: bytes) -> Object:
        return self._reads.parse(name, text) if self._reads else Object(json.loads(text))

    def deny(self, message: str) -> None:
        """Rejects the request. The handler continues, and the client receives all messages."""
        self._denials.append(printable(str(message)))

    def warn(self, message: str) -> None:
        """Shows a warning to the client."""
        if len(self._warnings) < _MAX_WARNINGS:
            self._warnings.append(message.encode(errors="replace")[:_MAX_WARNING_BYTES].decode(errors="ignore"))


Admit = Callable[[Object, AdmissionContext], None]


class Rule(NamedTuple):
    phase: str
    resources: Sequence[Resource]
    operations: Sequence[Operation]
    handler: Admit

    def matches(self, request: Any) -> bool:
        return _OPERATIONS.get(request.operation) in self.operations and any(
            resource.group in ("*", request.group)
            and _has_resource(request, resource)
            and resource.subresource in ("*", request.subresource)
            for resource in self.resources
        )


def _has_resource(request: Any, resource: Resource) -> bool:
    # Until the host has found the resource of a kind, it sends the requests of the whole group.
    plural = resource.plural
    if plural == resource.kind != "*":
        return bool(request.kind == resource.kind)
    return plural in ("*", request.resource)


class Admission:
    def __init__(self, access: Access) -> None:
        self._access = access
        self.rules: list[Rule] = []
        self._matched: dict[tuple[object, ...], list[Admit]] = {}
        self._state: State | None = None
        self._why_stateful = "it has no configuration yet"
        self._reads = RequestReads()
        self._reported: Tree | None = None

    def manifest(self) -> Json:
        operations: dict[tuple[str, str], set[str]] = {}
        versions: dict[tuple[str, str], set[str]] = {}
        for rule in self.rules:
            for resource in rule.resources:
                operations.setdefault((resource.group, resource.path), set()).update(rule.operations)
                versions.setdefault((resource.group, resource.path), set()).add(resource.api_version.split("/")[-1])

        section = {
            "phases": sorted({rule.phase for rule in self.rules}),
            "rules": [
                {
                    "operations": sorted(names),
                    "apiGroups": [group],
                    "apiVersions": sorted(versions[group, path]),
                    "resources": [path],
                    "scope": "*",
                }
                for (group, path), names in sorted(operations.items())
            ],
            "oldObject": any(names & {"UPDATE", "DELETE"} for names in operations.values()),
        }
        self._access.check_reads(allows_within=False)
        return {
            "kind": "admission",
            "world": "orlop:admission/admission@2.0.0",
            "queries": self._access.queries(),
            "admission": section,
        }

    def watch_state(self, plugin: object) -> None:
        """Must be called when the plugin has its configuration."""
        try:
            self._state = State([plugin, *(rule.handler for rule in self.rules)])
        except StatefulError as error:
            self._why_stateful = str(error)

    def latest_reads(self) -> tuple[str, object]:
        """Returns the case of `request-reads.reads`, and its value."""
        if not self._state:
            return "stateful", printable(self._why_stateful)
        if self._reads.tree == self._reported:
            return "unchanged", None

        self._reported = self._reads.tree
        return "paths", self._reads.paths()

    def verdict(self, phase: str, request: Any) -> tuple[str, bytes | str, list[str]]:
        """Returns the case of the outcome, its value, and the warnings."""
        self._reads = RequestReads()
        handlers = self._handlers(phase, request)
        if not handlers:
            return "allow", b"", []

        ctx = AdmissionContext(self._access, request, self._reads if self._state else None)
        round = Round(ctx._answers)
        # A program without state cannot reach `random`.
        if not self._state:
            seed_random()
        round.run(lambda: _handle(handlers, phase, request, ctx))
        self._check_state()

        if round.query:
            return "ask", to_json([round.query]), []
        # A denial takes precedence over a later error, which the failure policy might ignore.
        if ctx._denials:
            self._reads.add("name")
            return "deny", to_json(_forbidden(request, ctx._denials, is_complete=not round.error)), ctx._warnings
        if round.error:
            return "fail", round.error, []
        return "allow", ctx._patch, ctx._warnings

    def _handlers(self, phase: str, request: Any) -> list[Admit]:
        key = (phase, request.operation, request.group, request.resource, request.subresource, request.kind)
        if (handlers := self._matched.get(key)) is None:
            handlers = [rule.handler for rule in self.rules if rule.phase == phase and rule.matches(request)]
            self._matched[key] = handlers
        return handlers

    def _check_state(self) -> None:
        try:
            if self._state:
                self._state.check()
        except StatefulError as error:
            self._state = None
            self._why_stateful = str(error)


def _handle(handlers: list[Admit], phase: str, request: Any, ctx: AdmissionContext) -> None:
    name, text = ("object", request.object) if request.object else ("oldObject", request.old_object or b"{}")
    obj = ctx._parse(name, text)
    for handler in handlers:
        # `return False` must not allow a request silently.
        if handler(obj, ctx) is not None:
            raise TypeError(f"{handler.__name__} must return None: call ctx.deny(), or change the object in place")
    if phase != "mutate" or not request.object:
        return

    if ctx._reads:
        ctx._reads.add_changes(obj)
    original = json.loads(request.object)
    _remove_added_maps(obj, original)
    if patch := list(_diff(original, obj, "")):
        ctx._patch = to_json(patch)


def _remove_added_maps(obj: Json, original: Json) -> None:
    """Reading `obj.labels` creates the field, which is not a change."""
    metadata = dict.get(obj, "metadata") or {}
    for field in ("labels", "annotations"):
        value = dict.get(metadata, field)
        if isinstance(value, dict) and not value and field not in original.get("metadata", {}):
            dict.pop(metadata, field)


def _diff(old: object, new: object, path: str) -> Iterator[Json]:
    """Yields the operations of a JSON Patch. The methods of `dict` are not recorded as reads."""
    if isinstance(old, dict) and isinstance(new, dict):
        fields = dict(dict.items(new))
        for key in sorted(old.keys() | fields.keys()):
            inner = path + "/" + key.replace("~", "~0").replace("/", "~1")
            if key not in fields:
                yield {"op": "remove", "path": inner}
            elif key not in old:
                yield {"op": "add", "path": inner, "value": fields[key]}
            else:
                yield from _diff(old[key], fields[key], inner)
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for position, item in enumerate(new):
            yield from _diff(old[position], item, f"{path}/{position}")
    elif old != new or isinstance(old, bool) != isinstance(new, bool):
        yield {"op": "replace", "path": path, "value": new}


def _forbidden(request: Any, violations: list[str], *, is_complete: bool) -> Json:
    subject = f"{request.resource}.{request.group}" if request.group else request.resource
    if request.name:
        subject += f' "{request.name}"'
    causes = [{"reason": "Violation", "message": violation} for violation in violations if is_complete]
    return {
        "apiVersion": "v1",
        "kind": "Status",
        "metadata": {},
        "status": "Failure",
        "code": 403,
        "reason": "Forbidden",
        "message": f"{subject} is forbidden: {'; '.join(violations)}",
        "details": compact({"name": request.name, "group": request.group, "kind": request.resource, "causes": causes}),
    }
