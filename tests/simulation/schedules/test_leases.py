"""Schedules in which one rule of read leases alone prevents a wrong answer."""

from __future__ import annotations

from math import inf
from mmap import mmap
from typing import Any, Final

import pytest

from dynamokv.records import record as records
from dynamokv.records.keys import BARRIER_BUCKET, name_of, partition_of
from dynamokv.ring.record import JointOwners
from dynamokv.runtime.read_table.table import STAMP_BYTES, ReadTable, TableReader
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.messages.marks import Mark, Marked
from dynamokv.wire.messages.polls import PollKind
from dynamokv.wire.messages.read_leases import (
    DropCopies,
    LeaseGranted,
    LeaseRequest,
    LeaseReturned,
)
from tests.simulation.campaign.faults.leases import RATE_PPM
from tests.simulation.leased_ring import MOMENT, TERM, LeasedRing, WrongAnswer
from tests.simulation.local_socket import LocalSocket, start_worker
from tests.support.links import break_links

LONG_TERM: Final = 10.0
"""Longer than a change of the ring takes."""


def with_a_copy(members: int = 3, **options: Any) -> tuple[LeasedRing, ...]:
    """A ring and the owners of its key. The last one has a copy."""
    ring = LeasedRing(members, **options)
    holder = ring.owners[-1]
    ring.ask_for_leases(holder)
    ring.run_until(lambda: not holder.state.leases.copies.without)
    ring.make_copy(holder)
    return ring, *ring.owners


# --- writes ---------------------------------------------------------------------------------------


def test_nothing_goes_wrong() -> None:
    """Rule: whatever changes a record drops its copy first."""
    ring, writer, _, _ = with_a_copy()
    ring.write(writer)


@pytest.mark.parametrize(("fast_path", "is_atomic"), [(True, False), (False, False), (True, True)])
def test_a_holder_is_cut_off_from_the_writer(fast_path: bool, is_atomic: bool) -> None:
    """Its clock is slow, and the writer's is fast. Rules: a write is answered when each holder has
    confirmed it, or its lease has ended; an atomic write waits for the holders too; a table is
    closed when the first lease ends; the margin covers clocks of different rates."""
    ring, writer, _, holder = with_a_copy(fast_path=fast_path, is_atomic=is_atomic)
    holder.clock.drift(-RATE_PPM)
    writer.clock.drift(RATE_PPM)
    ring.renew(holder)
    ring.hold(writer, holder)
    ring.hold(holder, writer)
    ring.write(writer)


def test_a_holder_gets_nothing_but_its_leases() -> None:
    """Rule: the wait for a holder ends with its lease."""
    ring, writer, _, holder = with_a_copy()
    ring.hold(writer, holder, but=(LeaseGranted,))
    ring.write(writer)


def test_a_holder_misses_a_write() -> None:
    """Afterwards it reads its own record, at ``ONE``. Rules: a copy is the result of a quorum read;
    a holder that lacks a record confirms it by dropping its copy."""
    ring, writer, _, holder = with_a_copy()
    ring.hold(writer, holder, m.Replicate)
    ring.write(writer)
    ring.call(holder, ring.get_request(level=Consistency.ONE))


def test_a_lease_begins_during_a_write() -> None:
    """Rule: the leases that count are those at the moment of the quorum."""
    ring = LeasedRing()
    writer, other, holder = ring.owners
    ring.hold(writer, holder, m.Replicate, m.Fetched)
    late = ring.hold(writer, other, m.Replicate)
    ticket = ring.begin(writer, ring.put_request())
    ring.make_copy(holder)
    late.deliver()
    ring.finish(writer, ticket)


def test_a_worker_finds_its_lost_put() -> None:
    """The holder gets the worker's barrier, but neither the put nor its repair. Rule: a worker
    acknowledges a lost put only when all holders have dropped their copies."""
    ring, member, _, holder = with_a_copy()
    LocalSocket(ring.cluster.local, member)
    worker = start_worker(ring.cluster, "worker", member.machine)
    ring.run_until(lambda: worker.ready)
    row = holder.state.ring.locate(ring.name)[0]
    ring.hold_if(member, holder, lambda it: type(it) is m.Replicate and row in it.keys)
    ring.hold(member, holder, DropCopies)
    ticket = ring.begin(worker, ring.put_request())
    ring.run(MOMENT)
    break_links(ring.cluster.local, worker.address, member.name)
    ring.finish(worker, ticket)


