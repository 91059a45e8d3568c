"""Counters in backups and exports.

A counter is stored as several *shares*, each with the increments of one writer, and the ring
*folds* old shares: it replaces them with one share that holds their sum. Copying the shares could
count an increment twice, so only their sum is copied.

Rules:
    - A restore assigns the saved count, and never adds it. So it can be repeated. The saved shares
      mean nothing in another ring, and the same ring may have folded them since.
    - The ring may already have the counter, with another count. The two counts cannot be added,
      because nothing tells which increments are included in both. With ``overwrite``, the saved
      count replaces the ring's. Otherwise the ring's count stays, and a warning names both counts.
"""

from __future__ import annotations

import reprlib
from typing import Any, Final

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.bulk.changes import Effects, effect_of
from dynamokv.bulk.ring_rows import described, single_version
from dynamokv.records.counters import AMOUNT_BYTES, Count, CounterParts, FoldedShares
from dynamokv.types import Consistency
from dynamokv.util.logs import get_logger

COUNT_BITS: Final = 8 * AMOUNT_BYTES - 1
"""The most bits that a count may have, without its sign."""

NAMED_MAX: Final = 100
"""The most counters for which a differing count is logged. A restore may find millions."""

_log = get_logger("dynamokv.backup")


def count_in(name: bytes, record: bytes, wall_ms: int) -> Count | None:
    """The count to copy; None if the counter is deleted or has expired."""
    parts = CounterParts.of(record)
    if any(it.alive(wall_ms) for it in parts.foreign):  # siblings that are no part of a counter
        _log.warning(
            "%s holds a value that is no count, which is left out",
            described(name),
        )
    return parts.count(wall_ms)


def imported(count: Any, expires_ms: int) -> bytes:
    """Build the record of an imported counter. Raises ``ValueError`` if the count is not an
    integer, or is too large."""
    if type(count) is not int:
        raise ValueError(f"the value of a counter must be an integer, not {reprlib.repr(count)}")
    if count.bit_length() > COUNT_BITS:
        raise ValueError(f"the value of a counter may have at most {COUNT_BITS} bits")
    # One sibling that holds the whole count. Its times, 1 and 0, are placeholders.
    return single_version(1, FoldedShares(0, count).encode(), expires_ms)


class CounterWrites:
    """The counters of one restore or import. With ``overwrite``, the saved counts replace the
    counters that the ring already has."""

    def __init__(self, store: Internals, *, overwrite: bool) -> None:
        self._store = store
        self._overwrite = overwrite
        self._differing = 0

    def choose(self, saved: dict[bytes, Count | None], own: set[bytes]) -> Call[Effects]:
        """Decide which counters get their saved count, and return the effect on each. In ``saved``,
        None means that the counter is to be deleted. ``own`` names the counters that this import
        has written earlier, which it may replace even without ``overwrite``."""
        ring_records = yield from self._store.read_records(list(saved), Consistency.QUORUM)
        wall_ms = self._store.clock.wall_ms()
        effects = {}
        for name, count in saved.items():
            record = ring_records[name][0]  # without its seal, which was not requested
            held = CounterParts.of(record).count(wall_ms)
            if self._overwrite or name in own or not held:
                is_same = held == count
                effects[name] = effect_of(is_held=bool(held), is_saved=bool(count), is_same=is_same)
            elif count and held.value != count.value:
                self._note_difference(name, held.value, count.value)
        return effects

    def write(self, left: dict[bytes, Count | None]) -> Call[object]:
        """Assign these counts. Each counter is removed from ``left`` once it is written. Otherwise
        a retry would assign it again, and undo the increments that were made in between."""

        def write_one(name: bytes) -> Call[None]:
            # A lower consistency level could miss a share, which would then add to the count.
            yield from self._store.set_counter(name, left[name], Consistency.QUORUM)
            del left[name]

        return together([*map(write_one, left)])

    def finish(self) -> None:
        """Log how many counters with a differing count were not named in a warning of their own."""
        if (others := self._differing - NAMED_MAX) > 0:
            _log.warning("%d more counters have another count in the ring, which is kept", others)

    def _note_difference(self, name: bytes, held: int, saved: int) -> None:
        self._differing += 1
        if self._differing <= NAMED_MAX:
            _log.warning(
                "%s is %d in the ring, and was saved as %d: the ring's count is kept. Both may "
                "include the same increments, so add any missing ones with incr()",
                described(name),
                held,
                saved,
            )
