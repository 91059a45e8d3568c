"""A ring in memory goes on without members that have ended, and never splits over silent ones."""

from __future__ import annotations

import pytest

from dynamokv.limits import REMOVE_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.health.alerts import losses, why_undecidable
from dynamokv.protocol.membership.health.loss_log import GOES_ON_SECONDS
from dynamokv.protocol.membership.leaving.lost_owners import expendable
from dynamokv.records.keys import atomic_name
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.atomic import Action
from tests.protocol.membership.changing_ring import KEYS, ChangingRing, core_of, record_of
from tests.ring.records import ids, settled_record
from tests.testing.simulation.clusters import put_of

LONG = 2.5 * REMOVE_SECONDS


def ring_in_memory(count: int) -> ChangingRing:
    """Its leader is the first member."""
    seeds = tuple(f"n{number + 1}:1" for number in range(count))
    ring = ChangingRing(count, durable=False, seeds=seeds)
    leader = ring.leader()
    ring.members.sort(key=lambda member: member is not leader)
    return ring


def start_again(ring: ChangingRing, ended: Process, *, elsewhere: bool) -> Process:
    ended.machine.wipe()
    address = f"other-{ended.address}" if elsewhere else ended.address
    return ring.back(ended, address=address, expect_members=None)


def cut(ring: ChangingRing, away: list[Process], *others: str) -> None:
    near = [member.address for member in ring.members if member not in away]
    ring.cluster.network.partition([*(member.address for member in away), *others], near)


def serves(ring: ChangingRing, member: Process) -> bool:
    return type(ring.cluster.ask(member, put_of("key 1", "new", budget_ms=500))) is m.PutDone


def decides(ring: ChangingRing, member: Process) -> bool:
    name = atomic_name(b"", b"counter")
    request = m.AtomicRequest(0, 0, 500, [name], Action.READ, b"", 0, 0, False, bytes(16), True)
    return type(ring.cluster.ask(member, request)) is m.AtomicDone


def logged(member: Process, text: str) -> int:
    return sum(text in line for line in member.reports)


@pytest.mark.parametrize("elsewhere", [False, True])
@pytest.mark.parametrize("how", ["kill", "stop"])
@pytest.mark.parametrize(
    ("count", "ending"), [(3, slice(0, 2)), (3, slice(1, 3)), (5, slice(0, 3)), (5, slice(3, 5))]
)
@pytest.mark.slow
def test_the_ring_serves_again_when_members_that_ended_together_are_back(
    count: int, ending: slice, how: str, elsewhere: bool
) -> None:
    ring = ring_in_memory(count)
    ended = ring.members[ending]
    del ring.members[ending]
    for member in ended:
        getattr(ring.cluster, how)(member)
    ring.cluster.run(1.5)
    again = [start_again(ring, member, elsewhere=elsewhere) for member in ended]
    ring.cluster.run_until(lambda: all(member.ready for member in again), REMOVE_SECONDS)
    assert all(logged(member, "their data is gone") for member in ring.members)
    ring.members += again
    ring.cluster.run_until(ring.settled, every=0.1)
    assert len(record_of(again[0]).members) == count
    if count == 3:
        ring.check()
    ring.write(KEYS)
    assert decides(ring, again[0])


@pytest.mark.slow
def test_the_ring_serves_again_when_silent_hosts_return_with_new_processes() -> None:
    ring = ring_in_memory(3)
    last, *ended = ring.members
    cut(ring, ended)
    ring.kill(*ended)
    ring.cluster.run(LONG)
    assert not serves(ring, last)
    ring.cluster.network.heal()
    again = [start_again(ring, member, elsewhere=False) for member in ended]
    ring.cluster.run_until(lambda: all(member.ready for member in again), REMOVE_SECONDS)
    ring.check()


