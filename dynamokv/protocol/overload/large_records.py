"""Admission by the size of stored records: a semaphore of bytes.

A small request may hold much memory. A put with a context holds the siblings that it keeps, and a
round of Paxos holds the old value. The sender of a request cannot know how large those stored
records are, so the coordinator bounds the bytes that its requests hold.

This class only keeps the accounts. Normally a request starts at once: the coordinator calls
``hold`` for the records that it has read, and ``leave`` when the request ends. While ``is_busy`` is
true, a request for large records waits (``coordinator/waiting.py``) until it can ``reserve`` room.
The reservation is that request's *turn*: the request is then routed again, and this time does not
wait.

The class also counts ``merges``: writes of peers that are too large to merge in one step, and are
half done. Merges do not count towards the bound. But they must not be overtaken by a *barrier*,
which is a write whose answer says that all earlier writes are durable. So merges set ``is_busy``
too. Writes then bypass ``fast_path/``, and take the general path, which holds barriers back.

Rules:
    - A request is charged after it has read its records, so small ones cost no further read.
    - Once the bound is reached, requests for large records wait. They hold no records meanwhile,
      and requests for small records overtake them.
    - A batch that exceeds the bound by itself is refused untouched, and its sender splits it.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from dynamokv.limits import KiB, MiB

LARGE_RECORDS_BYTES: Final = 64 * KiB
"""A request whose records are smaller is not charged. Even if the greatest number of requests is in
flight, such small records together fit into the bound."""

IN_FLIGHT_PARTS: Final = 8
"""The bound is ``in_flight_bytes_max`` divided by this. A record is in memory several times: as it
was read, decoded, in the log, and in a frame for each owner."""

BOUND_BYTES_MIN: Final = 2 * MiB
"""The smallest bound. The restore of a backup does not split a refused batch, so its batches must
always fit. They do: the largest record of a batch is not counted, and its other records take at
most half of this size."""


class LargeRecords:
    """The requests of one coordinator that hold large records, or wait to read them.

    Attributes:
        held: for each request id, the bytes of the records that the request holds.
        turns: the reserved bytes of each request that has its turn. A request gets a new id when it
            is routed again, so the key is its *origin*: the sender, and the id that the sender gave
            the request.
        merges: how many writes of peers, too large to merge in one step, are between two steps.
        is_busy: the bound is reached, a request waits for room, or a merge is half done.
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
        """Free the room of a request that has ended. The request must be in ``held``."""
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
        """Count a request that begins (1) or ceases (-1) to wait. While any request waits,
        ``is_busy`` stays true, so that newer requests do not take the room that it waits for."""
        self._waiting += count
        self._add(0)

    def add_merges(self, count: int) -> None:
        """Count a merge that pauses between two steps (1), or that goes on (-1)."""
        self.merges += count
        self._add(0)

    def _add(self, size_bytes: int) -> None:
        self._bytes += size_bytes
        is_full = self._bytes >= self.bytes_max
        self.is_busy = bool(is_full or self._waiting or self.merges)
