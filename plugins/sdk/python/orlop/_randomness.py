"""Makes random numbers an error in scheduling rules, whose results are reused."""

import functools
import os
import random
from collections.abc import Callable
from typing import Any

from ._evaluation import Evaluation, Violation


class RandomnessError(Violation):
    pass


def _call() -> tuple[int, int] | None:
    """Identifies the running call of a rule."""
    evaluation = Evaluation.latest
    return (evaluation.number, evaluation.position) if evaluation else None


def _guard(draw: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(draw)
    def guarded(first: Any, /, *arguments: Any) -> Any:
        if (call := _call()) and getattr(first, "_seeded_in", None) != call:
            raise RandomnessError(
                "a rule cannot use random numbers, because its results are reused: "
                "use a hash of the pod's and the node's name"
            )
        return draw(first, *arguments)

    return guarded


def install() -> None:
    """Must precede the author's imports. A generator stays usable in the call that has given it a seed."""
    # Type checkers reject assignments to methods.
    module: Any = random
    system: Any = os
    generator = module.Random
    set_seed = generator.seed

    @functools.wraps(set_seed)
    def seed(self: Any, a: object = None, version: int = 2) -> None:
        set_seed(self, a, version)
        self._seeded_in = None if a is None else _call()

    generator.seed = seed
    generator.random = _guard(generator.random)
    generator.getrandbits = _guard(generator.getrandbits)
    for name in ("seed", "random", "getrandbits"):
        setattr(module, name, getattr(module._inst, name))
    system.urandom = module._urandom = _guard(os.urandom)
