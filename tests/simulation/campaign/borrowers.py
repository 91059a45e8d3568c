"""Borrowers that want every key which is being read.

A run has far too few reads for loans to pay. So during the chaos, each borrower behaves as if it
read the latest keys of all users again and again. Their calls then meet borrowed copies.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence

from dynamokv.protocol.extensions.leases.borrower.borrower import Borrower
from dynamokv.protocol.extensions.leases.borrower.demand import READS_MIN, Demand
from dynamokv.testing.simulation.process import Process

WANTED_KEYS = 12


def borrower_of(process: Process) -> Borrower | None:
    """Of a client or a member."""
    return getattr(process.core, "read_leases", process.core).borrower


def make_eager(process: Process, wanted: deque[bytes], adds: Callable[[], bool]) -> None:
    """``wanted`` is shared by all borrowers, which add their misses to it while ``adds`` holds."""
    if borrower := borrower_of(process):
        borrower.demand = _EagerDemand(process, wanted, adds)


class _EagerDemand(Demand):
    def __init__(self, process: Process, wanted: deque[bytes], adds: Callable[[], bool]) -> None:
        super().__init__(process.clock.monotonic())
        self._process, self._wanted, self._adds = process, wanted, adds

    def note(self, names: Sequence[bytes]) -> None:
        super().note(names)
        if self._adds():
            self._wanted.extend(it for it in names if it not in self._wanted)

    def frequent(self, now: float) -> Iterator[tuple[bytes, float]]:
        """With a span of zero, a key is lent however recently it was written."""
        process, wanted = self._process, self._wanted
        for name in wanted:
            if not process.state.ring.owns(name) and process.table.get(name) is None:
                super().note([name] * READS_MIN)
        return ((name, 0 if wanted else span) for name, span in super().frequent(now))
