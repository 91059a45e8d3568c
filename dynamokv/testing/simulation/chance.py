"""Random faults and durations. Each has a random stream of its own, so that a change of one fault
leaves all others as they were.

Only ``Random.random`` and basic arithmetic are used, whose results are the same on every platform
and Python version.
"""

from __future__ import annotations

from random import Random


class Chance:
    """The probability of an event.

    Attributes:
        share: from 0.0, never, to 1.0, always.
        struck: number of times that the event has happened.
    """

    __slots__ = ("random", "share", "struck")

    def __init__(self, random: Random, share: float = 0.0) -> None:
        self.random = random
        self.share = share
        self.struck = 0

    def strikes(self) -> bool:
        """Whether the event happens this time. Callers skip the call if ``share`` is 0, so that a
        disabled fault costs nothing."""
        struck = self.random.random() < self.share
        self.struck += struck
        return struck


class Delay:
    """A random duration from ``low_ns`` to ``high_ns``. With ``tail`` 1 it is uniform; the larger
    ``tail``, the rarer are long durations."""

    __slots__ = ("high_ns", "low_ns", "random", "tail")

    def __init__(self, random: Random, low_ns: int, high_ns: int, tail: int = 1) -> None:
        self.random = random
        self.low_ns = low_ns
        self.high_ns = high_ns
        self.tail = tail

    def sample(self) -> int:
        """A random duration, in nanoseconds."""
        low_ns = self.low_ns
        high_ns = self.high_ns
        if low_ns == high_ns:
            return low_ns
        share = drawn = self.random.random()
        for _ in range(self.tail - 1):
            share *= drawn
        return low_ns + int((high_ns - low_ns) * share)

    def set(self, low_ns: int, high_ns: int, tail: int = 1) -> None:
        """Change the distribution."""
        self.low_ns = low_ns
        self.high_ns = high_ns
        self.tail = tail
