"""Rows of partitions that a member does not own any more, and what they must not bring back."""

from __future__ import annotations

from struct import pack

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Write
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.wire import messages as m
from tests.protocol.fakes import Store
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying, moving_ring
from tests.protocol.single_node import ACTOR, ELSE, NOW, of, record
from tests.ring.records import ring_record, with_all_voters
from tests.testing.simulation.clusters import put

KEYS = [row_keys.row_key(PARTITION, b"%d" % number) for number in range(5)]
OLD = record((ELSE, NOW - 9, b"deleted since"))


def with_leftovers() -> Store:
    store = Store()
    store.rows.update(dict.fromkeys(KEYS, OLD))
    return store


def left(copying: Copying) -> list[bytes]:
    return [key for key in KEYS if key in copying.store.rows]


def test_a_copy_begins_with_nothing_and_a_new_actor() -> None:
    """Under the old id, the next write would cover what this member has forgotten."""
    copying = Copying(store=with_leftovers())
    assert not copying.state.ring.holds(PARTITION)
    copying.settle()
    assert left(copying) == []
    assert copying.state.ring.holds(PARTITION)
    assert copying.state.dots.actor != ACTOR
    move = moving_ring().moves[PARTITION]
    assert move is not None
    row = copying.store.rows[row_keys.copy_row(PARTITION)]
    assert row == pack(">BQ", 1, move.began)


def test_a_copy_of_a_partition_that_was_never_here_keeps_the_actor() -> None:
    copying = Copying()
    copying.settle()
    assert copying.state.ring.holds(PARTITION)
    assert copying.state.dots.actor == ACTOR


def test_the_horizon_goes_before_the_rows() -> None:
    store = with_leftovers()
    copying = Copying(store=store)
    copying.state.horizons.adopted[PARTITION] = NOW
    copying.settle()
    assert PARTITION not in copying.state.horizons.adopted


def test_a_restart_continues_the_same_copy() -> None:
    copying = Copying()
    copying.settle()
    copied = KEYS[0]
    copying.store.rows[copied] = OLD
    store = Store()
    store.rows.update(copying.store.rows)
    again = Copying(store=store)
    assert again.state.ring.holds(PARTITION)
    again.settle()
    assert copied in again.store.rows


def test_a_restart_does_not_continue_the_copy_of_another_move() -> None:
    copying = Copying()
    copying.settle()
    store = Store()
    store.rows.update(copying.store.rows)
    store.rows[KEYS[0]] = OLD
    ring = moving_ring().aborted([PARTITION])
    ring = ring.begun({PARTITION: (*ring.owners[PARTITION][:2], NEW)})
    again = Copying(ring, store=store)
    assert not again.state.ring.holds(PARTITION)
    again.settle()
    assert left(again) == []
    assert again.state.dots.actor != ACTOR


def after_the_move() -> RingRecord:
    return moving_ring(joint=True).settled([PARTITION])


def test_a_former_owner_deletes_its_rows() -> None:
    former = moving_ring().owners[PARTITION][2]
    copying = Copying(moving_ring(joint=True), node_id=former, store=with_leftovers())
    copying.settle()
    assert left(copying) == KEYS
    copying.learn(after_the_move())
    copying.settle()
    assert left(copying) == []
    assert copying.store.rows[row_keys.copy_row(PARTITION)] == pack(">BQ", 1, 0)
    assert copying.state.dots.actor == ACTOR, "it takes no partition"


def test_a_former_owner_keeps_its_rows_while_a_snapshot_pins_them() -> None:
    former = moving_ring().owners[PARTITION][2]
    copying = Copying(moving_ring(joint=True), node_id=former, store=with_leftovers())
    copying.state.custody.pinned = {PARTITION}
    copying.learn(after_the_move())
    copying.settle()
    assert left(copying) == KEYS
    assert not copying.state.custody.owed(), "or a leave would wait for the snapshot"
    copying.state.custody.pinned = set()
    copying.settle(1.5)
    assert left(copying) == []


