"""The component's exports. They load a program, and forward each call to the SDK.

componentize-py runs the top level during the build, and saves the resulting memory. That includes the SDK, so a new
instance compiles only the program.
"""

import sys
from importlib.machinery import PathFinder
from typing import Any

import orlop_library
import orlop_snapshot
from componentize_py_types import Err
from orlop_importer import Finder, Root, open_archive
from orlop_program import Program
from wit_world.exports import orlop_admission_plugin as admission
from wit_world.exports import request_reads
from wit_world.exports.evaluations import Evaluation, Failure, Lookup
from wit_world.exports.handler import Condition, Outcome
from wit_world.exports.orlop_scheduler_plugin import Explanation, Prepared, Reason, Synced
from wit_world.imports import log, metrics, steps

from orlop._exports import Exports
from orlop._output import printable

_library = open_archive(orlop_library.archive(), "/python")
_bundled = _library / "site-packages/"
_sdk = Exports(log.log, metrics.observe, Err)


class Interpreter:
    def load(self, source: bytes) -> None:
        try:
            program = Program(source)
        except Exception as error:
            raise Err(f"cannot read the program: {error}") from None

        sys.meta_path[sys.meta_path.index(PathFinder)] = Finder(
            lambda: [
                Root(_library, "/python/", ".pyc"),
                Root(program.directory, "", hidden=program.main),
                Root(program.directory / "site-packages/", ""),
                Root(_bundled, "/python/"),
            ]
        )
        _sdk.call("load", program.main, program.run)


class Description:
    def describe(self) -> Any:
        return _sdk.call("describe")


class Lifecycle:
    def init(self, config: bytes) -> None:
        _sdk.call("init", config)

    def self_test(self) -> None:
        pass


class Handler:
    def reconcile(self, item: Any) -> Any:
        outcome = _sdk.call("reconcile", item, steps)
        return Outcome(**outcome | {"conditions": [Condition(**fields) for fields in outcome["conditions"]]})


_OUTCOMES = {case: getattr(admission, f"Outcome_{case.title()}") for case in ("allow", "deny", "ask", "fail")}


def _verdict(case: str, value: bytes | str, warnings: list[str]) -> Any:
    return admission.Verdict(_OUTCOMES[case](value), [admission.Message_Warning(warning) for warning in warnings])


class OrlopAdmissionPlugin:
    def mutate(self, requests: list[Any]) -> list[Any]:
        return [_verdict(*verdict) for verdict in _sdk.call("admit", "mutate", requests)]

    def validate(self, requests: list[Any]) -> list[Any]:
        return [_verdict(*verdict) for verdict in _sdk.call("admit", "validate", requests)]


class RequestReads:
    def latest(self) -> Any:
        case, value = _sdk.request_reads()
        if case == "unchanged":
            return request_reads.Reads_Unchanged()
        return request_reads.Reads_Paths(value) if case == "paths" else request_reads.Reads_Stateful(value)


class OrlopSchedulerPlugin:
    def sync(self, delta: Any) -> Any:
        return Synced(**_sdk.call("sync", delta))

    def prepare(self, number: int, pod: bytes) -> Any:
        return Prepared(**_sdk.call("prepare", number, pod))

    def release(self, number: int) -> None:
        _sdk.call("release", number)

    def filter(self, number: int, rows: list[int]) -> Any:
        return _sdk.call("filter", number, rows)

    def score(self, number: int, rows: list[int]) -> bytes:
        return bytes(self.score_raw(number, rows))

    def score_raw(self, number: int, rows: list[int]) -> Any:
        return _sdk.call("score", number, rows)

    def normalize(self, number: int, feasible: list[int], raw: list[int]) -> bytes:
        raise RuntimeError("the SDK never declares a custom normalization")

    def explain(self, number: int, rows: list[int]) -> Any:
        result = _sdk.call("explain", number, rows)
        return Explanation([Reason(**reason) for reason in result["reasons"]], result["offsets"], result["refs"])


class Reads:
    def paths(self, number: int) -> Any:
        return _sdk.call("paths", number)


class Evaluations:
    def latest(self) -> Any:
        found = _sdk.latest()
        failures = [Failure(*failure) for failure in found.failures]
        lookups = [Lookup(at, watch, printable(space), printable(name)) for at, watch, space, name in found.lookups]
        return Evaluation(found.scores, failures, lookups, found.needs_name)


class Overlay:
    def filter(self, number: int, delta: Any) -> Any:
        return _sdk.call("overlay", number, delta)


class Objects:
    def update(self, full: bool, changes: list[Any]) -> Any:
        return _sdk.call("update", full, changes)


# The first look-up indexes the library's archive, which each instance would otherwise repeat.
_bundled.exists()
orlop_library.preload()
orlop_snapshot.prepare()
