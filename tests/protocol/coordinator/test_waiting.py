"""A coordinator holds a bounded amount of stored records: requests wait, and batches are split."""

from unittest.mock import Mock

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.waiting import POLL_SECONDS
from dynamokv.protocol.overload.large_records import TURN_SECONDS
from dynamokv.testing import Ring
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored.context import NOTHING_SEEN
from dynamokv.wire.stored.keys import BARRIER_BUCKET, atomic_name, name_of
from tests.protocol.single_node import ELSE, NOW, SingleNode, failed, only, record, reply, sent

VALUE = bytes(70_000)
NAMES = A, B, C = [name_of(b"", it) for it in (b"a", b"b", b"c")]
BARRIER = name_of(BARRIER_BUCKET, b"0")


@pytest.fixture(params=[True, False], ids=["fast", "general"])
def lone(request):
    lone = SingleNode(fast_path=request.param)
    lone.state.peers.slow.clear()
    lone.state.load.large_records.bytes_max = len(VALUE)
    for name in NAMES:
        lone.hold(record((ELSE, NOW, VALUE)), name)
    return lone


def add_sibling(lone, *names, **fields):
    return lone.put(names=[*names], contexts=[NOTHING_SEEN] * len(names), **fields)


def finish(lone, effects):
    """Acknowledge a put. Returns what begins then."""
    lone.durable()
    for peer, message in sent(m.Replicate, effects).items():
        lone.receive(peer, m.Replicated(message.id))
    return lone.after(POLL_SECONDS)


def values(lone, name):
    return {it.value for it in lone.held(name).versions}


@pytest.mark.parametrize("level", [Consistency.QUORUM, Consistency.SLOPPY_QUORUM])
def test_a_batch_beyond_the_bound_is_refused_untouched(lone, level):
    assert failed(add_sibling(lone, *NAMES, level=level)) == m.FailedCode.NO_COPY
    assert [values(lone, it) for it in NAMES] == [{VALUE}] * 3


def test_large_records_wait_and_the_writes_of_a_key_keep_their_order(lone):
    first = add_sibling(lone, A)
    assert not add_sibling(lone, B, ticket=2)
    assert not lone.put(b"last", names=[B], ticket=3)
    assert sent(m.Replicate, lone.put(names=[C], ticket=4))
    assert not sent(m.Replicate, lone.after(POLL_SECONDS))
    second = finish(lone, first)
    assert values(lone, B) == {VALUE, b"value"}
    finish(lone, finish(lone, second))
    assert values(lone, B) == {b"last"}
    assert not lone.state.load.large_records.is_busy


def test_a_request_that_is_cancelled_or_waits_too_long_has_no_effect(lone):
    first = add_sibling(lone, A, budget_ms=5000)
    add_sibling(lone, B, ticket=2, budget_ms=100)
    add_sibling(lone, C, ticket=3)
    lone.step(e.Forget(3))
    assert failed(lone.after(0.09)) == m.FailedCode.OVERLOADED
    finish(lone, first)
    assert values(lone, B) == values(lone, C) == {VALUE}


def test_restarts_and_stray_answers_leave_a_request_in_its_place(lone):
    add_sibling(lone, A)
    add_sibling(lone, B, ticket=2)
    [id], peer = lone.state.load.large_records.waiting, lone.peers[0]
    assert not lone.receive(peer, m.Replicated(id))
    assert not lone.receive(peer, m.Refused(id, m.RefusedReason.NOT_READY, ""))
    lone.step(e.PeerDown(peer))
    second = finish(lone, lone._perform(lone.node.pending.restart_coordinated()))
    assert values(lone, B) == {VALUE, b"value"}
    finish(lone, second)
    assert not lone.state.load.large_records.held


def test_the_room_of_a_request_that_never_begins_is_freed(lone):
    lone.state.load.large_records.reserve("lost", len(VALUE), lone.state.clock.monotonic())
    assert not sent(m.Replicate, add_sibling(lone, A) + lone.after(POLL_SECONDS))
    assert sent(m.Replicate, lone.after(TURN_SECONDS))


