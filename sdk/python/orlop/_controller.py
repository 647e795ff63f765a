"""Turns the calls of a controller's handler into a plan."""

import json
import math
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from ._access import Access
from ._errors import describe
from ._objects import Json, Object, Resource, compact, locate
from ._queries import Reader
from ._rounds import Round
from ._values import to_json


class Context(Reader):
    """One reconciliation. Writes take effect after the handler has returned without an exception."""

    def __init__(self, access: Access, item: Json, now: int) -> None:
        super().__init__(item["key"].get("namespace", ""), now)
        self.children = [Object(child) for child in item.get("children") or []]
        """The children that exist."""
        self.status: Json = {}
        """Fields to merge into the object's status. Requires `status=True`."""
        self.memo: Json = item.get("memo") or {}
        """Kept until the next reconciliation of this object, but lost when the leader changes."""
        self.attempt: int = item.get("attempt", 0)
        """The number of consecutive failures."""
        self.failure: dict[str, str] | None = item.get("failure")
        """The `op`, `resource`, `reason` and `message` of a write that failed in the last reconciliation."""

        self._access = access
        self._has_object = bool(item.get("object"))
        self._conditions: dict[str, Json] = {}
        self._plan: Json = {}

    def child(self, resource: Resource, name: str, *, namespace: str = "") -> Object | None:
        """Returns an existing child."""
        self._access.find("owns", resource(name))
        wanted = (self._require_namespace(resource, namespace), name)
        return next((c for c in self.children if resource.matches(c) and (c.namespace, c.name) == wanted), None)

    def condition(self, type: str, status: bool | None, reason: str, message: str = "") -> None:
        """Sets a status condition. None means `Unknown`. Requires `status=True`."""
        if isinstance(status, str):
            raise TypeError("a condition's status must be True, False or None")
        text = "Unknown" if status is None else str(bool(status))
        self._conditions[type] = {"type": type, "status": text, "reason": reason, "message": str(message)}

    def requeue(self, after: float | timedelta | datetime) -> None:
        """Reconciles again after some seconds, or at a time. The earliest of several calls applies."""
        if isinstance(after, datetime):
            after = after - self.now
        seconds = after.total_seconds() if isinstance(after, timedelta) else after
        delay = max(1, math.ceil(seconds * 1000))
        self._plan["afterMilliseconds"] = min(delay, self._plan.get("afterMilliseconds", delay))

    def event(self, reason: str, message: str, *, warning: bool = False) -> None:
        """Records an Event about the object."""
        if not self._has_object:
            raise ValueError("a timer has no object to record an Event about")
        event = {"type": "Warning" if warning else "Normal", "reason": reason, "message": str(message)}
        self._plan.setdefault("writes", []).append({"op": "event", "event": event})

    def apply(self, obj: Mapping[str, Any]) -> None:
        """Applies an object server-side without owning it. Requires `applies`."""
        self._write("apply", self._access.find("applies", obj), obj, body=obj)

    def create(self, obj: Mapping[str, Any]) -> None:
        """Creates an object without owning it, and never overwrites one. Requires `creates`."""
        self._write("create", self._access.find("creates", obj), obj, name="", body=obj)

    def patch(self, obj: Mapping[str, Any], patch: Json, *, strategic: bool = False, subresource: str = "") -> None:
        """Sends a merge patch, in which None removes a field. Requires `patches`."""
        resource = self._access.find("patches", obj, subresource)
        if patch:
            self._write("patch", resource, obj, uid=Object(obj).uid, body=patch, strategicMerge=strategic)

    def delete(self, obj: Mapping[str, Any]) -> None:
        """Deletes an object and its dependents, if it exists. Requires `deletes`."""
        resource = self._access.find("deletes", obj)
        self._write("delete", resource, obj, uid=Object(obj).uid, propagation="Background", ignore=["NotFound"])

    def _write(self, op: str, resource: Resource, obj: Mapping[str, Any], **fields: object) -> None:
        target = Object(obj)
        namespace = self._require_namespace(resource, target.namespace)
        write = locate(resource, op=op, namespace=namespace, name=target.name, subresource=resource.subresource)
        # The handler may change the body afterwards, for example in a loop over namespaces.
        self._plan.setdefault("writes", []).append(json.loads(to_json(compact(write | fields))))


Reconcile = Callable[[Object, Context], Iterable[Mapping[str, Any]] | None]
Finalize = Callable[[Object, Context], None]
Tick = Callable[[Context], None]


class Primary:
    def __init__(self, resource: Resource) -> None:
        self.resource = resource
        self.selector = ""
        self.status = False
        self.finalizer = ""
        self.reconcile: Reconcile | None = None
        self.finalize: Finalize | None = None


class Timer(NamedTuple):
    interval: float | timedelta
    handler: Tick


class Controller:
    def __init__(self, access: Access) -> None:
        self._access = access
        self._primaries: dict[tuple[str, str], Primary] = {}
        self.timers: dict[str, Timer] = {}

    def primary(self, resource: Resource) -> Primary:
        return self._primaries.setdefault(resource.key, Primary(resource))

    def manifest(self) -> Json:
        primaries = [
            compact(locate(p.resource, kind=p.resource.kind, labelSelector=p.selector, finalizer=p.finalizer))
            for p in self._primaries.values()
        ]
        owns = {owned.key: locate(owned, kind=owned.kind) for owned in self._access.resources["owns"]}
        return {
            "kind": "controller",
            "world": "orlop:controller/controller@1.0.0",
            "queries": self._access.queries(),
            "controller": compact({"primaries": primaries, "owns": [*owns.values()], "start": [*self.timers]}),
        }

    def plan(self, item: Json, now: int) -> bytes:
        key = item["key"]
        primary = self._primaries.get((key.get("apiVersion"), key.get("resource")))
        ctx = Context(self._access, item, now)
        round = Round(item.get("answers") or [])
        round.run(lambda: self._handle(primary, item, ctx))
        if round.query:
            return to_json({"queries": [round.query]})

        status = compact({"status": ctx.status, "conditions": [*ctx._conditions.values()]})
        plan = ({"error": round.error} if round.error else ctx._plan) | status
        if status and not (primary and primary.status):
            plan = {"error": "status and conditions require `status=True` in `reconcile`"}

        # After an error, the host keeps the previous memo unless the plan has one.
        if ctx.memo or (round.error and item.get("memo") is not None):
            plan["memo"] = ctx.memo
        try:
            return to_json(plan)
        except (TypeError, ValueError) as error:
            return to_json({"error": f"invalid children, status or memo: {describe(error)}"})

    def _handle(self, primary: Primary | None, item: Json, ctx: Context) -> None:
        if primary is None:
            if timer := self.timers.get(item["key"]["name"]):
                ctx.requeue(timer.interval)
                timer.handler(ctx)
            return

        handler = primary.finalize if item.get("finalizing") else primary.reconcile
        if handler is None or not item.get("object"):
            return
        children = handler(Object(item["object"]), ctx)
        if children is None or item.get("finalizing"):
            return

        if isinstance(children, Mapping | str) or not isinstance(children, Iterable):
            raise TypeError(f"{handler.__name__} must return a list of children or None")
        ctx._plan["children"] = list(children)
        for child in ctx._plan["children"]:
            self._access.find("owns", child)