def test_a_holder_is_the_last_to_store_a_barrier() -> None:
    """After the barrier, a worker would acknowledge the put that the holder has missed. Rule: an
    acknowledgement confirms only the records of its own request."""
    ring, writer, other, holder = with_a_copy()
    ring.hold(writer, holder)
    ring.begin(writer, ring.put_request())
    ring.run(MOMENT)
    ring.hold(other, holder, DropCopies)
    _slow_down(ring, holder, other)
    (found,) = ring.call(other, ring.get_request()).records
    barrier = name_of(BARRIER_BUCKET, b"0")
    ring.write(other, names=[barrier], values=[b""], delete=True)
    ring.was_acknowledged(records.context_of(found))
    ring.run(MOMENT)


def test_a_watch_is_ahead_of_its_member() -> None:
    """A read that follows the watch's news has to show as much. Rule: a read shows at least what a
    watch of the same member has shown."""
    ring, writer, _, holder = with_a_copy()
    ring.hold(writer, holder, m.Replicate, DropCopies)
    ring.begin(writer, ring.put_request())
    ring.run(MOMENT)
    news = ring.call(holder, m.Poll(0, 0, 5_000, PollKind.KEYS, 1, 1, 1_000, [1], [ring.name], []))
    ring.was_acknowledged(records.context_of(news.records[0]))
    ring.call(holder, ring.get_request())


def _slow_down(ring: LeasedRing, source: Process, target: Process) -> None:
    """The source's answers come after those of the other members."""
    network = ring.cluster.network
    late = Delay(ring.cluster.random, nanoseconds(MOMENT), nanoseconds(MOMENT))
    network.latencies[source.address, target.address] = late


# --- atomic keys ----------------------------------------------------------------------------------


def test_a_write_that_waits_is_read() -> None:
    """The holder answers the read last, and says that it has another record. Rules: no member shows
    a new value while a holder can show the old one; a holder confirms by having the very record, or
    by dropping its copy."""
    ring, writer, reader, holder = with_a_copy(is_atomic=True)
    ring.hold(writer, holder)
    _slow_down(ring, holder, reader)
    ring.begin(writer, ring.put_request())
    ring.run(MOMENT)
    ring.call(reader, ring.get_request())


def test_a_write_that_waits_makes_another_one_fail() -> None:
    """Rule: a refusal shows a value, like a read."""
    ring, writer, _, holder = with_a_copy(is_atomic=True)
    ring.hold(writer, holder)
    ring.begin(writer, ring.put_request())
    ring.run(MOMENT)
    ring.write(writer, expected=ring.first_write.version)


def test_a_proposal_overtakes_a_read() -> None:
    """Only the reader has the proposal when its read ends, and another holder has a copy. Rule: a
    copy is made only if the result of the read is the holder's own record."""
    ring, writer, reader, holder = with_a_copy(is_atomic=True)
    ring.ask_for_leases(reader)
    answers = [ring.hold(owner, reader, m.DigestMatch) for owner in (writer, holder)]
    ticket = ring.begin(reader, ring.get_request())
    ring.run(MOMENT)
    ring.hold(writer, holder)
    ring.begin(writer, ring.put_request())
    ring.run(MOMENT)
    for answer in answers:
        answer.deliver()
    ring.finish(reader, ticket)


def test_a_value_expires() -> None:
    """Rule: an expiry is decided before it is shown."""
    ring, writer, _, holder = with_a_copy(is_atomic=True)
    ring.write(writer, ttl_ms=200)
    ring.make_copy(holder)
    ring.run(0.3)


# --- leases and clocks ----------------------------------------------------------------------------


def test_one_owner_grants_nothing() -> None:
    """Rule: a holder needs a lease from every other owner."""
    ring = LeasedRing()
    writer, _, holder = ring.owners
    ring.hold(holder, writer, LeaseRequest)
    ring.ask_for_leases(holder)
    ring.call(holder, ring.get_request())
    ring.hold(writer, holder)
    ring.write(writer)


