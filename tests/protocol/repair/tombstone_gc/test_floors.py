"""Floors: a new write shortens a long context as far as its horizon, and horizons follow."""

from __future__ import annotations

import pytest

from dynamokv.causality.vector_clock import FLOOR
from dynamokv.errors import StorageError
from dynamokv.protocol.coordinator.new_versions import with_floor
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.types import Actor, Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import TOKEN_BYTES, integer_in
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.membership.changing_ring import ChangingRing
from tests.protocol.repair.tombstone_gc.collecting_members import GRACE, Council
from tests.protocol.single_node import (
    ACTOR,
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    only,
    put_request,
    record,
)

HORIZON = NOW - 50
FORMER = {Actor(b"former %d" % it): NOW - 100 + it for it in range(records.SHORT_ENTRIES)}
LONG = record((ELSE, NOW - 90, b"old"), knows=FORMER)
FLOORED = record((ELSE, NOW - 5, b"new"), knows={FLOOR: HORIZON})


def with_horizon(held=LONG):
    lone = SingleNode()
    lone.hold(held)
    lone.state.horizons.promise(HORIZON)
    lone.state.horizons.adopt(partition_of(lone.row), HORIZON)
    lone.state.horizons.collect(partition_of(lone.row), HORIZON)
    return lone


def replicated(lone, incoming, purpose=m.CALL):
    message = m.Replicate(7, lone.state.ring.version, 1000, [lone.row], [incoming], purpose)
    return lone.receive(lone.peers[0], message) + lone.durable()


@pytest.mark.parametrize("has_context", [False, True])
def test_a_write_raises_the_floor_to_just_below_the_horizon(has_context):
    lone = with_horizon(record((ELSE, NOW - 90, b"old"), knows={**FORMER, OTHER: HORIZON}))
    lone.put(contexts=[lone.token(records.encode(lone.held()))] if has_context else None)
    [version], context = lone.held()
    assert context == {FLOOR: HORIZON - 1, OTHER: HORIZON, ACTOR: version.dot.time}


@pytest.mark.slow
def test_a_sibling_below_the_floor_stays_until_an_old_context_replaces_it():
    lone = with_horizon()
    lone.put(b"beside", contexts=[lone.token(b"")])
    lone.durable()
    assert {it.value for it in lone.held().versions} == {b"old", b"beside"}
    assert lone.held().context.keys() == {FLOOR, ELSE, ACTOR}
    lone.put(b"new", contexts=[lone.token(LONG)], ticket=2)
    assert {it.value for it in lone.held().versions} == {b"new", b"beside"}
    assert lone.held().context.keys() == {FLOOR, ACTOR}


def test_there_is_no_floor_that_would_save_nothing():
    recent = {actor: time + 60 for actor, time in FORMER.items()}
    lone = with_horizon(record((ELSE, NOW - 9, b"old"), knows=recent))
    lone.put()
    assert FLOOR not in lone.held().context


def test_there_is_no_floor_after_a_horizon_was_dropped():
    lone = with_horizon()
    lone.state.horizons.drop(partition_of(lone.row))
    lone.put()
    assert FLOOR not in lone.held().context


def test_a_record_that_lacks_a_write_of_this_member_gets_no_floor():
    """An atomic write builds on what it read before its claim."""
    lone = with_horizon(records.join_records(LONG, record((OTHER, NOW - 60, b"meanwhile"))))
    made = record((ACTOR, NOW, b"new"), knows=records.context_of(LONG))
    assert with_floor(lone.state, lone.row, made) is made
    lone.hold(LONG)
    assert FLOOR in records.context_of(with_floor(lone.state, lone.row, made))


@pytest.mark.slow
def test_a_record_over_an_unreadable_one_gets_no_floor(monkeypatch):
    def fail(_key):
        raise StorageError("damaged")

    lone = with_horizon()
    monkeypatch.setattr(lone.store, "newest", fail)
    assert with_floor(lone.state, lone.row, LONG) is LONG


