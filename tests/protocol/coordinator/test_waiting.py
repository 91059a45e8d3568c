"""A coordinator holds a bounded amount of stored records: requests wait, and batches are split."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.records.keys import BARRIER_BUCKET, atomic_name, name_of
from dynamokv.runtime.waiting.line import POLL_SECONDS
from dynamokv.testing import Ring
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from tests.protocol.lined_node import LinedNode
from tests.protocol.single_node import CLIENT, ELSE, NOW, failed, only, put_request, record, sent

VALUE = bytes(70_000)
NAMES = A, B, C = [name_of(b"", it) for it in (b"a", b"b", b"c")]
BARRIER = name_of(BARRIER_BUCKET, b"0")


@pytest.fixture(params=[True, False], ids=["fast", "general"])
def lone(request):
    lone = LinedNode(fast_path=request.param)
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
    writes = [it.message for it in second if type(it) is e.Send and it.peer == lone.peers[0]]
    assert [len(it.records[0]) > len(VALUE) for it in writes] == [True, False]
    finish(lone, [e.Send(lone.peers[0], writes[0]), e.Send(lone.peers[1], writes[0])])
    assert values(lone, B) == {b"last"}
    assert not lone.state.load.large_records.is_busy


def test_a_request_that_is_cancelled_or_waits_too_long_has_no_effect(lone):
    first = add_sibling(lone, A, budget_ms=5000)
    add_sibling(lone, B, ticket=2, budget_ms=100)
    add_sibling(lone, C, ticket=3)
    lone.step(e.Forget(3))
    assert failed(lone.after(0.1)) == m.FailedCode.OVERLOADED
    finish(lone, first)
    assert values(lone, B) == values(lone, C) == {VALUE}


def test_a_request_that_is_refused_at_its_turn_gives_its_room_back(lone):
    first = add_sibling(lone, A)
    add_sibling(lone, B, C, ticket=2)
    assert failed(finish(lone, first)) == m.FailedCode.NO_COPY
    assert not lone.state.load.large_records.is_busy


def test_a_client_is_told_in_time_that_its_request_has_had_no_effect(lone):
    add_sibling(lone, A, budget_ms=5000)
    request = put_request(id=7, names=[B], contexts=[NOTHING_SEEN], budget_ms=1000)
    lone.receive(CLIENT, request._replace(version=lone.state.ring.version))
    assert only(m.Failed, lone.after(0.86)).code == m.FailedCode.OVERLOADED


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
    assert not lone.receive(lone.peers[0], barrier)
    assert not lone.put(b"", names=[BARRIER], delete=True, ticket=3)
    large.add_merges(1)
    second = finish(lone, first)
    assert sent(m.Replicate, second)[lone.peers[0]].keys == [ring.locate(B)[0]]
    assert only(m.Refused, second)
    assert not sent(m.Replicate, finish(lone, second))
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