def test_no_copy_waits_for_a_snapshot() -> None:
    copying = Copying(store=with_leftovers())
    copying.state.custody.pinned = {PARTITION}
    copying.settle()
    assert left(copying) == []
    assert copying.state.ring.holds(PARTITION)


def test_a_member_without_a_topology_keeps_nothing_for_a_snapshot() -> None:
    state = Copying().state
    state.custody.pinned = {PARTITION}
    state.leave_ring()
    assert not state.custody.owes(PARTITION)


def test_nothing_is_deleted_before_the_topology_is_on_the_disk() -> None:
    """The disk refused the topology and took the deletion. After a crash, the member was an owner
    again, without its rows."""
    former = moving_ring().owners[PARTITION][2]
    copying = Copying(moving_ring(joint=True), node_id=former, store=with_leftovers())
    copying.settle()
    now = copying.state.clock.monotonic()
    copying.after(
        copying.state.deadlines.next_upkeep(now) - now
    )  # the next one stores the topology again
    copying.learn(after_the_move())
    copying.durable(failing="DiskFull")
    for _ in range(20):
        copying.after(0.02)
        copying.durable()
    assert left(copying) == KEYS
    copying.settle(1.5)
    assert left(copying) == []


@pytest.mark.parametrize("drops", [True, False])
def test_a_refused_deletion_is_repeated_before_the_copy_begins(*, drops: bool) -> None:
    """The rows counted as deleted while the disk had not answered yet."""
    copying = Copying(store=with_leftovers())
    copying.store.disk.drops = drops
    copying.after(0.02)
    if not drops:
        copying.durable()
        copying.after(0.02)
    copying.store.begin()
    for _ in range(5):
        copying.after(0.02)
        assert not copying.state.ring.holds(PARTITION)
    copying.store.disk.failing = "DiskFull"
    for after in copying.store.finish():
        copying.step(after)
    copying.store.disk.failing = ""
    assert left(copying) == KEYS
    copying.settle()
    assert copying.state.ring.holds(PARTITION)
    assert left(copying) == []


def test_a_copy_waits_for_a_leftover_that_is_still_on_its_way_to_the_disk() -> None:
    """With the row under way and its deletion queued, the partition looked empty. The new tree then
    counted the deletion and not the row, and a refused deletion would have left the row."""
    copying = Copying()
    copying.store.write(Write([(KEYS[0], OLD)]))
    copying.store.begin()
    for _ in range(5):
        copying.after(0.02)
        assert not copying.state.ring.holds(PARTITION)
    copying.store.finish()
    copying.settle()
    assert left(copying) == []
    assert copying.state.trees.tree(PARTITION).rows == 0


def test_rows_that_cannot_be_read_are_tried_again() -> None:
    copying = Copying(store=with_leftovers())
    copying.store.disk.damaged = {KEYS[1]}
    copying.settle()
    assert not copying.state.ring.holds(PARTITION)
    copying.store.disk.damaged = set()
    copying.settle()
    assert copying.state.ring.holds(PARTITION)


@pytest.mark.parametrize("row", [b"\2" + bytes(8), b"short", b""])
def test_notes_of_another_format_are_ignored(row: bytes) -> None:
    store = Store()
    store.rows[row_keys.copy_row(PARTITION)] = row
    assert Copying(store=store).state.ring.copying == {}


def test_a_partition_that_was_here_before_a_restart_needs_a_new_actor() -> None:
    """Its rows are deleted, and so is what this member knew of its own writes."""
    store = Store()
    store.rows[row_keys.copy_row(PARTITION)] = pack(">BQ", 1, 0)
    copying = Copying(store=store)
    copying.settle()
    assert copying.state.dots.actor != ACTOR


def test_some_notes_that_cannot_be_read_make_all_copies_begin_anew() -> None:
    store = Store()
    store.rows[row_keys.copy_row(0)] = pack(">BQ", 1, 2)
    store.rows[row_keys.copy_row(PARTITION)] = pack(">BQ", 1, 2)
    store.disk.damaged = {row_keys.copy_row(PARTITION)}
    assert Copying(store=store).state.ring.copying == {}