def test_a_request_keeps_its_turn_if_its_read_is_interrupted(lone, monkeypatch):
    lone.state.load.large_records.reserve((e.LOCAL, 1), len(VALUE), lone.state.clock.monotonic())
    assert not add_sibling(lone, A, ticket=2)
    with monkeypatch.context() as patch:
        patch.setattr(lone.store, "newest", Mock(side_effect=InterruptedError))
        with pytest.raises(InterruptedError):
            add_sibling(lone, A)
    assert sent(m.Replicate, add_sibling(lone, A))
    assert not lone.state.load.large_records.turns


@pytest.mark.parametrize("value", [b"small", VALUE], ids=len)
def test_a_member_that_is_behind_lets_rounds_for_large_values_wait(lone, value, monkeypatch):
    lone.hold(record((ELSE, NOW, value)), name := atomic_name(b"a", b"k"))
    lone.state.load.queue_delay.late_since = 0.0
    monkeypatch.setattr(type(lone.state.load.queue_delay), "is_behind", lambda *_: True)
    monkeypatch.setattr("dynamokv.protocol.coordinator.pending.LIGHT_LOAD_REQUESTS", 0)
    call = atomic.READ, b"", atomic.ANY_VERSION, 0, False, atomic.NO_TOKEN, False
    read = m.AtomicRequest(7, lone.state.ring.version, 1000, [name], *call)
    effects = lone.receive(lone.peers[0], read) + lone.after(POLL_SECONDS)
    assert bool(sent(atomic.Prepare, effects)) == (value == VALUE) != bool(sent(m.Failed, effects))


def test_a_barrier_overtakes_no_deferred_write(lone):
    """A worker would take its lost put for not applied, and repeat it."""
    large, ring = lone.state.load.large_records, lone.state.ring
    barrier = m.Replicate(
        7, ring.version, 1000, [ring.locate(BARRIER)[0]], [record((ELSE, NOW, b""))]
    )
    first = add_sibling(lone, A)
    assert not sent(m.Refused, lone.receive(lone.peers[0], barrier))
    add_sibling(lone, B, ticket=2)
    assert only(m.Refused, lone.receive(lone.peers[0], barrier))
    assert not lone.put(b"", names=[BARRIER], delete=True, ticket=3)
    large.add_merges(1)
    assert not sent(m.Replicate, finish(lone, finish(lone, first)))
    large.add_merges(-1)
    assert sent(m.Replicate, lone.after(POLL_SECONDS))


@pytest.mark.slow
def test_rounds_of_paxos_wait_and_are_not_taken_for_duplicates():
    with Ring(3, partitions=8) as ring:
        items, held = dict.fromkeys("abcdefghijkl", VALUE), set()
        ring[0].atomic("a").batch_put(items).raise_for_errors()
        bounds = [it.core.state.load.large_records for it in ring.cluster.running.values()]
        for it in bounds:
            it.bytes_max = len(VALUE)
        ring.cluster.watchers.append(
            lambda *_: held.update(sum(it.held.values()) // len(VALUE) for it in bounds)
        )
        for kv in (ring[0], ring.client()):
            assert kv.atomic("a").batch_get(items) == items
        assert kv.atomic("a").batch_delete(items) == dict.fromkeys(items, True)
        assert held == {0, 1}


@pytest.mark.slow
def test_a_read_that_a_copy_answers_gives_its_room_back():
    with Ring(3, partitions=8, read_lease=1) as ring:
        bucket, process = ring[0].atomic("a"), ring.cluster.running["n1"]
        bucket.put("k", 1)
        for _ in range(60):
            bucket.get("k")
            ring.advance(0.05)
        state = process.core.state
        state.load.large_records.reserve((e.LOCAL, 99), 1, state.clock.monotonic())
        call = atomic.READ, b"", atomic.ANY_VERSION, 0, False, atomic.NO_TOKEN, False
        read = m.AtomicRequest(0, 0, 1000, [atomic_name(b"a", b"k")], *call)
        assert reply(process.core.request(99, read)).applied
        assert not state.load.large_records.is_busy
