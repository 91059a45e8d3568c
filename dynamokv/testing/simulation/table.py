"""The read table of a simulated process, as a dict.

The read table holds copies of the records that a process may read without asking other members,
under a read lease. It answers only while it is *open*, that is until the lease runs out.
"""

from __future__ import annotations

from math import inf

from dynamokv.ports import Clock
from dynamokv.wire.messages.uses import COUNT_MASK, counted


class DictTable:
    """A read table (``ports.CopyTable``) without a size limit. It checks the end of the lease by
    the clock of its simulated machine."""

    def __init__(self, clock: Clock) -> None:
        self.hits = 0
        self.copies: dict[bytes, bytes] = {}
        self._clock = clock
        self._until = (-inf, 0)  # the end of the lease, by the monotonic and by the wall clock
        # After ``note_uses``, a stamp for each name: its time of last use, and a count of uses.
        self._uses: dict[bytes, int] | None = None

    @property
    def is_open(self) -> bool:
        monotonic, wall_ms = self._until
        return self._clock.monotonic() < monotonic and self._clock.wall_ms() < wall_ms

    def get(self, name: bytes) -> bytes | None:
        copy = self.copies.get(name) if self.is_open else None
        if copy is not None:
            self.hits += 1
            if self._uses is not None:
                self._uses[name] = counted(self._uses.get(name, 0), self._clock.wall_ms())
        return copy

    def has(self, name: bytes) -> bool:
        return self.is_open and name in self.copies

    def put(self, name: bytes, copy: bytes) -> None:
        self.copies[name] = copy

    def drop(self, name: bytes) -> bool:
        return self.copies.pop(name, None) is not None

    def clear(self) -> None:
        self.copies.clear()

    def open_until(self, monotonic: float, wall_ms: int) -> None:
        self._until = monotonic, wall_ms

    def note_uses(self, slots: int) -> None:
        """From now on, let ``get`` note each use. ``slots`` is ignored, because a dict grows as
        needed."""
        self._uses = self._uses or {}

    def last_use(self, name: bytes) -> int:
        """Return the stamp of a name, which holds the time of its last use and a count of its uses.
        Then reset that count. Returns 0 if the name was never used."""
        uses = self._uses or {}
        if stamp := uses.get(name, 0):
            uses[name] = stamp & ~COUNT_MASK
        return stamp

    def close(self) -> None:
        self._until = (-inf, 0)
