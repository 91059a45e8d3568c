"""Processes that end in the middle of a change: it goes on without them, or where it stopped."""

from __future__ import annotations

import pytest

from dynamokv.ring.record import MovePhase
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing, core_of, phases, record_of
from tests.support.data_loss import kill_and_wipe

PHASES = list(MovePhase)


def moving(ring: ChangingRing, phase: MovePhase, name: str = "n4") -> Process:
    """A newcomer, at the moment when some partition moves to it in this phase."""
    newcomer = ring.start(name)
    first = ring.members[0]
    ring.cluster.run_until(
        lambda: (
            phase in phases(first)
            and phase in phases(newcomer)
            and newcomer.state.ring.stored_epoch == newcomer.state.ring.epoch
        )
    )
    assert not newcomer.ready
    return newcomer


@pytest.mark.slow
@pytest.mark.parametrize("phase", PHASES)
def test_a_newcomer_that_is_killed_continues_when_it_is_back(phase: MovePhase) -> None:
    ring = ChangingRing(3)
    newcomer = moving(ring, phase)
    began = {move.began for move in record_of(newcomer).moves if move is not None}
    copying = dict(core_of(newcomer).state.ring.copying)
    ring.cluster.kill(newcomer)
    ring.cluster.run(0.5)
    ring.write(10)
    again = ring.back(newcomer)
    assert core_of(again).state.ring.copying.items() <= copying.items()
    moves = [move for move in record_of(again).moves if move is not None]
    assert began.issuperset(move.began for move in moves)
    ring.until(lambda: again.ready)
    assert core_of(again).state.ring.owns_data, "it was ready before it had anything"
    ring.members.append(again)
    ring.until(ring.settled)
    ring.check()
    assert core_of(again).state.counters["amnesia"] == 0, "it emptied nothing"


@pytest.mark.slow
@pytest.mark.parametrize("phase", PHASES)
def test_a_newcomer_that_never_returns_blocks_no_other_change(phase: MovePhase) -> None:
    """Its partitions waited for it, and so did a member that wanted to leave."""
    ring = ChangingRing(4)
    ring.cluster.kill(moving(ring, phase, "n5"))
    ring.join("n6")
    ring.leave(ring.members[1])
    ring.check()


@pytest.mark.slow
def test_a_move_settles_without_a_next_owner_that_is_lost() -> None:
    """With two copies, the ring waited for ever until both next owners were complete."""
    ring = ChangingRing(3, n=2)
    newcomer = moving(ring, MovePhase.JOINT)
    record = record_of(ring.members[0])
    lost = next(
        owner
        for owners, move in zip(record.owners, record.moves, strict=True)
        if move is not None and move.phase is MovePhase.JOINT
        for owner in set(owners).intersection(move.next_owners)
    )
    gone = next(member for member in ring.members if member.state.node_id == lost)
    ring.kill(gone)
    ring.cluster.run(1.0)
    caller = ring.members[0]
    ring.until(lambda: gone.state.node_id not in core_of(caller).state.peers.up)
    assert ring.result(caller, ring.call(caller, Management.REMOVE, gone.address)) == {}
    ring.until(lambda: newcomer.ready)


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_newcomer_that_starts_again_without_its_data_takes_the_place() -> None:
    ring = ChangingRing(3)
    newcomer = moving(ring, MovePhase.COPYING)
    machine = kill_and_wipe(ring.cluster, newcomer)
    again = ring.cluster.start(machine)
    ring.until(lambda: again.ready)
    ring.until(lambda: ring.settled([*ring.members, again]))
    assert len(record_of(again).members) == 4
    ring.check()


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("returns", [True, False])
def test_a_leader_that_is_killed_between_two_phases(phase: MovePhase, returns: bool) -> None:
    ring = ChangingRing(4)
    leader = ring.leader()
    newcomer = moving(ring, phase, "n5")
    ring.kill(leader)
    ring.until(lambda: newcomer.ready)
    ring.members.append(newcomer)
    if returns:
        again = ring.back(leader)
        ring.until(lambda: again.ready)
        ring.members.append(again)
        ring.until(ring.settled)
    ring.check()


@pytest.mark.slow
def test_a_member_that_dies_while_it_leaves_has_left() -> None:
    ring = ChangingRing(4)
    leaving, caller = ring.members[0], ring.members[1]
    ticket = ring.call(caller, Management.LEAVE, leaving.address)
    ring.cluster.run_until(lambda: bool(phases(caller)))
    ring.kill(leaving)
    ring.until(lambda: ticket in caller.replies)
    assert ring.result(caller, ticket) == {}
    assert len(record_of(caller).members) == 3
    ring.check()


@pytest.mark.slow
@pytest.mark.unmeasured
def test_copies_go_on_over_a_network_that_loses_and_repeats_messages() -> None:
    ring = ChangingRing(3)
    network = ring.cluster.network
    network.drop.share, network.duplicate.share, network.late.share = 0.02, 0.1, 0.02
    newcomers = [ring.start(name) for name in ("n4", "n5")]
    ring.cluster.run_until(lambda: all(newcomer.ready for newcomer in newcomers), 120.0)
    network.heal()
    ring.members += newcomers
    ring.cluster.run_until(ring.settled, 60.0)
    ring.check()