@pytest.mark.parametrize("has_context", [False, True])
def test_a_slow_clock_writes_above_the_floor(has_context):
    ahead = record((ELSE, NOW + 9000, b"ahead"), knows={FLOOR: NOW + 8000})
    lone = SingleNode()
    lone.hold(ahead)
    lone.put(contexts=[lone.token(ahead)] if has_context else None)
    assert lone.held().versions[0].dot.time > NOW + 8000


def test_a_new_write_below_the_floor_is_refused_and_not_taken_for_replaced():
    lone, late = SingleNode(), record((OTHER, HORIZON, b"of a member without its watermark"))
    lone.hold(FLOORED)
    assert only(m.Refused, replicated(lone, late)).reason == m.RefusedReason.OUTDATED
    assert only(m.Replicated, replicated(lone, late, m.REPAIR))
    assert records.encode(lone.held()) == FLOORED


def test_a_sibling_below_the_floor_may_still_be_touched():
    old = record((OTHER, HORIZON, b"old"))
    lone = SingleNode()
    lone.hold(record((OTHER, HORIZON, b"old"), (ELSE, NOW - 5, b"new"), knows={FLOOR: HORIZON}))
    assert only(m.Siblings, replicated(lone, old))


def test_own_writes_below_the_floor_are_not_taken_for_lost():
    lone, stale = SingleNode(), record((ACTOR, HORIZON, b"replaced"))
    lone.hold(FLOORED)
    replicated(lone, stale, m.REPAIR)
    lone.put(contexts=[lone.token(stale)])
    assert lone.state.dots.actor == ACTOR


# --- horizons where nothing was deleted -----------------------------------------------------------


@pytest.mark.parametrize("former", [records.SHORT_ENTRIES - 1, records.SHORT_ENTRIES])
def test_a_long_context_brings_one_round(former):
    council, knows = Council(), dict([*FORMER.items()][:former])
    made, key = record((ELSE, NOW, b"v"), knows=knows), council.driver.state.ring.locate(NAME)[0]
    for seat in council.seats:
        seat.receive(council.others[0].id, m.Replicate(7, 1, 1000, [key], [made], m.CALL))
    council.go_on(5 * GRACE)
    assert council.count("rounds") == (former == records.SHORT_ENTRIES)
    for seat in council.seats:
        assert seat.state.store.validate(made)
        seat.state.store.merge(key, made)
        assert not seat.state.horizons.wanted


@pytest.mark.slow
def test_an_atomic_key_gets_a_floor_and_counts_on():
    ring, contexts = ChangingRing(3, tombstone_grace=0.2, partitions=1), []
    ring.cluster.run(2.0)
    for count in range(1, 2 * records.SHORT_ENTRIES):
        for member in ring.members:
            member.state.dots.take_new_actor(warns=False)
        request = increment(1)._replace(token=count.to_bytes(TOKEN_BYTES))
        assert integer_in(ring.cluster.ask(member, request).content) == count
        ring.cluster.run(0.5)
        key = member.state.ring.locate(request.names[0])[0]
        contexts.append(records.context_of(member.engine.get(key)))
    assert FLOOR in contexts[-1]
    assert max(map(len, contexts)) <= records.SHORT_ENTRIES + 1


def write(ring, member, value):
    request = put_request(names=[NAME], values=[value], level=Consistency.QUORUM)
    done = ring.cluster.ask(member, request._replace(version=0))
    assert type(done) is m.PutDone
    return done.contexts[0]


@pytest.mark.slow
def test_a_key_that_is_written_once_in_each_deploy_stays_short():
    """Each deploy replaces all owners at once, before their next round."""
    ring, sizes = ChangingRing(3, tombstone_grace=1.0, partitions=1), []
    ring.cluster.run(2.0)
    for deploy in range(records.SHORT_ENTRIES + 3):
        old, seeds = list(ring.members), tuple(it.address for it in ring.members)
        sizes.append(len(write(ring, old[0], b"release %d" % deploy)))
        ring.join(*[f"d{deploy}h{host}" for host in range(3)], seeds=seeds)
        ring.leave(*old)
        ring.cluster.run_until(ring.settled)
        ring.cluster.run(3.0)
    assert max(sizes) == sizes[records.SHORT_ENTRIES - 1] > sizes[-1]
