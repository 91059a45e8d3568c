"""The writes of a removed member stay with it, and no removal takes the last copy of a quorum."""

import math

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.phase import Phase
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import MemberState
from dynamokv.ring.service import GroupService
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order, record_of
from tests.protocol.membership.leaving.test_hint_reports import KEYS, written_alone
from tests.protocol.membership.leaving.test_removals import (
    ENOUGH,
    cut_off,
    is_gone,
    is_member,
    removals,
    ring_of,
    why,
)
from tests.protocol.single_node import ELSE, NOW, SingleNode, only, record
from tests.ring.records import ring_record
from tests.testing.simulation.clusters import put, put_of, values

VALUE = record((ELSE, NOW - 9, b"value"))


def stored(process):
    """The keys of its rows and hints."""
    reader = process.state.reader
    ranges = (b"", row_keys.END_OF_DATA), (row_keys.HINTS, row_keys.END_OF_HINTS)
    return {key for bounds in ranges for key, _ in reader.scan(*bounds)}


def remove(ring, away):
    caller = ring.members[0]
    assert ring.result(caller, ring.call(caller, Management.REMOVE, away.address)) == {}


# --- its writes -----------------------------------------------------------------------------------


@pytest.mark.parametrize("fast_path", [True, False])
def test_its_records_are_refused(fast_path):
    """Its owners are the same until its partitions have moved, so their version does not tell."""
    ring = ring_record(4, partitions=8)
    removed = ring.members[3].node_id
    lone = SingleNode(topology=ring.marked(removed, MemberState.LOST), up=(), fast_path=fast_path)
    key, version = lone.state.ring.locate(lone.name(mine=True))[0], lone.state.ring.version
    for write in (
        m.Replicate(1, version, 0, [key], [VALUE]),
        m.Hint(1, version, 0, lone.peers[0], [key], [VALUE]),
    ):
        effects = lone.receive(removed, write)
        assert only(m.Refused, effects).reason == m.RefusedReason.NOT_READY
        assert only(m.KnownEpoch, effects).epoch == lone.state.ring.epoch
        assert not any(type(it) is e.Write for it in effects)


@pytest.mark.slow
def test_it_keeps_its_rows_and_hints_when_the_cut_heals():
    """It delivered some hints, and deleted those that the owners refused as too old."""
    ring, holder = written_alone(tombstone_grace=1.0)
    before = stored(holder)
    remove(ring, holder)
    ring.cluster.run(5.0)
    ring.cluster.network.heal()
    ring.cluster.run(15.0)
    assert core_of(holder).life.phase is Phase.OUT
    assert stored(holder) == before
    assert not any(values(ring.cluster, ring.members[0], key) for key in KEYS)
    assert any("rescue" in text for text in holder.reports)


@pytest.mark.slow
def test_a_newcomer_that_has_stored_writes_does_not_take_them_into_its_next_place():
    """It joined again with its store, whose hints then brought deleted values back."""
    ring = ChangingRing(3, partitions=8)
    newcomer = ring.start("n4")
    core_of(newcomer).life.transfers.report = list
    ring.cluster.run_until(lambda: core_of(newcomer).life.could_serve)
    ring.cluster.run(1.0)
    ring.cluster.network.partition([newcomer.address], [it.address for it in ring.members])
    ring.cluster.run(3.0)
    put(ring.cluster, newcomer, "alone", "kept", level=Consistency.ANY)
    remove(ring, newcomer)
    ring.cluster.network.heal()
    ring.cluster.run(10.0)
    life = core_of(newcomer).life
    assert (life.phase, life.rejoins, life.has_handed_over) == (Phase.OUT, True, False)
    assert not values(ring.cluster, ring.members[0], "alone")


# --- copies that count ----------------------------------------------------------------------------


def beside_a_visitor(count):
    """An owner of all keys, and a member in memory, cut off together."""
    ring = ChangingRing(count, partitions=1)
    (visitor,) = ring.join("n9", durable=False)
    ring.until(ring.settled)
    ring.cluster.run(1.0)
    owner = next(it for it in ring.members if it.state.ring.owns_data)
    cut_off(ring, owner, visitor)
    ring.cluster.run(3.0)
    return ring, owner, visitor


@pytest.mark.slow
@pytest.mark.parametrize("level", [Consistency.QUORUM, Consistency.SLOPPY_QUORUM])
def test_a_member_in_memory_confirms_no_write_of_durable_owners(level):
    """``remove_after`` then dropped the one disk that had such writes."""
    ring, owner, visitor = beside_a_visitor(4)
    for caller in (owner, visitor):
        assert type(ring.cluster.ask(caller, put_of("key", "lost", level))) is m.Failed
    put(ring.cluster, visitor, "key", "on the owner's disk", level=Consistency.ANY)
    ring.kill(owner)
    ring.cluster.run(3.0)
    refusal = ring.cluster.ask(visitor, put_of("key", "lost", Consistency.ANY))
    assert type(refusal) is m.Failed
    assert "data directory" in refusal.detail
    assert GroupService(record_of(visitor), visitor.state.peers.up).sloppy_levels() == []


