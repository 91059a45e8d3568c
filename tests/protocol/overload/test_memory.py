"""A member whose memory is full refuses new data, and nothing else."""

import pytest

from dynamokv.protocol import effects as e
from dynamokv.protocol.membership import progress
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.protocol.replica import COPY_BUDGET_MS
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import Action, AtomicBatch, AtomicRequest
from dynamokv.wire.keys import LEASE_BUCKET, atomic_name
from tests.protocol.range_transfer.copying import NEW, Copying
from tests.protocol.single_node import (
    ELSE,
    NAME,
    NOW,
    SingleNode,
    failed,
    of,
    only,
    put_request,
    record,
    reply,
)

FULL = memory_full("a:1", 1 << 20)
KEY, LOCK = atomic_name(b"", b"key"), atomic_name(LEASE_BUCKET.encode(), b"key")


def full(*count, **settings):
    member = SingleNode(*count, **settings)
    member.state.memory_full = memory_full("a:1", 1 << 20)
    return member


def test_a_put_is_refused_before_anything_is_written_or_sent():
    member = full()
    effects = member.put()
    assert (len(effects), failed(effects)) == (1, m.FailedCode.OVERLOADED)
    assert "memory_bytes_max=1,048,576" in reply(effects).detail
    assert member.state.counters["overloaded_memory"] == 1
    assert member.state.writable


def test_a_delete_passes():
    request = put_request()._replace(delete=True, values=[b""])
    assert of(e.Write, full().step(e.Request(1, request)))


@pytest.mark.parametrize(
    ("held", "budget_ms", "is_stored"),
    [(0, 5000, False), (990, 5000, True), (0, 0, True), (0, COPY_BUDGET_MS, True)],
    ids=["new", "overwrite", "hint", "anti-entropy"],
)
def test_a_replica_refuses_only_new_writes_that_grow(held, budget_ms, is_stored):
    member = full()
    if held:
        member.hold(record((ELSE, NOW - 9, bytes(held))))
    key, written = member.state.locate(NAME)[0], record((ELSE, NOW - 5, bytes(1000)))
    effects = member.receive(member.peers[0], m.Replicate(7, 1, budget_ms, [key], [written]))
    assert bool(of(e.Write, effects)) is is_stored
    assert is_stored or only(m.Refused, effects).detail == FULL.text


@pytest.mark.parametrize(
    ("name", "content", "is_refused"), [(KEY, b"1", True), (KEY, b"", False), (LOCK, b"1", False)]
)
def test_of_atomic_calls_deletes_and_locks_pass(name, content, is_refused):
    member = full(1, n=1)
    request = AtomicRequest(0, 1, 5000, [name], Action.WRITE, content, 0, 0, False, b"", False)
    member.step(e.Request(1, request))
    assert member.state.counters["overloaded_memory"] == is_refused


def test_an_atomic_batch_is_taken_apart():
    member = full()
    effects = member.receive(member.peers[0], AtomicBatch(7, 1, 5000, [KEY], [b""], []))
    assert only(m.Failed, effects).code == m.FailedCode.REGROUP


def test_a_newcomer_says_that_its_partitions_wait_for_memory():
    newcomer = Copying()
    newcomer.state.memory_full = FULL
    assert progress.changes(newcomer.node.life)[NEW.hex()]["blocked_by"] == FULL.text
