"""The functions that the interpreter calls. Records are passed in as objects, and returned as dictionaries."""

import json
import os
import random
from collections.abc import Callable
from typing import Any

from . import _output, _randomness
from ._admission import Admission
from ._controller import Controller
from ._errors import Error, report
from ._evaluation import Evaluation
from ._objects import Json, resolve_kinds
from ._plugin import Plugin
from ._scheduler import Scheduler
from ._values import to_json


class Exports:
    _plugin: Plugin[Any]

    def __init__(
        self,
        log: Callable[[int, str], None],
        observe: Callable[[str, list[str], float], None],
        failure: Callable[[str], Exception],
    ) -> None:
        _output.capture(log)
        _randomness.install()
        self._observe = observe
        self._failure = failure

    def call(self, name: str, *arguments: object) -> Any:
        try:
            return getattr(self, name)(*arguments)
        except BaseException as error:
            raise self._failure(report(error)) from None
        finally:
            _output.emit(self._observe)

    def load(self, main: str, run: Callable[[], None]) -> None:
        """Finds the plugin of a program. `run` executes its main file."""
        random.seed(os.urandom(32))

        created: list[Plugin[Any]] = []
        Plugin._created = created
        try:
            run()
        except Error as error:
            # No failure is expected here, so it needs its line.
            raise RuntimeError(error).with_traceback(error.__traceback__) from None
        finally:
            Plugin._created = None

        if not created:
            raise Error(f"{main} defines no plugin: add `plugin = Plugin()` and a handler")
        if len(created) > 1:
            places = " and".join(plugin._place for plugin in created)
            raise Error(f"{main} must define one plugin, but `Plugin()` is called{places}; give each its own file")
        self._plugin = created[0]

    def describe(self) -> str:
        return to_json(self._plugin._manifest()).decode()

    def init(self, config: bytes) -> None:
        values = json.loads(config)
        resolve_kinds(values.pop("$kinds", []))
        self._plugin._configure(values)
        if isinstance(self._plugin._kind, Admission):
            self._plugin._kind.watch_state(self._plugin)

    def reconcile(self, item: Any, steps: Any) -> Json:
        return self._plugin._as(Controller).run(item, steps)

    def admit(self, phase: str, requests: list[Any]) -> list[tuple[str, bytes | str, list[str]]]:
        return [self._plugin._as(Admission).verdict(phase, request) for request in requests]

    def request_reads(self) -> tuple[str, object]:
        return self._plugin._as(Admission).latest_reads()

    @property
    def _scheduler(self) -> Scheduler:
        return self._plugin._as(Scheduler)

    def sync(self, delta: Any) -> Json:
        self._scheduler.nodes.sync(delta)
        return {"checksum": 0, "stale": []}

    def update(self, full: bool, changes: list[Any]) -> list[int]:
        return self._scheduler.update(full, changes)

    def prepare(self, number: int, pod: bytes) -> Json:
        return self._scheduler.prepare(number, pod)

    def paths(self, number: int) -> list[list[str]]:
        return self._scheduler.paths(number)

    def latest(self) -> Evaluation:
        return Evaluation.latest or Evaluation()

    def release(self, number: int) -> None:
        self._scheduler.release(number)

    def filter(self, number: int, rows: list[int]) -> list[int]:
        return self._scheduler.filter(number, self._scheduler.nodes.select(rows))

    def overlay(self, number: int, delta: Any) -> list[int]:
        return self._scheduler.filter(number, self._scheduler.nodes.decode(delta))

    def score(self, number: int, rows: list[int]) -> list[int]:
        return self._scheduler.score(number, rows)

    def explain(self, number: int, rows: list[int]) -> Json:
        return self._scheduler.explain(number, rows)