@pytest.mark.slow
def test_the_ring_serves_again_when_no_voter_is_left() -> None:
    ring = ring_in_memory(4)
    voters = record_of(ring.members[0]).voters
    ended = [member for member in ring.members if member.state.node_id in voters]
    ring.kill(*ended)
    ring.cluster.run(1.5)
    again = [start_again(ring, member, elsewhere=True) for member in ended]
    ring.cluster.run_until(lambda: all(member.ready for member in again), REMOVE_SECONDS)
    assert serves(ring, again[0])


@pytest.mark.slow
def test_a_member_that_is_cut_off_does_not_go_on_with_newcomers() -> None:
    ring = ring_in_memory(3)
    lonely = ring.members[0]
    cut(ring, [lonely], "n4:1", "n5:1")
    ring.cluster.run(2.0)
    newcomers = [ring.start(name) for name in ("n4", "n5")]
    ring.cluster.run(LONG)
    assert not any(newcomer.ready for newcomer in newcomers)
    assert "dynamokv recover" in core_of(newcomers[0]).why_not_ready()
    assert not serves(ring, lonely)


@pytest.mark.slow
def test_a_firewall_that_rejects_does_not_split_a_ring_of_three() -> None:
    ring = ring_in_memory(3)
    ring.rejects_cuts = True
    lonely = ring.members[0]
    cut(ring, [lonely])
    ring.cluster.run(2.0)
    ring.start("n4")
    ring.cluster.run(LONG)
    assert not serves(ring, lonely)


@pytest.mark.slow
def test_one_voter_that_ended_and_one_that_is_silent_are_waited_for() -> None:
    ring = ring_in_memory(3)
    last, ended, silent = ring.members
    cut(ring, [silent])
    ring.kill(ended)
    start_again(ring, ended, elsewhere=False)
    ring.cluster.run(LONG)
    assert record_of(last).recoveries == 0


@pytest.mark.slow
def test_only_the_voter_goes_on_in_a_cut_ring_of_two() -> None:
    ring = ring_in_memory(2)
    voter, other = ring.members
    cut(ring, [voter])
    ring.cluster.run(LONG)
    assert [decides(ring, voter), decides(ring, other)] == [True, False]
    assert logged(other, "may only be cut off") == 1
    assert "dynamokv recover" in why_undecidable(other.state)
    ring.cluster.network.heal()
    ring.cluster.run_until(lambda: bool(other.refused))
    assert "was replaced or removed" in other.refused[0], "so its process joins again"


@pytest.mark.slow
def test_a_recovery_without_the_silent_voter_is_logged() -> None:
    ring = ring_in_memory(2)
    voter, other = ring.members
    cut(ring, [voter])
    ring.cluster.run(1.0)
    assert ring.result(other, ring.call(other, Management.RECOVER, voter.address)) == {}
    assert logged(other, "without a majority of its voters") == 1
    assert not logged(other, "data is gone"), "each write of a ring of two is on both"
    assert record_of(other).recoveries == 1
    ring.cluster.run(1.0)
    assert decides(ring, other)


@pytest.mark.slow
def test_a_member_that_wakes_after_the_ring_moved_on_waits() -> None:
    ring = ring_in_memory(2)
    voter, sleeper = ring.members
    ring.cluster.pause(sleeper)
    ring.cluster.run(LONG)
    ring.members = [voter]
    ring.join("n3", seeds=(voter.address,))
    ring.leave(voter)
    ring.cluster.resume(sleeper)
    ring.cluster.run(LONG)
    assert record_of(sleeper).recoveries == 0


@pytest.mark.slow
def test_a_newer_topology_ends_an_automatic_recovery() -> None:
    ring = ring_in_memory(5)
    first, second, *ended = ring.members
    asked: list[m.RecoverRequest] = []

    def watch(_: Process, __: object, effects: list[e.Effect]) -> None:
        sent = [effect.message for effect in effects if type(effect) is e.Send]
        asked.extend(message for message in sent if type(message) is m.RecoverRequest)

    ring.cluster.watchers.append(watch)
    ring.kill(*ended)
    for member in ended:
        start_again(ring, member, elsewhere=False)
    ring.cluster.run_until(lambda: bool(asked))
    newer = record_of(first).with_voters([second.state.node_id])
    first.feed(e.Received(second.state.node_id, m.RecoverState(asked[0].id, encode(newer), b"")))
    assert record_of(first) == newer