def test_a_grant_is_late() -> None:
    """Rule: a holder counts a lease from when it asked."""
    ring, writer, _, holder = with_a_copy()
    late = ring.hold(writer, holder, LeaseGranted)
    ring.renew(holder)
    ring.hold(holder, writer)
    ring.run(TERM / 2)
    late.deliver()
    ring.hold(writer, holder)
    ring.write(writer)


@pytest.mark.parametrize("has_waited", [False, True])
def test_a_holder_returns_after_a_write(has_waited: bool) -> None:
    """The write has waited for the end of its lease, or has begun after that. Rules: a holder drops
    all copies when it gets a lease of another generation; a lease that has missed an answer is
    followed by a new generation."""
    ring, writer, other, holder = with_a_copy()
    ring.hold(other, holder, m.Replicate, m.Fetched)  # anti-entropy would bring it the write
    ring.hold(writer, holder, but=(LeaseGranted,))
    ring.cluster.pause(holder, frozen=False)
    ring.run(0 if has_waited else 1.2 * TERM)
    ring.write(writer)
    ring.run(TERM / 4)
    ring.cluster.resume(holder)
    ring.run(TERM)


def test_a_lease_is_returned_late() -> None:
    """The holder has a new one by then. Rule: a return is about the leases that were asked for
    before it."""
    ring, writer, _, holder = with_a_copy()
    late = ring.hold(holder, writer, LeaseReturned)
    ring.cluster.run_until(lambda: late.messages)  # nobody reads
    ring.make_copy(holder)
    late.deliver()
    ring.hold(writer, holder)
    ring.write(writer)


def test_a_holder_is_suspended() -> None:
    """Rule: the monotonic clock stands still while a machine is suspended."""
    ring, writer, _, holder = with_a_copy()
    ring.cluster.pause(holder)
    ring.suspended.add(holder)
    since_ns = ring.cluster.now_ns
    ring.write(writer)
    holder.clock.slept(ring.cluster.now_ns - since_ns)
    ring.suspended.clear()
    ring.run(MOMENT)


def test_the_wall_clock_of_a_holder_is_set_back() -> None:
    """Rule: the wall clock may be set back."""
    ring, writer, _, holder = with_a_copy()
    ring.cluster.pause(holder)
    holder.clock.jump(-60_000)
    ring.write(writer)


# --- copies and notices ---------------------------------------------------------------------------


@pytest.mark.parametrize("has_leases", [False, True])
def test_a_write_overtakes_a_read(has_leases: bool) -> None:
    """The reader misses the write. Without leases, it gets them before the read ends. Rules: a copy
    is made from a read that began under the present generations; a holder that has dropped a copy
    makes no older one."""
    ring = LeasedRing()
    writer, other, reader = ring.owners
    if has_leases:
        ring.ask_for_leases(reader)
    answers = [ring.hold(owner, reader, m.DigestMatch) for owner in (writer, other)]
    ticket = ring.begin(reader, ring.get_request())
    ring.run(MOMENT)
    for answer in answers:
        answer.stop()
    ring.hold(writer, reader, m.Replicate, m.Fetched)
    ring.hold(other, reader, m.Fetched)
    ring.write(writer)
    ring.ask_for_leases(reader)
    for answer in answers:
        answer.deliver()
    ring.finish(reader, ticket)


@pytest.mark.parametrize("of_the_holder", [False, True])
def test_a_write_overtakes_another(of_the_holder: bool) -> None:
    """All have the first write, whose acknowledgements are late. The holder misses the second."""
    ring, writer, other, holder = with_a_copy()
    slow = holder if of_the_holder else other
    late = [ring.hold(owner, slow, m.Replicated) for owner in ring.owners]
    ticket = ring.begin(slow, ring.put_request())
    ring.run(MOMENT)
    ring.hold(writer, holder, m.Replicate)
    ring.write(writer)
    ring.renew(holder)
    for acknowledgements in late:
        acknowledgements.deliver()
    ring.finish(slow, ticket)
    ring.renew(holder)


