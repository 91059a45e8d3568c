"""Admission by the size of stored records: a semaphore of bytes.

A small request may hold much memory. A put with a context holds the siblings that it keeps, and a
round of Paxos holds the old value. Its sender cannot know that size, so the coordinator bounds it.

This class only keeps the accounts. Normally a request starts at once: the coordinator calls
``hold`` for the records that it has read, and ``leave`` at its end. While the coordinator
``is_busy``, a request for large records waits (``coordinator/waiting.py``) until it can ``reserve``
room. The reservation is its *turn*: the request is then routed again, and this time does not wait.

The class also counts ``merges``: writes of peers that are too large to merge in one step, and are
half done. They take no room. But a *barrier*, a write whose answer says that all earlier ones are
durable, must not overtake them. So merges set ``is_busy`` too. Writes then bypass ``fast_path/``,
and take the general path, which holds barriers back.

Rules:
    - A request is charged after it has read its records, so small ones cost no further read.
    - Once the bound is reached, requests for large records wait. They hold nothing meanwhile, and
      others pass them.
    - A batch that exceeds the bound by itself is refused untouched, and its sender splits it.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv.limits import KiB, MiB

LARGE_RECORDS_BYTES: Final = 64 * KiB
"""A request whose records are smaller is not charged. Even as many of those as a process may have
in flight fit into the bound."""

IN_FLIGHT_PARTS: Final = 8
"""The bound is ``in_flight_bytes_max`` divided by this. A record is in memory several times: as it
was read, decoded, in the log, and in a frame for each owner."""

BOUND_BYTES_MIN: Final = 2 * MiB
"""The smallest bound. The restore of a backup does not split a refused batch, so its batches must
always fit. Without its largest record, which is not counted, each has at most half of this."""


class LargeRecords:
    """The requests of one coordinator that hold large records, or wait to read them.

    Attributes:
        held: by request id, the bytes of its records.
        turns: the reserved bytes of each request that has its turn. It gets a new id, so it goes by
            its *origin*: its sender, and the sender's id.
        merges: how many writes of peers, too large to merge in one step, are between two steps.
        is_busy: the bound is reached, or some request is deferred.
    """

    def __init__(self, in_flight_bytes_max: int) -> None:
        self.bytes_max = max(BOUND_BYTES_MIN, in_flight_bytes_max // IN_FLIGHT_PARTS)
        self.held: dict[int, int] = {}
        self.turns: dict[Hashable, int] = {}
        self.merges = self._waiting = self._bytes = 0
        self.is_busy = False

    def hold(self, id: int, size_bytes: int) -> None:
        """Charge a request for the records that it has read."""
        self.held[id] = size_bytes
        self._add(size_bytes)

    def leave(self, id: int) -> None:
        """Remove a request in ``held``."""
        self._add(-self.held.pop(id))

    def reserve(self, origin: Hashable, size_bytes: int) -> bool:
        """Give a request its turn, if there is room."""
        if self._bytes >= self.bytes_max or origin in self.turns:
            return False
        self.turns[origin] = size_bytes
        self._add(size_bytes)
        return True

    def release(self, origin: Hashable) -> None:
        """End the reservation of this request, if any."""
        self._add(-self.turns.pop(origin, 0))

    def add_waiting(self, count: int) -> None:
        """A request begins (1) or ceases (-1) to wait. New ones must not take its room."""
        self._waiting += count
        self._add(0)

    def add_merges(self, count: int) -> None:
        """A merge pauses (1), or goes on (-1)."""
        self.merges += count
        self._add(0)

    def _add(self, size_bytes: int) -> None:
        self._bytes += size_bytes
        is_full = self._bytes >= self.bytes_max
        self.is_busy = bool(is_full or self._waiting or self.merges)
