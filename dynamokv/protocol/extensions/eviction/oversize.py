"""Refuses an entry for which no eviction could make room, before anything is evicted for it.

Otherwise a 200 MiB entry, written to a cache of 100 MiB, would evict all other entries, and still
fail in the end.

A store has a size limit, its *room*. Near that limit, eviction removes expired values, and *marked*
values, which the application has written as cache entries. All other data *stays*. A large entry is
written as several keys, its *parts*. The name of each part tells the size of the whole entry.

Before a large write waits for eviction, its coordinator asks ``refused_bytes``. Eviction begins
when the share ``START`` of the room is used, and ends at the share ``TARGET``.

Rules:
    - A part is judged by the total size of those parts of its entry that this member owns.
      Otherwise each part alone would fit, and the cache would be emptied before the last part
      fails.
    - A marked entry has to fit beside the data that stays, below the share at which eviction ends.
      Otherwise eviction would remove all other entries, and then the new entry itself.
    - An unmarked entry is refused only if it cannot be stored anyway, and the attempt would evict
      other values.
    - The size of the data that stays is estimated by a short scan, the *survey*. The estimate is
      meant to be too low rather than too high, so that an entry that fits is not refused.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from math import inf
from typing import Any, Final

from dynamokv.ports import Bounded, Clock, Reader
from dynamokv.protocol.base.read_budget import ReadBudget
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.extensions.eviction.candidates import candidate_of
from dynamokv.protocol.extensions.eviction.evictor import START, TARGET
from dynamokv.protocol.extensions.eviction.sampling import RowScanner
from dynamokv.records import evictable
from dynamokv.records import record as records
from dynamokv.records.keys import ROW_PREFIX_BYTES, is_atomic_row
from dynamokv.records.part_names import PART_BYTES, parts_beside
from dynamokv.records.registers import latest
from dynamokv.wire.messages import PutRequest
from dynamokv.wire.messages.atomic import calls_of

LARGE_SHARE: Final = 1 / 16
"""Only entries that take at least this share of the room are checked. A smaller entry evicts
little, even if it fails in the end."""

LARGE_BYTES_MIN: Final = 16_384
"""A value below this size is never checked, however small the room is."""

SURVEY_ROWS: Final = 4096
SURVEY_BYTES: Final = 32 * PART_BYTES
SURVEY_SECONDS: Final = 1.0
"""The most that one survey reads, and how long its result is used."""

READ_SECONDS_MAX: Final = 0.1
"""The time limit of a survey. A write waits for the survey, which therefore runs without pauses,
and ends early on a slow disk."""

PACKED_BYTES: Final = 65_536
"""The survey compresses this many bytes of the data that stays, to learn how much a store may
shrink that data."""


class Oversize:
    """Finds the entries that cannot fit into one member's store."""

    def __init__(
        self, ring: RingMap, reader: Reader, budget: ReadBudget, clock: Clock, store: Bounded
    ) -> None:
        self._budget = budget
        self._ring = ring
        self._reader = reader
        self._clock = clock
        self._store = store
        self._surveyed_at = -inf
        self._staying_bytes = self._removable_bytes = 0.0
        self._staying: set[bytes] = set()  # the names of the staying values that the survey saw

    def refused_bytes(self, request: Any) -> int:
        """The size of an entry of this request that cannot fit; 0 if there is none."""
        store = self._store
        for name, value_bytes, is_marked in _values_in(request):
            # If this is a part, ``parts_beside`` has the sizes of all parts of its entry, by name.
            parts = parts_beside(name) or {name: value_bytes}
            owned = {it: size for it, size in parts.items() if self._ring.owns(it)}
            share = sum(owned.values()) / store.limit_bytes
            # Only a large entry that would start an eviction is worth a survey.
            is_crowding = share >= LARGE_SHARE and store.used_share + share >= START
            if is_crowding and not self._fits(owned, is_marked=is_marked):
                return sum(parts.values())
        return 0

    def _fits(self, parts: dict[bytes, int], *, is_marked: bool) -> bool:
        """Whether to admit an entry with these parts, given as sizes by name."""
        now = self._clock.monotonic()
        room = self._store.limit_bytes
        if now >= self._surveyed_at + SURVEY_SECONDS:
            self._surveyed_at = now
            self._survey()
        staying = min(self._staying_bytes, self._store.used_share * room)
        # Parts that the survey has seen among the data that stays are counted in ``staying``.
        needed = sum(size for name, size in parts.items() if name not in self._staying)
        if is_marked:
            return staying + needed <= room * TARGET
        # A member that is not full takes one more value, however large, so the largest part need
        # not fit. If nothing is removable, admitting the entry evicts nothing, and does no harm.
        can_be_stored = needed <= room and staying + needed - max(parts.values()) < room
        return can_be_stored or not self._removable_bytes

    def _survey(self) -> None:
        """Estimate the bytes that stay. ``scanner.turns`` is 1 once it has seen all rows."""
        scanner = RowScanner(self._ring, self._reader, self._budget)
        wall_ms = self._clock.wall_ms()
        rows = 0
        read = staying = removable = 0  # in bytes
        self._staying = set()
        sample = bytearray()  # of the data that stays, to learn how well it compresses
        is_late = False
        ends_at = self._surveyed_at + READ_SECONDS_MAX
        position = None
        while not scanner.turns and rows < SURVEY_ROWS and read < SURVEY_BYTES:
            # The scanner does not advance past a row that has to be fetched from the disk, and such
            # a row cannot arrive during the survey.
            is_late = scanner.position == position or self._clock.monotonic() > ends_at
            if is_late:
                break
            position = scanner.position
            for key, record in scanner.page():
                size = len(key) + len(record)
                rows += 1
                read += size
                value = candidate_of(key, record)
                if value is not None and (value.is_marked or value.has_expired(wall_ms)):
                    removable += size
                elif _has_value(key, record, wall_ms):
                    staying += size
                    sample += record[: PACKED_BYTES - len(sample)]
                    self._staying.add(key[ROW_PREFIX_BYTES:])
        used = self._store.used_share * self._store.limit_bytes
        # The lengths of the rows overstate their size if the store compresses them. So estimate the
        # staying bytes as the store's used bytes, less the other rows. Keep that estimate between
        # two limits: at least the compressed size of the staying rows, and at most their full
        # length, because ``used`` may include garbage.
        compressed = staying * len(zlib.compress(sample)) / max(1, len(sample))
        other_rows = read - staying
        seen_staying = min(staying, max(compressed, used - other_rows))
        # A survey that has reached its size limit is extrapolated to the whole store. A survey that
        # has run out of time is too small a sample, so only the rows that it has seen count.
        self._staying_bytes = seen_staying if scanner.turns or is_late else used * staying / read
        self._removable_bytes = removable


def _has_value(key: bytes, record: bytes, wall_ms: int) -> bool:
    if is_atomic_row(key):
        register = latest(record)
        return register is not None and bool(register.content)
    return records.latest_value(record, wall_ms) is not None


def _values_in(request: Any) -> Iterator[tuple[bytes, int, bool]]:
    """The name and the size of each value that a request writes, and whether it is marked."""
    is_put = type(request) is PutRequest
    values = request.values if is_put else [call.content for call in calls_of(request)]
    # A marked value begins with a header. For an atomic key, its first byte is the mark.
    marks = evictable.HEADER if is_put else evictable.KINDS
    for name, value in zip(request.names, values, strict=False):
        if len(value) >= LARGE_BYTES_MIN:
            yield name, len(value), value.startswith(marks)
