"""What the receiver of a move does when its store has reached its reserve."""

from types import SimpleNamespace

from dynamokv.protocol.repair.range_transfer.room_guard import STOP_SECONDS, RoomGuard
from dynamokv.wire.messages.blocks import FetchBlock
from tests.protocol.repair.range_transfer.copying import PARTITION, Copying
from tests.protocol.repair.range_transfer.streaming import Streaming

LIMIT = 10**6


def full_guard(monkeypatch):
    """The guard of a full store that knows only its used share, and the rooms that it reports."""
    member, rooms = Copying(), []
    store = SimpleNamespace(limit_bytes=LIMIT, used_share=1.0, bound=SimpleNamespace(text=str))
    reports = SimpleNamespace(known={}, tell=lambda room, _: rooms.append(room) or [])
    monkeypatch.setattr(member.state.store, "bounded", store)
    return RoomGuard(member.state, member.copies, reports, lambda: None, lambda: False), rooms


def test_an_answer_without_records_needs_no_room(monkeypatch):
    guard, _ = full_guard(monkeypatch)
    assert guard.refuses(PARTITION, [b"record"])
    assert not guard.refuses(PARTITION, [b""])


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
