"""What one call of the scheduler has found, besides its result. See `orlop:extensions/evaluations`."""

from itertools import count
from typing import ClassVar

from ._errors import describe

_numbers = count()


class Violation(Exception):
    """Code has asked for something that it cannot have. A rule then fails even if it catches the exception."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        if (evaluation := Evaluation.latest) and not evaluation.violation:
            evaluation.violation = self


class Evaluation:
    latest: ClassVar["Evaluation | None"] = None
    """None unless the plugin has scheduling rules."""

    def __init__(self) -> None:
        self.number = next(_numbers)
        self.position = 0
        self.violation: Violation | None = None
        self.scores: list[float] = []
        self.failures: list[tuple[int, str]] = []
        self.lookups: set[tuple[int, int, str, str]] = set()
        self.needs_name = False
        Evaluation.latest = self

    def cause(self, error: BaseException) -> BaseException:
        """Returns the first thing that went wrong in a handler, and forgets it."""
        first = self.violation or error
        self.violation = None
        return first

    def fail(self, error: BaseException, handler: object) -> str:
        """Records a failure for the current position, and returns its message."""
        message = describe(self.cause(error), handler)
        self.failures.append((self.position, message))
        return message
