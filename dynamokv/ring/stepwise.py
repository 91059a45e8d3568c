"""Computations in steps. A plan takes too long for one turn of the application's event loop, so the
planner's functions are generators, which pause after each pass over the partitions."""

from __future__ import annotations

from collections.abc import Callable, Generator

type Stepwise[T] = Generator[None, None, T]
"""A computation that returns a ``T``. Each ``yield`` is only a pause, and passes no value."""


def at_once[**P, T](function: Callable[P, Stepwise[T]]) -> Callable[P, T]:
    """The same function without its pauses."""

    def run(*arguments: P.args, **options: P.kwargs) -> T:
        steps = function(*arguments, **options)
        while True:
            try:
                next(steps)
            except StopIteration as end:
                result: T = end.value
                return result

    return run
