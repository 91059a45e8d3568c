"""Members that restart at other addresses, also at each other's, and processes that replace them.

Addresses are reused. So a connection proves only that some process listens, and only an answer
under the same id says that a member lives.
"""

from __future__ import annotations

from itertools import permutations

import pytest

from dynamokv.limits import REPLACE_SECONDS
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import KEYS, ChangingRing, core_of, record_of
from tests.support.data_loss import kill_and_wipe
from tests.testing.simulation.clusters import cloned, get_of, values_in

ADDRESSES = ("n1:1", "n2:1", "n3:1")


def at_addresses(ring: ChangingRing, addresses: tuple[str, ...], pause: float = 0.0) -> None:
    """All members end, and start again at these addresses."""
    ended = list(ring.members)
    ring.kill(*ended)
    ring.cluster.run(0.1)
    for process, address in zip(ended, addresses, strict=True):
        ring.members.append(ring.back(process, address=address))
        ring.cluster.run(pause)
    ring.cluster.run_until(lambda: all(member.ready for member in ring.members))
    ring.cluster.run_until(ring.settled)


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("pause", [0.0, 0.3, 1.5])
@pytest.mark.parametrize("addresses", list(permutations(ADDRESSES))[1:], ids="-".join)
def test_all_members_restart_at_swapped_addresses(addresses: tuple[str, ...], pause: float) -> None:
    """They took each other for copies of their data directories, and all of them stopped."""
    ring = ChangingRing(3, seed=pause)
    at_addresses(ring, addresses, pause)
    assert [member.refused for member in ring.members] == [[], [], []]
    members = record_of(ring.members[0]).members
    assert {member.node_id: member.address for member in members} == {
        member.state.node_id: member.address for member in ring.members
    }
    ring.check()
    ring.write(10)


@pytest.mark.slow
def test_all_members_restart_elsewhere_and_find_each_other_by_the_seeds() -> None:
    ring = ChangingRing(3, seeds=("n1:1", "n2:1", "n3:1"))
    for member in ring.members:
        member.machine.settings["seeds"] = ("n7:1", "n8:1", "n9:1")
    at_addresses(ring, ("n7:1", "n8:1", "n9:1"))
    ring.check()


@pytest.mark.slow
@pytest.mark.parametrize("number", range(3))
def test_a_copied_data_directory_is_refused_and_the_original_serves_on(number: int) -> None:
    ring = ChangingRing(3)
    original = ring.members[number]
    copy = ring.cluster.start(cloned(ring.cluster, original.machine, "copy"), seeds=())
    ring.cluster.run(5.0)
    assert not copy.ready
    assert "one identity cannot run twice" in copy.refused[0]
    assert original.refused == []
    ring.check()


def test_a_copy_of_the_only_member_is_refused() -> None:
    ring = ChangingRing(1)
    copy = ring.cluster.start(cloned(ring.cluster, ring.members[0].machine, "copy"))
    ring.cluster.run(5.0)
    assert not copy.ready
    assert "one identity cannot run twice" in copy.refused[0]
    ring.check()


# --- replacements ---------------------------------------------------------------------------------


def wiped(ring: ChangingRing, number: int) -> Process:
    """A member starts again at its address, without its data."""
    process = ring.members.pop(number)
    return ring.cluster.start(kill_and_wipe(ring.cluster, process))


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("number", range(3))
def test_a_process_without_data_replaces_the_member_at_its_address(number: int) -> None:
    ring = ChangingRing(3)
    again = wiped(ring, number)
    ring.until(lambda: again.ready, REPLACE_SECONDS + 5.0)
    ring.members.append(again)
    ring.until(ring.settled)
    members = record_of(again).members
    assert [member.address for member in members].count(again.address) == 1
    assert len(members) == 3
    ring.check()


@pytest.mark.slow
@pytest.mark.unmeasured
def test_all_members_can_lose_their_data_one_after_the_other() -> None:
    ring = ChangingRing(4)
    for _ in range(4):
        again = wiped(ring, 0)
        ring.cluster.run_until(lambda process=again: process.ready)
        ring.members.append(again)
        ring.cluster.run_until(ring.settled)
    ring.check()


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_write_known_to_the_lost_member_and_one_other_is_read() -> None:
    """The successor must not make a quorum with the one member that missed the write."""
    ring = ChangingRing(3)
    first, second, third = ring.members
    ring.cluster.network.partition([third.address], [first.address, second.address])
    ring.cluster.run(0.5)
    ring.members = [first, second]
    ring.write(KEYS)
    again = wiped(ring, 0)
    ring.cluster.network.heal()
    ring.cluster.run_until(lambda: again.state.ring.topology is not None)
    ring.cluster.network.partition([second.address], [again.address, third.address])
    ring.cluster.run(REPLACE_SECONDS)
    assert not again.ready
    for key, value in ring.written.items():
        reply = ring.cluster.ask(third, get_of(key, budget_ms=200))
        assert type(reply) is m.Failed or values_in(reply.records[0]) == [value]
    ring.cluster.network.heal()
    ring.cluster.run_until(lambda: again.ready)
    ring.members = [again, second, third]
    ring.check()


