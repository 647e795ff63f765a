"""Hides the rounds of admission: a query returns its answer, or unwinds the handler to run it again later."""

import os
import random
from collections.abc import Callable
from typing import Any, ClassVar

from . import _output
from ._errors import QueryError, report
from ._objects import Json


class Unwind(BaseException):
    """Ends the round. `except Exception` does not catch it."""


class Round:
    """One run of a handler. Afterwards, `query` or `error` tells why it did not finish."""

    current: ClassVar["Round | None"] = None

    def __init__(self, answers: Callable[[], list[Json]]) -> None:
        self._answers = answers
        self.query: Json | None = None
        self.error = ""
        self.is_interrupted = False

    def run(self, handler: Callable[[], None]) -> None:
        Round.current = self
        try:
            handler()
        except BaseException as error:
            if not self.query and not self.error and not self.is_interrupted:
                self.error = report(error)
        finally:
            Round.current = None

        _output.release(discard=bool(self.query or self.is_interrupted))

    def ask(self, query: Json) -> Any:
        if self.query or self.error:
            raise Unwind

        answers = self._answers()
        for position, answer in enumerate(answers):
            if answer["query"] != query:
                continue
            if "https" in query:
                del answers[position]
            if "error" in answer:
                raise QueryError(answer["error"])
            return answer["result"]

        unused = (answer["query"]["https"] for answer in answers if "https" in answer["query"])
        if "https" in query and any(request["method"] not in ("GET", "HEAD") for request in unused):
            self.error = "the handler is not deterministic: it made a different request when it ran again"
        else:
            self.query = query
        raise Unwind


def seed_random() -> None:
    """The host derives these bytes from the decision's seed, so all rounds get the same numbers."""
    random.seed(os.urandom(32))


def ask(kind: str, query: Json, *texts: object) -> Any:
    """Returns the result of a query. `texts` are the author's arguments that the host accepts only as strings."""
    for text in texts:
        if not isinstance(text, str) or text != _output.printable(text):
            raise TypeError(f"expected text, got {type(text).__name__}")
    if Round.current is None:
        raise RuntimeError("queries are only available inside a controller's or an admission handler")
    return Round.current.ask({kind: query})