@pytest.mark.parametrize("has_sibling", [False, True])
def test_a_holder_writes_beside_a_write_that_it_has_missed(has_sibling: bool) -> None:
    """With a sibling in its own record, the other owners do not report theirs."""
    ring, writer, other, holder = with_a_copy()
    contexts = ring.first_write.contexts
    if has_sibling:
        ring.write(other, contexts=contexts)
        ring.make_copy(holder)
    ring.hold(writer, holder, m.Replicate)
    ring.write(writer, contexts=contexts)
    ring.write(holder, contexts=contexts)


# --- restarts -------------------------------------------------------------------------------------


def test_a_holder_stops() -> None:
    """Rule: a member that closes first closes its table."""
    ring, writer, _, holder = with_a_copy()
    ring.cluster.stop(holder)
    ring.write(writer)


def test_a_holder_is_taken_over() -> None:
    """Its workers still have the table of the run that was killed. Rule: a member ends the table of
    its earlier run before it confirms a write."""
    ring, writer, _, holder = with_a_copy()
    ring.start(ring.cluster.kill(holder))
    ring.run(4 * MOMENT)
    ring.write(writer)


def test_a_table_in_shared_memory_is_taken_over() -> None:
    """The same with the real table, whose next run writes its stamp. Rule: a table is read only
    while the stamp file names its run."""
    memory, stamp = mmap(-1, 1 << 16), mmap(-1, STAMP_BYTES)
    stamp[:] = b"1" * STAMP_BYTES
    table = ReadTable(memory, stamp[:])
    table.open_until(inf, 1 << 62)
    table.put(b"key", b"old")
    worker = TableReader(memory, stamp)
    assert worker.get(b"key") == b"old"
    stamp[:] = b"2" * STAMP_BYTES
    if worker.get(b"key"):
        raise WrongAnswer("a worker reads the table of an earlier run")


def test_messages_of_a_holders_earlier_run_are_late() -> None:
    """It has asked for a lease, and returned it. Rule: no late message of a holder's earlier run
    ends its present lease."""
    ring, writer, _, holder = with_a_copy()
    late = ring.hold(holder, writer, LeaseRequest, LeaseReturned)
    ring.renew(holder)
    machine = ring.cluster.stop(holder)
    ring.run(1.2 * TERM)
    late.stop()
    ring.make_copy(holder := ring.start(machine))
    late.deliver()
    ring.hold(writer, holder)
    ring.write(writer)


def test_a_grantor_restarts_unnoticed() -> None:
    """The holder names its release to the new run, and freezes before it hears of that run. Rules:
    a member that starts assumes that all other owners hold a lease from it; a lease is assumed
    until its holder has heard of the new run."""
    ring, writer, _, holder = with_a_copy()
    ring.renew(holder)
    ring.hold(writer, holder, Mark)
    writer = ring.start(ring.cluster.kill(writer))
    ring.run(4 * MOMENT)
    ring.cluster.pause(holder)
    ring.write(writer)


def test_a_grantor_restarts_between_two_renewals() -> None:
    """The last grant of its earlier run arrives after that. Rules: a holder that has heard of a new
    run uses no earlier lease; a grant counts only if it was asked for after the holder heard of the
    grantor's run."""
    ring, writer, _, holder = with_a_copy()
    late = ring.hold(writer, holder, LeaseGranted)
    ring.renew(holder)
    writer = ring.start(ring.cluster.kill(writer))
    ring.run(4 * MOMENT)
    late.deliver()
    ring.run(MOMENT)
    ring.call(holder, ring.get_request())
    ring.hold(writer, holder)
    ring.write(writer)


# --- changes of the ring --------------------------------------------------------------------------


def test_a_holder_freezes_and_leaves() -> None:
    """Of four owners, the three others are enough for the move. Rule: a member is no source for a
    move while a lease of an earlier topology runs."""
    ring, leader, *_, holder = with_a_copy(5, n=4, read_lease=LONG_TERM)
    (successor,) = ring.others
    ring.cluster.pause(holder)
    ring.manage(leader, m.Management.LEAVE, holder)
    ring.run_until(lambda: successor.state.ring.owns(ring.name))
    ring.write(successor)


