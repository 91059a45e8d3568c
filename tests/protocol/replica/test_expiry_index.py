"""The expiry index leads to every row that can be collected, in bounded memory, and outlives a
clean shutdown."""

from __future__ import annotations

import tracemalloc

import pytest

from dynamokv.merkle.tree import Tree
from dynamokv.protocol.replica import expiry_index
from dynamokv.protocol.replica.expiry_index import UNKNOWN_ROWS, ExpiryIndex
from dynamokv.protocol.replica.partition_tree import PartitionTree
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.wire.messages.blocks import BlockSummary
from tests.protocol.fakes import Store
from tests.protocol.repair.tombstone_gc.collecting_members import NOW, X
from tests.protocol.repair.tombstone_gc.test_sweeper import NEXT_YEAR, PARTITION, key_of
from tests.protocol.replica.test_saved_trees import Run
from tests.protocol.replica.test_trees import RING
from tests.support.records import record, tombstone, value


def horizon_of(index: ExpiryIndex, key: bytes) -> int:
    """The horizon at which a sweep reads this row."""
    spans = [span.at for span in index.spans() if span.first <= key < span.end]
    return index.listed[key] if key in index.listed else min(spans)


def test_a_full_list_keeps_the_rows_that_die_first() -> None:
    index = ExpiryIndex(room=4000)
    rows = {key_of(number, b"%d" % (number % 30)): number * 37 % 300 for number in range(300)}
    for key, at in rows.items():
        index.add(key, at)
    assert {rows[key] for key in index.dead(19)} == set(range(20))
    assert all(horizon_of(index, key) <= at for key, at in rows.items())
    assert min(span.at for span in index.spans()) >= 20
    assert len(list(index.spans())) == expiry_index.SPANS_MAX + 1


@pytest.mark.parametrize("key_bytes", [20, 1000])
def test_the_list_takes_no_more_memory_than_its_room(key_bytes: int) -> None:
    # Coverage takes memory for each line at its first run.
    test_a_full_list_keeps_the_rows_that_die_first()
    index, sizes = ExpiryIndex(room=32_768), []
    tracemalloc.start()
    try:
        for number in range(1500):
            index.add(key_of(number).ljust(key_bytes), NOW - number)
            if number % 50 == 0:
                sizes.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
    assert index.room / 2 < max(sizes) < 1.3 * index.room


def test_the_partitions_of_a_member_share_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynamokv.protocol.replica.trees.MEMBER_BYTES", 12_000)
    trees = MerkleTrees(Store())
    trees.adopt(RING, [0])
    trees.begin_empty(0)
    assert trees.expiry_index(0).room == 12_000
    trees.adopt(RING, [0, 1, 2])
    trees.begin_empty(1)
    assert [trees.expiry_index(partition).room for partition in (0, 1)] == [4000, 4000]
    assert trees.expiry_index(2) is None


def test_the_snapshot_of_a_build_does_not_hide_a_later_delete() -> None:
    tree = PartitionTree(Tree(7))
    tree.change(key_of(1), NEXT_YEAR, record(tombstone(X, NOW)))
    tree.root()
    tree.take(key_of(1), NEXT_YEAR)
    assert tree.expiry_index().dead(NOW + 1) == [key_of(1)]


@pytest.mark.parametrize("passing", [0, 1])
def test_streamed_rows_are_scanned_only_if_some_can_be_collected(passing: int) -> None:
    tree = PartitionTree(Tree(7))
    tree.take_block(BlockSummary(Tree(7).encode(), 5, passing, NOW, False, b"\0"))
    assert tree.expiry_index().to_scan(0) == (UNKNOWN_ROWS if passing else None)


def test_a_restart_knows_where_the_dead_rows_are_without_a_scan() -> None:
    store = Store()
    ends = {key_of(number): NOW + number for number in range(200)}
    store.rows.update({key: record(tombstone(X, at - 1)) for key, at in ends.items()})
    run = Run(store.rows)
    run.save()
    run.stop()
    index = Run(run.store.rows).trees.expiry_index(PARTITION)
    assert index.dead(NOW + 49) == list(ends)[:50]
    assert index.to_scan(NOW + 49) is None
    assert all(horizon_of(index, key) <= at for key, at in ends.items())
    assert len(index.listed) < 100


def test_a_restart_goes_on_with_a_scan() -> None:
    index, again = ExpiryIndex(), ExpiryIndex()
    index.cover(UNKNOWN_ROWS)
    index.to_scan(0)
    index.scanned(key_of(7))
    again.load(index.encode())
    assert again.to_scan(0) == UNKNOWN_ROWS._replace(first=key_of(7))


def test_an_expiry_beyond_all_horizons_can_be_stored() -> None:
    run = Run({key_of(1): record(value(X, NOW, expires_ms=1 << 63))})
    run.save()
    run.stop()
    assert Run(run.store.rows).trees.expiry_index(PARTITION).listed == {key_of(1): (1 << 64) - 1}


@pytest.mark.parametrize("missing", [1, 12])
def test_a_truncated_index_is_refused(missing: int) -> None:
    index = ExpiryIndex()
    index.add(key_of(1), NOW)
    with pytest.raises(ValueError, match="inside an entry"):
        ExpiryIndex().load(index.encode()[:-missing])
