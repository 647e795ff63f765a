"""Runs the check that a ConfigMap's name selects, and returns its result in the memo."""

import importlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

from orlop import Context, Object, Plugin, kinds, parse_quantity


@dataclass
class Window:
    length: timedelta
    day: Literal["Sat", "Sun"] | None = None


@dataclass
class Settings:
    windows: list[Window]


plugin = Plugin(config=Settings, deadline=30)


@plugin.reconcile(kinds.ConfigMap, reads=[kinds.Service.only("spec.ports[].port")])
def check(obj: Object, ctx: Context) -> None:
    logging.getLogger(__name__).info("checking %s", obj.name)
    match obj.name:
        case "config":
            ctx.memo["result"] = [[window.length.seconds, window.day] for window in plugin.config.windows]
        case "quantities":
            ctx.memo["result"] = [parse_quantity(text) for text in ("100m", "1.5Ki", "1E3", "-.5k")]
        case "undeclared-write":
            ctx.delete(obj)
        case "undeclared-status":
            ctx.status["ready"] = True
        case "declared-read":
            ctx.memo["result"] = [[found.kind, found.name, found["spec"]] for found in ctx.list(kinds.Service)]
        case "undeclared-read":
            ctx.memo["result"] = [found.labels.get("app") for found in ctx.list(kinds.Service)]
        case "query-within":
            ctx.list(kinds.Service.within("b"))
        case "not-json":
            ctx.memo["result"] = b""
        case name:
            ctx.memo["result"] = getattr(importlib.import_module("checks.modules"), name)()


@plugin.timer(60)
def returning(ctx: Context) -> list[Object]:
    return [kinds.ConfigMap("child")]


@plugin.timer(60)
def yielding(ctx: Context) -> Iterator[Object]:
    yield kinds.ConfigMap("child")


@plugin.timer(60)
def delaying(ctx: Context) -> int:
    return 5
