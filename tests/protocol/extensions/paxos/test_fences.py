"""No request changes a key of a fenced bucket, unless it names a version that the fence allows."""

from dataclasses import replace

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos.decision import decide
from dynamokv.protocol.extensions.paxos.holding import Fenced
from dynamokv.protocol.membership.leaving.lost_owners import with_what_is_left
from dynamokv.records import evictable
from dynamokv.records.intents import Release, intent_in
from dynamokv.records.keys import ABANDONED_ROW
from dynamokv.records.registers import Register
from dynamokv.ring.record import ERA
from dynamokv.wire.messages import AtomicBatch, Cause, FailedCode
from dynamokv.wire.messages.atomic import ALONE, encode_call
from dynamokv.wire.messages.fences import FenceRequest, WantFence
from tests.protocol.extensions.clearing.cache_ring import ASK, CacheRing
from tests.protocol.extensions.paxos.requests import (
    commit,
    delete,
    hold,
    increment,
    read,
    release,
    touch,
    write,
)
from tests.protocol.single_client import MEMBERS, Asking
from tests.protocol.single_node import failed

OLD = Register(b"", 1, 0, 0, b"", b"\0old")


def naming(version, request=None, **fields):
    request = request or hold()
    intent = intent_in(request.content)._replace(catalog_version=version, **fields)
    return request._replace(content=intent.encode())


@pytest.mark.parametrize(
    ("request_", "fence"),
    [
        *[(it, 2) for it in (write(), delete(), delete(expected=1), increment(1), touch(), hold())],
        (naming(1), 2),
        (naming(1), 0),
        (naming(0, new=None, new_expires_ms=7), 2),
        (naming(0, hold()._replace(ttl_ms=5), new=None), 2),
    ],
)
def test_a_change_is_refused(request_, fence):
    with pytest.raises(Fenced):
        decide(OLD, request_, 2, 5000, fence)


@pytest.mark.parametrize(
    "request_",
    [read(), commit(), release(Release.UNDO), delete(expected=0), naming(0, new=None)],
)
def test_other_requests_pass(request_):
    assert decide(OLD, request_, 2, 5000, 2) == decide(OLD, request_, 2, 5000)


@pytest.mark.parametrize("version", [2, 3])
def test_the_version_is_not_stored_so_that_earlier_clients_read_the_intent(version):
    plain = hold()
    assert decide(OLD, naming(version, plain), 2, 5000, 2) == decide(OLD, plain, 2, 5000)


def test_an_evictable_value_is_still_evicted():
    cached = OLD._replace(content=evictable.KINDS[0] + b"v")
    assert decide(cached, delete(expected=1), 2, 5000, 2).outcome.applied


def fence(ring, version, *, lifts=False, bucket=b"", at=None):
    """The last reply."""
    for _ in range(50):
        reply = ring.ask(at or ring.owners[1], FenceRequest(0, 0, 5000, bucket, version, lifts))
        if getattr(reply, "is_done", True):
            return reply
        ring.cluster.run(0.02)
    raise AssertionError("the record does not change")


def fences(ring):
    ring.cluster.run(0.1)
    return ring.coordinator.state.ring.fences


@pytest.mark.slow
def test_a_fence_never_falls_and_is_lifted_only_by_who_knows_it(monkeypatch):
    ring = CacheRing()
    leader = ring.owners[0]
    before = leader.state.ring.epoch
    for version, lifts in ((3, False), (2, False), (2, True)):
        assert fence(ring, version, lifts=lifts, at=leader).is_done
        assert fences(ring) == {b"": 3}
    assert ring.ask(leader, ASK).code == FailedCode.UNSUPPORTED
    with monkeypatch.context() as patch:
        patch.setattr(limits, "INDEXED_BUCKETS_MAX", 1)
        assert fence(ring, 1, bucket=b"more").code == FailedCode.USAGE
        leader.core.fences._on_want(b"", WantFence(leader.state.ring.epoch, b"more", 1, False))
        assert fences(ring) == {b"": 3}
        fence(ring, 3, lifts=True)
    leader.core.fences._on_want(b"", WantFence(before, b"", 3, False))
    assert b"" not in fences(ring)