def test_copies_whose_notes_cannot_be_read_begin_anew() -> None:
    first = Copying()
    first.settle()
    store = Store()
    store.rows.update({**first.store.rows, KEYS[0]: OLD})
    store.disk.damaged = {row_keys.copy_row(PARTITION)}
    again = Copying(store=store)
    assert again.state.ring.copying == {}
    again.settle()
    assert left(again) == []


def test_a_partition_goes_in_one_drop_without_a_write_for_each_row() -> None:
    store = Store()
    keys = [row_keys.row_key(PARTITION, b"%05d" % number) for number in range(2000)]
    neighbours = [row_keys.row_key(PARTITION + side, b"kept") for side in (-1, 1)]
    store.rows.update(dict.fromkeys(keys + neighbours, OLD))
    former = moving_ring().owners[PARTITION][2]
    effects = Copying(after_the_move(), node_id=former, store=store).settle()
    assert set(of(e.DropRange, effects)) == {row_keys.partition_range(PARTITION)}
    assert not {key for write in of(Write, effects) for key, _ in write.rows} & set(keys)
    assert [key for key in keys + neighbours if key in store.rows] == neighbours


def test_a_drop_waits_until_the_store_has_deleted_the_horizon() -> None:
    copying = Copying(store=with_leftovers())
    copying.state.horizons.adopted[PARTITION] = NOW
    for _ in range(5):
        assert not of(e.DropRange, copying.after(0.02))
        copying.durable(failing="DiskFull")
    assert of(e.DropRange, copying.settle())
    assert left(copying) == []


def test_without_a_drop_many_rows_are_deleted_in_steps() -> None:
    store = Store()
    store.disk.drops = False
    keys = [row_keys.row_key(PARTITION, b"%05d" % number) for number in range(2000)]
    store.rows.update(dict.fromkeys(keys, OLD))
    copying = Copying(store=store)
    copying.settle(0.06)
    assert 0 < len([key for key in keys if key in store.rows]) < 2000
    copying.settle(2.0)
    assert not any(key in store.rows for key in keys)


def test_a_member_without_moves_deletes_nothing() -> None:
    ring = with_all_voters(ring_record(3, partitions=8))
    copying = Copying(ring, node_id=ring.members[0].node_id, store=with_leftovers())
    copying.settle()
    assert left(copying) == KEYS


# --- The rows of a partition that a member does not own any more are deleted once.


@pytest.mark.slow
def test_a_step_deletes_each_row_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """One batch deleted the same rows again and again, up to its limit."""
    cluster, deleted = Cluster(memory=True), list[bytes]()
    first = cluster.ring(1, n=1)[0]
    monkeypatch.setattr(MemoryDisk, "drop", lambda *_: None)
    for number in range(20):
        put(cluster, first, f"k{number}", "value")

    def watch(process: object, _: object, effects: list[e.Effect]) -> None:
        if process is first:
            writes = [effect for effect in effects if type(effect) is e.Write]
            rows = [row for write in writes for row in write.rows]
            deleted.extend(key for key, row in rows if row is None)

    cluster.watchers.append(watch)
    cluster.member("n2", n=1, seeds=(first.address,), expect_members=2)
    cluster.run(30.0)
    assert deleted
    assert len(deleted) == len(set(deleted))


@pytest.mark.parametrize("in_one_record", [True, False])
def test_a_copy_outlives_its_move_only_if_the_next_one_begins_at_once(in_one_record):
    """In between, the owners could collect the tombstones of its values."""
    bench = Copying(ring := moving_ring())
    bench.settle()
    again = {PARTITION: ring.moves[PARTITION].next_owners}
    after = ring.batched(lambda r: r.aborted(again), lambda r: r.begun(again))
    if not in_one_record:
        after = ring.aborted(again).begun(again)
    bench.receive(bench.owners[0], m.Announce(encode(after)))
    assert bench.state.ring.holds(PARTITION) == in_one_record
