"""Holds the log lines and metric samples of a call, because only a decision's final round emits them."""

import io
import logging
import sys
from collections.abc import Callable

ERROR, WARNING, INFO, DEBUG = range(4)

# The host keeps fewer, and reports that it dropped the rest.
_MAX_LINES = 100

_lines: list[tuple[int, str]] = []
samples: list[tuple[str, list[str], float]] = []


def printable(text: object) -> str:
    """Replaces lone surrogates, which cannot be passed to the host."""
    return str(text).encode(errors="replace").decode()


def log(level: int, message: str) -> None:
    if message and len(_lines) < _MAX_LINES:
        _lines.append((level, message))


class _Stream(io.TextIOBase):
    def __init__(self, level: int) -> None:
        self._level = level
        self._partial = ""

    def write(self, text: str) -> int:
        *lines, self._partial = (self._partial + text).split("\n")
        for line in lines:
            log(self._level, line)
        return len(text)

    def flush(self) -> None:
        if self._partial:
            self.write("\n")


class _Handler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        level = sum(record.levelno < limit for limit in (logging.ERROR, logging.WARNING, logging.INFO))
        log(level, self.format(record))


def capture() -> None:
    """Redirects `print` and `logging`."""
    sys.stdout = _Stream(INFO)
    sys.stderr = _Stream(WARNING)
    logging.basicConfig(level=logging.INFO, format="%(message)s", handlers=[_Handler()])


def discard() -> None:
    emit(lambda *_: None, lambda *_: None)


def emit(write: Callable[[int, str], None], observe: Callable[[str, list[str], float], None]) -> None:
    sys.stdout.flush()
    sys.stderr.flush()
    for level, message in _lines:
        write(level, printable(message))
    _lines.clear()

    for sample in samples:
        observe(*sample)
    samples.clear()