@pytest.mark.slow
def test_a_loss_begins_an_era_in_all_partitions():
    ring = CacheRing()
    fence(ring, 3)
    assert fences(ring)
    record = replace(ring.coordinator.state.ring.record, fences=((b"a", 3), (b"b", ERA)))
    assert with_what_is_left(record, []).fences == record.fences
    after = record.batched(lambda it: with_what_is_left(it, [0]))
    assert (dict(after.fences), {*after.versions}) == ({b"a": ERA, b"b": 2 * ERA}, {after.epoch})


@pytest.mark.slow
@pytest.mark.parametrize("which", range(3))
def test_a_member_that_has_abandoned_rows_begins_one_era(which):
    ring = CacheRing()
    fence(ring, 3)
    assert fences(ring)
    member = ring.owners[which]
    member.engine.apply([(ABANDONED_ROW, b"1")], sync=True)
    for _ in range(2):
        member = ring.cluster.start(ring.cluster.kill(member))
        ring.cluster.run(10)
        assert (member.state.ring.fences, member.engine.get(ABANDONED_ROW)) == ({b"": ERA}, None)


@pytest.mark.slow
def test_every_path_refuses_but_a_retry_gets_its_first_answer():
    ring = CacheRing()
    first = write(b"\0first", token=b"1" * 16)
    done = ring.ask(ring.coordinator, first)
    fence(ring, 1)
    assert fences(ring)
    assert ring.ask(ring.coordinator, first._replace(again=True)).version == done.version
    for member in (*ring.owners, *ring.owners):  # the second time, under a prepared ballot
        for again in (False, True):
            refused = ring.ask(member, write(b"\0second", again=again))
            assert (refused.code, refused.cause) == (FailedCode.USAGE, Cause.INDEXED)
    batch = AtomicBatch(0, 0, 5000, first.names * 2, [*map(encode_call, (write(), touch()))])
    assert ring.ask(ring.coordinator, batch).outcomes == [ALONE, ALONE]
    assert ring.value(ring.coordinator) == b"\0first"


@pytest.mark.slow
def test_a_refusal_rules_out_a_first_attempt_that_is_on_a_minority():
    ring = CacheRing()
    lone = ring.coordinator
    one, other = [it for it in ring.owners if it is not lone]
    ring.ask(lone, write(b"\0v", names=[read().names[0] + b"2"]))  # prepares the partition
    ring.cluster.run(0.5)
    ring.hold(lone, one), ring.hold(lone, other)
    lone.request(write(b"\0lost", budget_ms=100))
    ring.cluster.run(0.2)
    ring.cluster.kill(lone)
    ring.cluster.run(5)
    fence(ring, 1, at=one)
    ring.cluster.run(0.1)
    assert ring.ask(one, write(b"\0lost", again=True)).cause == Cause.INDEXED
    key = one.state.ring.locate(read().names[0])[0]
    assert one.engine.get(key) == other.engine.get(key) is not None


@pytest.mark.slow
def test_a_hold_leaves_room_above_the_last_hold_of_its_key():
    """A feed gives those numbers to the writes that share the hold."""
    ring = CacheRing()
    fence(ring, 1)
    assert fences(ring)
    hybrid = ring.coordinator.state.hybrid
    hybrid.pass_by(hybrid.last + time_at(5000))  # from now on, it only counts
    versions = []
    for _ in range(2):
        versions.append(ring.ask(ring.coordinator, naming(1, new=None)).version)
        ring.ask(ring.coordinator, release(Release.APPLY))
    assert versions[0] + limits.TRANSACTIONS_AT_ONCE <= versions[1] <= hybrid.last


def test_a_client_that_reaches_no_member_gets_no_fence():
    client = Asking()
    for member in MEMBERS:
        client.step(e.PeerDown(member))
    effects = client.step(e.Request(1, FenceRequest(0, 0, 5000, b"", 1, False)))
    assert failed(effects + client.after(6)) == FailedCode.UNAVAILABLE
