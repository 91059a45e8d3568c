"""Admission by the size of stored records: a semaphore of bytes, with a FIFO queue.

A small request may hold much memory. A put with a context holds the siblings that it keeps, and a
round of Paxos holds the old value. Its sender cannot know that size, so the coordinator bounds it.

This class only keeps the accounts. Normally a request starts at once: the coordinator calls
``hold`` for the records that it has read, and ``leave`` at its end. While the coordinator
``is_busy``, a request for large records takes a detour (``coordinator/waiting.py``):

    - It joins the queue (``wait``). So does a small one for a name that ``is_awaited`` there, which
      must not overtake.
    - The first in the queue tries to ``reserve`` room. Success is its *turn*.
    - It calls ``leave``, whose result says whom to wake next, and is routed again as a new request.
    - Its reservation in ``turns`` lets it pass this time. ``release`` ends that, and ``hold`` takes
      its place.

``merges`` take no room. They are counted here because they too are deferred writes. A *barrier*, a
write whose answer says that all earlier ones are durable, must not overtake them. So they set
``is_busy``, which sends writes to the general path, where that is checked.

Rules:
    - A request is charged after it has read its records, so small ones cost no further read.
    - Once the bound is reached, requests for large records wait. They hold nothing meanwhile, and
      others pass them.
    - A batch that exceeds the bound by itself is refused untouched, and its sender splits it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Final

from dynamokv.limits import KiB, MiB

LARGE_RECORDS_BYTES: Final = 64 * KiB
"""A request with less is not charged. All such calls that a process may have in flight fit into the
bound."""

IN_FLIGHT_PARTS: Final = 8
"""The bound is ``in_flight_bytes_max`` divided by this. A record is in memory several times: as it
was read, decoded, in the log, and in a frame for each owner."""

BOUND_BYTES_MIN: Final = 2 * MiB
"""A restore does not split its batches, which have half of this beside their largest record."""

TURN_SECONDS: Final = 0.5
"""How long room is reserved for a request whose turn has come. It may wait for the disk first, or
be answered before it reaches the coordinator again."""


class LargeRecords:
    """The requests of one coordinator that hold large records, or wait to read them.

    Attributes:
        held: by request id, the bytes of its records; 0 while it waits.
        waiting: by request id, its names; the oldest first.
        turns: the reserved bytes of each request that has left the queue, and until when they are
            reserved. It gets a new id, so it goes by its *origin*: its sender, and the sender's id.
        merges: how many writes of peers, too large to merge in one step, are between two steps.
        is_busy: the bound is reached, or some request is deferred.
    """

    def __init__(self, in_flight_bytes_max: int) -> None:
        self.bytes_max = max(BOUND_BYTES_MIN, in_flight_bytes_max // IN_FLIGHT_PARTS)
        self.held: dict[int, int] = {}
        self.waiting: dict[int, Sequence[bytes]] = {}
        self.turns: dict[Hashable, tuple[int, float]] = {}
        self.merges = self._bytes = 0
        self.is_busy = False
        self._names: Counter[bytes] = Counter()  # how many waiting requests have each name

    def hold(self, id: int, size_bytes: int) -> None:
        """Charge a request for the records that it has read."""
        self.held[id] = size_bytes
        self._add(size_bytes)

    def wait(self, id: int, names: Sequence[bytes]) -> None:
        """Put a request at the end of the queue."""
        self.waiting[id] = names
        self._names.update(names)
        self.hold(id, 0)

    def is_awaited(self, names: Sequence[bytes]) -> bool:
        """Whether a request for one of these names waits."""
        return not self._names.keys().isdisjoint(names)

    def reserve(self, origin: Hashable, size_bytes: int, now: float) -> bool:
        """Give the first request its turn, if there is room."""
        self.release(origin, now)
        if self._bytes >= self.bytes_max:
            return False
        self.turns[origin] = size_bytes, now + TURN_SECONDS
        self._add(size_bytes)
        return True

    def release(self, origin: Hashable, now: float) -> None:
        """End the reservation of this request, if any, and those that have expired."""
        ended = [it for it, (_, until) in self.turns.items() if it == origin or until <= now]
        self._add(-sum([self.turns.pop(it)[0] for it in ended]))

    def leave(self, id: int) -> int | None:
        """Remove a request in ``held``. Returns the id of the first one that waits."""
        for name in self.waiting.pop(id, ()):
            if left := self._names.pop(name) - 1:
                self._names[name] = left
        self._add(-self.held.pop(id))
        return next(iter(self.waiting), None)

    def add_merges(self, count: int) -> None:
        """A merge pauses (1), or goes on (-1)."""
        self.merges += count
        self._add(0)

    def _add(self, size_bytes: int) -> None:
        self._bytes += size_bytes
        is_full = self._bytes >= self.bytes_max
        self.is_busy = bool(is_full or self.waiting or self.turns or self.merges)
