"""Extending an expiry: no new version, and the later time wins wherever equal versions meet."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.causality.vector_clock import Context, Dot, KeyState, Version
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.replica.horizons import KeptOut, has_ended
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.types import Actor, Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    failed,
    of,
    reply,
    sent,
)
from tests.ring.records import ids, owned_by, ring_record, with_all_voters
from tests.simulation.leased_ring import LeasedRing

SOON, LATER = START_MS + 1_000, START_MS + 60_000


def expiring(
    expires_ms: int, *, actor: Actor = ELSE, time: int = NOW - 9, knows: Context | None = None
) -> bytes:
    version = Version(Dot(actor, time), b"value", False, expires_ms)
    return records.encode(KeyState((version,), {**(knows or {}), actor: time}))


def touch(lone: SingleNode, ttl_ms: int = 60_000, **fields: Any) -> list[Effect]:
    given = {"id": 0, "version": 1, "budget_ms": 5000, "level": 0, **fields}
    return lone.step(e.Request(1, m.Touch(*given.values(), ttl_ms, NAME)))


def the_same(lone: SingleNode, effects: list[Effect]) -> list[Effect]:
    """The owner that is asked has the same record."""
    ((peer, fetch),) = sent(m.Fetch, effects).items()
    return lone.receive(peer, m.DigestMatch(fetch.id))


def expiry(record: bytes) -> list[int]:
    return [version.expires_ms for version in records.decode(record).versions]


# --- the request ----------------------------------------------------------------------------------


def test_a_later_expiry_is_written_to_a_quorum() -> None:
    lone = SingleNode()
    lone.hold(expiring(SOON))
    effects = the_same(lone, touch(lone))
    written = sent(m.Replicate, effects)
    assert set(written) == set(lone.peers)
    (peer, message), _ = written.items()
    assert message.records == [expiring(LATER)]
    assert of(e.Reply, lone.receive(peer, m.Replicated(message.id))) == []
    done = reply(lone.durable())
    assert done.records == [records.without_values(expiring(LATER))]
    assert (done.needed, set(done.replicas)) == (2, {lone.me, peer})
    assert lone.held().versions == records.decode(expiring(LATER)).versions


def test_a_lone_member_does_it_alone() -> None:
    lone = SingleNode(1, n=1)
    lone.hold(expiring(SOON))
    assert of(e.Reply, touch(lone)) == []
    assert expiry(reply(lone.durable()).records[0]) == [LATER]


def test_an_expiry_that_is_late_enough_is_written_too() -> None:
    """It came from a touch at ``ONE``, and was lost with that disk after a touch at ``QUORUM``."""
    lone = SingleNode()
    lone.hold(expiring(LATER))
    effects = the_same(lone, touch(lone, 1000))
    assert of(e.Reply, effects) == []
    assert [it.records for it in sent(m.Replicate, effects).values()] == [[expiring(LATER)]] * 2


def test_other_owners_do_for_the_own_disk_if_that_stalls() -> None:
    """The touch waited for that disk until its timeout."""
    lone = SingleNode()
    lone.hold(expiring(SOON))
    for peer, message in sent(m.Replicate, the_same(lone, touch(lone))).items():
        assert of(e.Reply, lone.receive(peer, m.Replicated(message.id))) == []
    assert set(reply(lone.node.pending.on_withdrawn(lone.me)).replicas) == set(lone.peers)


def test_what_never_expires_is_not_written() -> None:
    for held in (expiring(0), b""):
        lone = SingleNode()
        if held:
            lone.hold(held)
        effects = the_same(lone, touch(lone, 1000))
        assert reply(effects).records == [held and records.without_values(held)]
        assert sent(m.Replicate, effects) == {}


def test_what_has_expired_stays_so() -> None:
    lone = SingleNode()
    lone.hold(expiring(START_MS))
    effects = the_same(lone, touch(lone))
    assert expiry(reply(effects).records[0]) == [START_MS]
    assert sent(m.Replicate, effects) == {}


def test_without_its_quorum_the_outcome_is_unknown() -> None:
    lone = SingleNode()
    lone.hold(expiring(SOON))
    effects = the_same(lone, touch(lone))
    lone.durable()
    for peer, message in sent(m.Replicate, effects).items():
        effects = lone.receive(peer, m.Refused(message.id, m.RefusedReason.STORAGE, "full"))
    assert failed(effects) is FailedCode.INDETERMINATE


def test_a_link_that_breaks_is_noticed() -> None:
    lone = SingleNode()
    lone.hold(expiring(SOON))
    (peer,) = sent(m.Fetch, touch(lone))
    effects = lone.step(e.PeerDown(peer))
    assert expiry(only_written(the_same(lone, effects))) == [LATER]


def only_written(effects: list[Effect]) -> bytes:
    (message,) = {id(one): one for one in sent(m.Replicate, effects).values()}.values()
    (record,) = message.records
    return record


def test_at_its_deadline_it_fails() -> None:
    lone = SingleNode()
    lone.hold(expiring(SOON))
    touch(lone)
    assert failed(lone.after(5)) is FailedCode.READ_FAILED


def test_the_write_ends_at_the_deadline_of_the_request() -> None:
    """Its own was up to a millisecond later, so the last timer of the request came for ever."""
    lone = SingleNode()
    lone.hold(expiring(SOON))
    effects = touch(lone, budget_ms=10)
    lone.wait(0.0044)
    the_same(lone, effects)
    assert failed(lone.after(0.0056)) is FailedCode.INDETERMINATE


def test_siblings_that_an_owner_shows_are_not_replaced() -> None:
    lone = SingleNode()
    lone.hold(expiring(SOON))
    effects = the_same(lone, touch(lone))
    lone.durable()
    (peer, message), _ = sent(m.Replicate, effects).items()
    context = records.context_bytes(expiring(SOON, actor=OTHER, knows={ELSE: NOW - 9}))
    effects = lone.receive(peer, m.Siblings(message.id, [context]))
    assert expiry(reply(effects).records[0]) == [LATER]
    assert sent(m.Replicate, effects) == {}


def test_a_member_without_a_copy_passes_a_touch_on_to_an_owner() -> None:
    """It does not know who holds read leases."""
    lone = SingleNode(
        5, topology=owned_by(with_all_voters(ring_record(5, partitions=8)), *ids(1, 2, 3))
    )
    ((owner, passed),) = sent(m.Touch, touch(lone)).items()
    assert owner in ids(1, 2, 3)
    done = m.GetDone(passed.id, 1, 2, [*ids(1, 2)], [b""], [])
    assert reply(lone.receive(owner, done)).replicas == done.replicas


def test_a_client_is_answered_by_its_route() -> None:
    lone = SingleNode()
    lone.hold(expiring(0))
    effects = lone.receive(CLIENT, m.Touch(7, 1, 5000, 0, 60_000, NAME))
    (done,) = of(e.Send, the_same(lone, effects))
    assert (done.peer, type(done.message), done.message.id) == (CLIENT, m.GetDone, 7)


# --- where equal versions meet --------------------------------------------------------------------


def take(lone: SingleNode, incoming: bytes) -> Any:
    return lone.state.store.merge_valid(lone.row, incoming, lone.state.store.validate(incoming))


def test_the_later_expiry_wins() -> None:
    lone = SingleNode()
    lone.hold(expiring(SOON))
    assert take(lone, expiring(LATER)) == expiring(LATER)
    lone.hold(expiring(LATER))
    assert take(lone, expiring(SOON)) is None


def test_what_other_owners_may_have_collected_does_not_live_on() -> None:
    """It was dead when all owners agreed on the horizon. One of them has deleted it by now, and
    would have to refuse it for ever."""
    lone = SingleNode()
    lone.hold(expiring(SOON))
    partition = partition_of(lone.row)
    lone.state.horizons.fence(partition, time_at(SOON) - 1, b"driver")
    assert take(lone, expiring(LATER)) == expiring(LATER)
    lone.state.horizons.fence(partition, time_at(SOON), b"driver")
    assert take(lone, expiring(LATER)) is KeptOut.FENCED
    lone.state.horizons.adopt(partition, time_at(SOON))
    assert take(lone, expiring(LATER)) is KeptOut.OUTDATED
    lone.hold(expiring(LATER))
    assert take(lone, expiring(LATER + 1)) == expiring(LATER + 1)


def test_a_value_that_lasts_has_not_ended() -> None:
    lone = SingleNode()
    lasting = expiring(0)
    assert has_ended(lone.state.horizons, lone.row, lasting) is None


@pytest.mark.slow
def test_a_touch_is_answered_when_the_lease_of_a_dead_holder_ends() -> None:
    """The held answer went to nobody, and the touch ended as Indeterminate at its timeout."""
    ring = LeasedRing()
    writer, _, holder = ring.owners
    ring.write(holder, ttl_ms=60_000)
    ring.make_copy(holder)
    ring.cluster.kill(holder)
    touch = m.Touch(0, 0, 5_000, Consistency.QUORUM, 120_000, ring.name)
    assert type(ring.call(writer, touch)) is m.GetDone
    assert writer.state.counters["lease_waits"] == 1
