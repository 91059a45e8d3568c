"""What the receiver of a move does when its store has reached its reserve."""

from types import SimpleNamespace

import pytest

from dynamokv.protocol.repair.range_transfer.room_guard import STOP_SECONDS, RoomGuard
from dynamokv.storage.memory import BoundedMemoryEngine
from dynamokv.wire.messages.blocks import FetchBlock
from tests.protocol.repair.range_transfer.copying import PARTITION, Copying
from tests.protocol.repair.range_transfer.streaming import Streaming
from tests.ring.records import ids, settled_record

LIMIT = 10**6


def full_guard(monkeypatch):
    """The guard of a full store, and the rooms that it reports."""
    member, rooms = Copying(), []
    store = SimpleNamespace(limit_bytes=LIMIT, lasting_bytes=LIMIT, bound=SimpleNamespace(text=str))
    reports = SimpleNamespace(known={}, tell=lambda room, _: rooms.append(room) or [])
    monkeypatch.setattr(member.state.store, "room", store)
    return RoomGuard(member.state, member.copies, reports, lambda: None, lambda: False), rooms


def test_an_answer_without_records_needs_no_room(monkeypatch):
    guard, _ = full_guard(monkeypatch)
    assert guard.refuse_if_too_large(PARTITION, [b"record"])
    assert not guard.refuse_if_too_large(PARTITION, [b""])


def test_a_copy_that_stops_before_its_first_row_does_not_count_as_large(monkeypatch):
    guard, rooms = full_guard(monkeypatch)
    assert guard.upkeep(0.0) == []
    assert len(guard.upkeep(STOP_SECONDS)) == 1
    assert (rooms[-1].used, rooms[-1].stopped, rooms[-1].large) == (LIMIT, {PARTITION}, {})


def test_a_stream_fetches_nothing_until_there_is_room(monkeypatch):
    held_back, is_full = [], True

    def holds_back(_, partition, _coming_bytes=0):
        held_back.append(partition)
        return is_full

    monkeypatch.setattr(RoomGuard, "holds_back", holds_back)
    ring = Streaming()
    ring.join()
    ring.cluster.run_until(lambda: bool(held_back))
    ring.cluster.run(0.5)
    assert not ring.seen["new", FetchBlock]
    is_full = False
    assert ring.settle() == ring.counters["streamed_rows"]


def shrunk_and_growing(members, taker):
    """Two records: a partition shrinks to member 0; that settles, and a move to a second begins."""
    joint = settled_record(members, partitions=4).begun({0: ids(0)}).joint([0])
    return joint, joint.batched(lambda it: it.settled([0]), lambda it: it.begun({0: ids(0, taker)}))


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("members", "has_kept_rows"), [(2, True), (4, False)])
def test_only_a_member_that_has_kept_its_rows_becomes_the_second_owner_without_room(
    members, has_kept_rows, restarts
):
    """After a hurried leave, a new second owner passed for one that had stepped aside, and its
    copy filled it beyond its limit."""
    bounded = BoundedMemoryEngine(LIMIT, lambda _: False)
    (taker,) = ids(members - 1)
    joint, growing = shrunk_and_growing(members, members - 1)
    member = Copying(joint, node_id=taker, bounded=bounded)
    member.learn(growing)
    member.settle()
    if restarts:
        member = Copying(growing, node_id=taker, store=member.store, bounded=bounded)
    assert member.state.ring.holds(0)
    assert member.node.room_guard.refuse_if_too_large(0, [bytes(LIMIT)]) != has_kept_rows
