"""Code that is written once, for blocking and for asyncio handles.

It is a generator that yields the result of each call, as in ``value = yield bucket.get(key)``.
``play`` sends that result straight back, and ``play_async`` awaits it first. A yielded generator is
played in the same way.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterable, Generator, Iterable
from types import GeneratorType
from typing import Any

type Steps[T] = Generator[Any, Any, T]


def play(step: Any) -> Any:
    if not isinstance(step, GeneratorType):
        return step
    value = None
    while True:
        try:
            value = play(step.send(value))
        except StopIteration as end:
            return end.value


async def play_async(step: Any) -> Any:
    if not isinstance(step, GeneratorType):
        return await step if inspect.isawaitable(step) else step
    value = None
    while True:
        try:
            value = await play_async(step.send(value))
        except StopIteration as end:
            return end.value


def listed(items: Iterable[Any] | AsyncIterable[Any]) -> Any:
    """The step that makes a list of a listing."""
    return _collected(items) if isinstance(items, AsyncIterable) else list(items)


async def _collected(items: AsyncIterable[Any]) -> list[Any]:
    return [item async for item in items]


def whole(batch: Any) -> Steps[None]:
    """Raise if a key of a batch has failed, which release 0.9.0 does only on request."""
    result = yield batch
    if hasattr(result, "raise_for_errors"):
        result.raise_for_errors()
