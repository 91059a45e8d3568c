"""Finds the keys that a process reads from others again and again, and so should borrow.

A borrowed copy saves a round trip at each read, but delays each write of its key. So only a key
that is read several times is worth borrowing. This file counts *misses*: reads that found no copy
in the process's cache, and so had to ask an owner.

Readers run in any thread, and must stay quick, so they only append the names that they miss. The
borrower counts them later, at each renewal of its loans.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator, Sequence
from typing import Final

from dynamokv.records.keys import is_lease_name

READS_MIN: Final = 3
"""A key is worth borrowing if it is read this often between two writes."""

SAMPLE_READS: Final = 4096
"""The most misses that are kept between two counts. Older misses are dropped."""

KEYS_MAX: Final = 8192
"""The most keys whose misses are remembered."""


class Demand:
    """The misses of one borrower.

    Attributes:
        misses: the total number of misses. A race between threads may lose one.
    """

    def __init__(self, now: float) -> None:
        self.misses = 0
        self._latest: deque[bytes] = deque(maxlen=SAMPLE_READS)
        self._counted = now
        # For each key: the time from which its misses are counted, and their number.
        self._reads: OrderedDict[bytes, tuple[float, int]] = OrderedDict()

    def note(self, names: Sequence[bytes]) -> None:
        """Note a miss of each of these keys. Any thread may call this."""
        self.misses += len(names)
        self._latest.extend(names)

    def ignore(self, name: bytes, until: float) -> None:
        """Forget the misses of a key, and count no new ones until the time ``until``."""
        self._remember(name, until, 0)

    def frequent(self, now: float) -> Iterator[tuple[bytes, float]]:
        """Count the misses since the last call. Yields each key that reaches ``READS_MIN``, with
        the seconds that this took, and begins its count again."""
        before = self._counted
        self._counted = now
        for _ in range(len(self._latest)):
            name = self._latest.popleft()
            since, reads = self._reads.pop(name, (before, 0))
            if reads + 1 < READS_MIN:
                is_ignored = now < since
                self._remember(name, since, reads if is_ignored else reads + 1)
            elif not is_lease_name(name):  # locks are never lent
                yield name, now - since

    def _remember(self, name: bytes, since: float, reads: int) -> None:
        self._reads[name] = since, reads
        if len(self._reads) > KEYS_MAX:
            self._reads.popitem(last=False)