def test_a_holder_freezes_just_before_its_move_ends() -> None:
    """Rule: a holder that knows of a move has no copy that a new owner could miss."""
    ring, leader, _, holder = with_a_copy(4, read_lease=LONG_TERM)
    (successor,) = ring.others
    ring.manage(leader, m.Management.LEAVE, holder)
    ring.run_until(lambda: type(holder.state.ring.locate(ring.name)[1]) is JointOwners)
    reports = [ring.hold(successor, owner, m.CopyReport) for owner in ring.owners]
    ring.ask_for_leases(holder)
    ring.call(holder, ring.get_request())
    ring.cluster.pause(holder)
    for report in reports:
        report.deliver()
    ring.run_until(lambda: successor.state.ring.owns(ring.name))
    ring.write(successor)


def test_a_holder_that_leaves_gets_nothing_but_its_leases() -> None:
    """Rule: a lease is granted only under the grantor's topology."""
    ring, leader, other, holder = with_a_copy(4)
    (successor,) = ring.others
    for member in (leader, other, successor):
        ring.hold(member, holder, but=(LeaseGranted,))
    ring.manage(leader, m.Management.LEAVE, holder)
    ring.run_until(lambda: successor.state.ring.owns(ring.name))
    ring.write(successor)


def test_a_holder_is_given_up_by_force() -> None:
    """So is the third member. Rule: a forced recovery makes no move, so writes wait for the leases
    of former members."""
    ring, writer, *lost = with_a_copy(read_lease=LONG_TERM)
    for member in lost:
        ring.cluster.pause(member)
    ring.run_until(lambda: writer.state.peers.up == {writer.state.node_id})
    ring.manage(writer, m.Management.RECOVER, *lost)
    ring.run_until(lambda: len(writer.state.ring.owners[0]) == 1)
    ring.write(writer)


def test_a_grantor_forgets_a_move() -> None:
    """Its disk stalls when the move ends. The new owner asks it for a lease, and freezes. Rule:
    after a restart, a member knows whom it may have granted a lease."""
    ring, _, staying, holder = _while_the_key_moves()
    writer = next(it for it in staying if it.state.leader() != it.state.node_id)
    ring.run_until(lambda: holder.state.node_id in writer.state.ring.locate(ring.name)[1])
    writer.committer.abandon()
    ring.run(4 * MOMENT)
    ring.ask_for_leases(holder)
    ring.call(holder, ring.get_request())
    ring.cluster.pause(holder)
    writer = ring.start(ring.cluster.power_cut(writer))
    ring.run(4 * MOMENT)
    ring.write(writer)


def test_a_put_outlasts_the_move_of_its_key() -> None:
    """Its coordinator is no owner any more when it hears of the move, and sends the put again.
    Rule: a coordinator that does not know the holders lets the owners wait for them."""
    ring, writer, staying, holder = _while_the_key_moves()
    ring.run_until(lambda: type(writer.state.ring.locate(ring.name)[1]) is JointOwners)
    reports = [ring.hold(holder, owner, m.CopyReport) for owner in staying]
    ring.run(TERM)
    ways = [way for it in (*staying, holder) for way in ((writer, it), (it, writer))]
    late = [ring.hold(*way, but=(Mark, Marked)) for way in ways]
    ticket = ring.begin(writer, ring.put_request())
    for report in reports:
        report.deliver()
    ring.run_until(lambda: holder.state.ring.owns(ring.name))
    # The holder would go without a member whose release it does not know.
    holder.state.features.levels[writer.state.node_id] = FEATURE_LEVEL
    ring.make_copy(holder)
    ring.hold(writer, holder, m.Replicate)
    for messages in late:
        messages.deliver()
    ring.finish(writer, ticket)


def _while_the_key_moves() -> tuple[LeasedRing, Process, list[Process], Process]:
    """A ring, the owner that gives up the key, those that keep it, and the newcomer that gets it.
    All stay members."""
    ring = LeasedRing(partitions=4)
    newcomer, state = ring.join(), ring.owners[0].state
    ring.run_until(lambda: any(state.ring.topology.moves))
    names = (name_of(b"", b"%d" % number) for number in range(99))
    moves = (
        (it, state.ring.topology.moves[partition_of(state.ring.locate(it)[0])]) for it in names
    )
    name, move = next(it for it in moves if it[1] and state.leader() in it[1].next_owners)
    ring.move_to(name)
    staying = [it for it in ring.owners if it.state.node_id in move.next_owners]
    (leaving,) = set(ring.owners).difference(staying)
    return ring, leaving, staying, newcomer
