"""After each change of the ring, counting the hints held up requests for a tenth of a second."""

from __future__ import annotations

from dynamokv.limits import HINT_COUNT_ITEMS
from dynamokv.protocol.hinted_handoff.hint_store import STRAY_ITEMS, WINDOW_PARTITIONS
from dynamokv.wire.keys import name_of, row_key
from tests.protocol.hinted_handoff.test_hint_store import NEW, ONE, THREE, TWO, Shelf

PARTITIONS = 512


def shelf_with_hints() -> Shelf:
    """One in each partition, for each of two targets."""
    shelf = Shelf(target_bytes=10**6, all_bytes=10**6)
    for partition in range(PARTITIONS):
        for target in (ONE, TWO):
            shelf.owe(target, row_key(partition, name_of(b"", b"key")), NEW)
    return shelf


def test_many_hints_are_counted_in_narrow_scans() -> None:
    shelf, ranges = shelf_with_hints(), []
    hints, scan = shelf.restart(), shelf.store.scan

    def noted(start, end):
        ranges.append(len(list(scan(start, end))))
        return scan(start, end)

    shelf.store.scan = noted
    while not hints.counted:
        assert hints.count([(ONE, TWO)] * PARTITIONS) == []
    assert [stats.keys for stats in hints.by_target.values()] == [PARTITIONS] * 2
    assert sum(rows > WINDOW_PARTITIONS + 1 for rows in ranges) == 2, "one finds each target"


def test_a_step_finds_few_hints_to_reassign() -> None:
    hints, steps = shelf_with_hints().restart(), []
    while not hints.counted:
        steps.append(len(hints.count([(THREE,)] * PARTITIONS)))
    assert sum(steps) == 2 * PARTITIONS
    assert max(steps) <= HINT_COUNT_ITEMS / STRAY_ITEMS