@pytest.mark.slow
def test_it_refuses_a_hint_that_is_sent_all_the_same():
    _, owner, visitor = beside_a_visitor(3)
    key, version = visitor.state.ring.locate(b"\0key")[0], visitor.state.ring.version
    hint = m.Hint(1, version, 0, owner.state.node_id, [key], [VALUE])
    assert "directory" in only(m.Refused, visitor.core.receive(owner.state.node_id, hint)).detail


@pytest.mark.slow
def test_it_counts_beside_an_owner_in_memory():
    ring = ChangingRing(5, partitions=1, durable=False)
    ring.cluster.run(1.0)
    owner = next(it for it in ring.members if it.state.ring.owns_data)
    cut_off(ring, owner, next(it for it in ring.members if not it.state.ring.owns_data))
    ring.cluster.run(3.0)
    put(ring.cluster, owner, "key", "twice", level=Consistency.SLOPPY_QUORUM)


# --- remove_after ---------------------------------------------------------------------------------


def with_spare_members(count=7):
    """A ring, its leader, an owner and the members that own nothing."""
    ring, leader, *others = ring_of(count, partitions=1)
    voters = record_of(leader).voters
    others.sort(key=lambda it: it.state.node_id in voters)
    owner = next(it for it in others if it.state.ring.owns_data)
    return ring, leader, owner, [it for it in others if not it.state.ring.owns_data]


@pytest.mark.slow
def test_an_owner_stays_while_a_member_that_owns_nothing_is_away_with_it():
    """That member has counted towards their quorums, as a fallback."""
    ring, leader, owner, (fallback, *_) = with_spare_members()
    cut_off(ring, owner, fallback)
    ring.cluster.run(2 * ENOUGH)
    assert why(leader, owner).endswith(fallback.address)
    assert why(leader, fallback).endswith(owner.address)


@pytest.mark.slow
def test_members_that_own_nothing_are_removed_together():
    ring, _, _, (first, second, *_) = with_spare_members()
    ring.kill(first, second)
    ring.cluster.run_until(lambda: is_gone(ring, first) and is_gone(ring, second), 30, every=0.1)


@pytest.mark.slow
def test_it_stays_after_a_member_that_was_away_with_it_has_been_given_up():
    """Also when all members that have seen that have restarted since."""
    ring, leader, owner, (fallback, *_) = with_spare_members()
    cut_off(ring, owner, fallback)
    ring.cluster.run(3.0)
    remove(ring, fallback)
    for member in [*ring.members]:
        ring.kill(member)
        ring.members.append(ring.back(member))
        ring.cluster.run(3.0)
    ring.cluster.run(2 * ENOUGH)
    leader = ring.leader()
    assert is_member(leader, owner)
    assert "has been given up" in why(leader, owner)


@pytest.mark.slow
def test_members_that_were_a_quorum_of_five_owners_with_it_count_after_their_removal():
    ring, leader, *others = ring_of(8, n=5, partitions=1)
    owner = next(it for it in others[::-1] if it.state.ring.owns_data)
    fallbacks = [it for it in others if not it.state.ring.owns_data][-2:]
    cut_off(ring, owner, *fallbacks)
    ring.cluster.run(3.0)
    remove(ring, fallbacks[0])
    ring.cluster.run(3 * ENOUGH)
    assert "has been given up" in why(leader, owner)


@pytest.mark.slow
def test_a_member_that_has_left_in_order_holds_no_removal_back():
    ring = ChangingRing(6, partitions=4, remove_after=20.0)
    *ring.members, leaving, away = in_order(ring)
    ring.kill(away)
    ring.leave(leaving)
    ring.cluster.run_until(lambda: is_gone(ring, away), 60, every=0.1)


@pytest.mark.slow
def test_a_member_that_starts_with_an_old_record_takes_no_leave_for_a_loss():
    """It told the others that a member had been given up, so the dead one stayed for good."""
    ring = ChangingRing(7, partitions=4, remove_after=60.0)
    *ring.members, restarting, leaving, away = in_order(ring)
    ring.kill(restarting)
    ring.leave(leaving)
    ring.kill(away)
    ring.members.append(restarted := ring.back(restarting))
    ring.cluster.run(3.0)
    assert removals(restarted)._count_given_up(away.state.node_id) == 0
    ring.cluster.run_until(lambda: is_gone(ring, away), 120, every=0.1)


@pytest.mark.slow
def test_a_replacement_waits_for_a_removal_that_overtakes_it():
    """Both members were given up, and their partition had too few owners left to copy from."""
    ring = ChangingRing(7, partitions=1)
    leader, *others = in_order(ring)
    removed, replaced = [it for it in others if it.state.ring.owns_data][:2]
    ring.kill(removed, replaced)
    ring.cluster.run(3.0)
    changes = core_of(leader).life.changes
    changes._next_at = math.inf  # Both requests wait for the next record.
    ring.call(leader, Management.REMOVE, removed.address)
    successor = ring.start("n8", replace=replaced.address, seeds=(leader.address,))
    ring.cluster.run_until(lambda: len(changes.wanted) == 2)
    changes._next_at = 0.0
    ring.cluster.run(3.0)
    assert not is_member(leader, removed)
    assert is_member(leader, replaced)
    assert not successor.refused
