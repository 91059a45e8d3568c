"""Finds the most used keys of a process, in bounded memory, and at no cost while nobody looks.

While an operator asks for hot keys, the process's observer sets *taps*. A tap shadows a method of
one object, such as the ``get`` of a cache, with a function that also adds the key to a
``KeySample``. A member adds up the samples of several processes in ``KeyCounts``. Without taps, a
call runs no instruction for sampling.

A *name* is a key with its bucket, as bytes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Final

SAMPLE_MAX: Final = 2048
"""The size of a sample. Fewer calls are counted exactly. With more, the count of a key that gets a
fifth of the calls is off by about 6 %."""

HOT_KEYS_MAX: Final = 200
"""How many of the most frequent keys are reported."""


class KeyCounts:
    """The total number of calls, and the number of calls for each of the most frequent names."""

    def __init__(self) -> None:
        self.total = 0
        self.by_name = Counter[bytes]()

    def add(self, total: int, names: list[bytes], counts: list[int]) -> None:
        """Add a sample, or the ``hottest`` of other counts."""
        self.total += total
        self.by_name.update(dict(zip(names, counts, strict=True)))
        if len(self.by_name) > 2 * SAMPLE_MAX:
            self.by_name = Counter(dict(self.by_name.most_common(SAMPLE_MAX)))

    def hottest(self) -> tuple[int, list[bytes], list[int]]:
        """The total, the most frequent names, and their counts."""
        hot = dict(self.by_name.most_common(HOT_KEYS_MAX))
        return self.total, [*hot], [*hot.values()]


class KeySample:
    """A uniform sample of names. Any thread may add, without a lock: a race miscounts a little."""

    def __init__(self) -> None:
        self._random = Random().random  # its own, because the application may seed the global one
        # The names, and how many calls each stands for. One tuple, so that both change at once.
        self._kept: tuple[list[bytes], int] = [], 1

    def add(self, name: bytes) -> None:
        names, weight = self._kept
        if self._random() * weight < 1:
            names.append(name)
            if len(names) >= SAMPLE_MAX:  # keep a random half, each with twice the weight
                self._kept = [kept for kept in names if self._random() * 2 < 1], weight * 2

    def add_hit(self, look_up: Callable[..., Any], name: bytes, *arguments: Any) -> Any:
        """A tap for a cache: call its method ``look_up``, and sample the name unless the result is
        None, which means a miss."""
        found = look_up(name, *arguments)
        if found is not None:
            self.add(name)
        return found

    def take(self) -> tuple[int, list[bytes], list[int]]:
        """Return the estimated number of calls, the most frequent names, and their estimated
        counts. Then begin a new sample."""
        names, weight = self._kept
        self._kept = ([], 1)
        hot = dict(Counter(names.copy()).most_common(HOT_KEYS_MAX))
        return len(names) * weight, [*hot], [count * weight for count in hot.values()]


class Taps:
    """The methods that are shadowed, by their names."""

    def __init__(self) -> None:
        self._targets: dict[str, object] = {}

    def __bool__(self) -> bool:
        return bool(self._targets)

    def set(self, target: object, method: str, tap: Callable[..., Any]) -> None:
        """Call ``tap`` instead of a method, with the original method as its first argument. If a
        method of this name was tapped on another object, such as the cache of a member that has
        ended, that tap is removed."""
        if self._targets.get(method) is target:
            return
        if method in self._targets:
            self._release(method)
        if target is not None:
            setattr(target, method, partial(tap, getattr(target, method)))
            self._targets[method] = target

    def remove(self) -> None:
        for method in [*self._targets]:
            self._release(method)

    def _release(self, method: str) -> None:
        target = self._targets.pop(method)
        if hasattr(type(target), method):
            delattr(target, method)
        else:
            # The method was an attribute of the object itself, so the tap has replaced it.
            setattr(target, method, getattr(target, method).args[0])