@pytest.mark.slow
def test_a_member_that_leaves_in_good_order_is_not_logged_as_lost() -> None:
    ring = ring_in_memory(3)
    before = record_of(ring.members[0])
    ring.leave(*ring.members[1:])
    assert not logged(ring.members[0], "data is gone")
    assert not losses(before, record_of(ring.members[0]))


@pytest.mark.slow
def test_members_of_a_newer_topology_at_the_addresses_are_no_reason_to_recover() -> None:
    ring = ring_in_memory(3)
    lonely = ring.members[0]
    departures = core_of(lonely).life.changes.departures
    cut(ring, [lonely])
    ring.cluster.run(1.0)
    peer = ring.members[1].state.node_id
    departures.on_identified(peer, m.Identified(0, bytes(16), 0))
    assert (departures.ended(), departures.confirmed()) == ({peer}, set())
    departures.on_identified(peer, m.Identified(0, bytes(16), lonely.state.ring.epoch + 1))
    assert not departures.ended()


# --- Members in memory behind a network cut: they may hold the only copies of a write.


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("side", [slice(0, 2), slice(3, 5)])
def test_two_members_that_were_cut_off_take_no_data_with_them(side: slice) -> None:
    """Both were given up. A fifth of all keys had one owner left, and could not be used any more,
    though nothing had crashed."""
    ring = ChangingRing(5, durable=False)
    away = ring.members[side]
    ring.members = [member for member in ring.members if member not in away]
    sides = [[member.address for member in members] for members in (away, ring.members)]
    ring.cluster.network.partition(*sides)
    ring.cluster.run(REMOVE_SECONDS * 2)
    lost = [m for m in record_of(ring.members[0]).members if m.state is MemberState.LOST]
    assert len(lost) < 2
    ring.cluster.network.heal()
    ring.cluster.run_until(ring.settled)
    ring.check()


def test_the_first_members_are_given_up_before_the_others() -> None:
    """Partition p belongs to members p, p + 1 and p + 2, and needs two of them."""
    record = settled_record(8)
    assert expendable(record, ids(0, 1, 2, 3, 4)) == [*ids(0, 3)]
    assert expendable(record, ids(4, 3, 0)) == [*ids(4, 0)]
    assert expendable(record.marked(ids(7)[0], MemberState.LOST), ids(0, 3)) == [*ids(3)]


def test_the_last_owner_of_a_partition_is_kept() -> None:
    record = settled_record(3)
    for node_id in ids(1, 2):
        record = record.marked(node_id, MemberState.LOST)
    assert expendable(record, ids(0)) == []


@pytest.mark.slow
@pytest.mark.parametrize("goes_on", [False, True])
def test_only_a_ring_that_goes_on_warns_of_members_that_closed_together(goes_on: bool) -> None:
    """A program that closed its three members was warned of lost data."""
    ring = ring_in_memory(3)
    last, first, second = ring.members
    levels: list[str] = []

    def watch(member: Process, _: object, effects: list[e.Effect]) -> None:
        reports = [it for it in effects if type(it) is e.Report and member is last]
        levels.extend(it.level for it in reports if "data is gone" in it.text)

    ring.cluster.watchers.append(watch)
    ring.cluster.stop(first)
    ring.cluster.run_until(lambda: len(record_of(last).voters) == 1, every=0.001)
    ring.cluster.stop(second)
    ring.cluster.run_until(lambda: bool(levels))
    ring.cluster.run(2 * GOES_ON_SECONDS if goes_on else 2.0)
    ring.cluster.stop(last)
    assert levels == ["INFO"] + ["WARNING"] * goes_on