@pytest.mark.slow
def test_a_member_that_returns_in_time_keeps_its_place() -> None:
    """Another process has had its address meanwhile."""
    ring = ChangingRing(3)
    member = ring.members[2]
    ring.kill(member)
    stranger = ring.start("n9", address=member.address)
    ring.cluster.run(5.0)
    assert not stranger.ready
    again = ring.back(member, address="n4:1")
    ring.until(lambda: again.ready, 3.0)
    ring.members.append(again)
    ring.until(lambda: stranger.ready, 15.0)
    ring.members.append(stranger)
    ring.check()
    assert len(record_of(again).members) == 4


@pytest.mark.slow
@pytest.mark.parametrize("named_by", ["address", "id"])
def test_a_newcomer_elsewhere_replaces_the_member_that_it_names(named_by: str) -> None:
    ring = ChangingRing(3)
    dead = ring.members[1]
    ring.kill(dead)
    ring.cluster.run(1.0)
    name = dead.address if named_by == "address" else dead.state.node_id.hex()[:8]
    ring.join("n4", replace=name)
    ring.until(ring.settled)
    assert dead.state.node_id not in {m.node_id for m in record_of(ring.members[0]).members}
    ring.check()


@pytest.mark.slow
def test_a_live_member_is_never_replaced() -> None:
    ring = ChangingRing(3)
    newcomers = [ring.start(f"m{n}", replace=f"n{n}:1") for n in (1, 2, 3)]
    ring.cluster.run(3.0)
    for newcomer in newcomers:
        assert "belongs to member" in newcomer.refused[0]
    unknown = ring.start("m4", replace="n9:1")
    ring.cluster.run(3.0)
    assert "cannot replace 'n9:1'" in unknown.refused[0]
    assert len(record_of(ring.members[0]).members) == 3


@pytest.mark.slow
def test_a_live_member_is_never_removed() -> None:
    """A member that was cut off from it had it removed."""
    ring = ChangingRing(3)
    leader = ring.leader()
    caller, other = [member for member in ring.members if member is not leader]
    ring.cluster.network.cut(caller.address, other.address)
    ring.cluster.run(3.0)
    ticket = ring.call(caller, Management.REMOVE, other.address)
    assert "is up: call leave()" in ring.result(caller, ticket)
    ticket = ring.call(leader, Management.REMOVE, other.address)
    assert "is up: call leave()" in ring.result(leader, ticket)
    assert core_of(other).ready


@pytest.mark.slow
@pytest.mark.unmeasured
def test_one_member_is_replaced_at_a_time() -> None:
    """Its successor copies from the others, one of which may still return with its data."""
    ring = ChangingRing(5)
    ended = [ring.members.pop(0), ring.members.pop(0)]
    machines = [kill_and_wipe(ring.cluster, process) for process in ended]
    again = [ring.cluster.start(machine) for machine in machines]
    ring.cluster.run(REPLACE_SECONDS * 3)
    members = record_of(ring.members[0]).members
    (lost,) = [member for member in members if member.state is MemberState.LOST]
    (waiting,) = [process for process in again if process.state.ring.topology is None]
    assert "another member is being replaced" in core_of(waiting).why_not_ready()
    caller = ring.members[0]
    ticket = ring.call(caller, Management.RECOVER, waiting.address, accept_loss=True)
    assert ring.result(caller, ticket) == {}
    ring.cluster.run_until(lambda: all(process.ready for process in again))
    ring.cluster.run_until(ring.settled)
    assert lost not in record_of(caller).members


@pytest.mark.slow
def test_a_process_that_starts_twice_without_a_quorum_of_voters_gets_one_place() -> None:
    """Its second id was refused for good, because the first one had asked for the same address."""
    ring = ChangingRing(3)
    leader = ring.leader()
    others = [member for member in ring.members if member is not leader]
    ring.kill(*others)
    ring.cluster.run(0.5)
    newcomer = ring.start("n4", seeds=(leader.address,))
    ring.cluster.run(0.5)
    again = ring.cluster.start(kill_and_wipe(ring.cluster, newcomer))
    ring.cluster.run(0.5)
    ring.members += [ring.back(process) for process in others]
    ring.cluster.run_until(lambda: again.ready)
    assert len(record_of(again).members) == 4
