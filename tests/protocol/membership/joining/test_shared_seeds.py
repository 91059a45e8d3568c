"""A seed whose name stands for several processes, as that of an orchestrator's service does.

Each process reached one of them only, itself for example. It then took itself for the only seed,
and founded a ring alone.
"""

from __future__ import annotations

from itertools import permutations
from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.joining.seeds import SETTLE_SECONDS, SILENT_SECONDS
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from tests.protocol.cluster import plain_cluster
from tests.protocol.joining import HERE, LINK, THERE, decided, seeking
from tests.protocol.single_node import get_request, of, put_request
from tests.ring import rings
from tests.support.data_loss import kill_and_wipe

SERVICE = "service:1"
THREE: dict[str, Any] = {"seeds": (SERVICE,), "expect_members": 3}
SAME: dict[str, Any] = {"seeds": (SERVICE,), "finds_address": True}


def tell(*addresses: str, to: list[Process]) -> None:
    """The name server has these addresses for the service now."""
    for process in to:
        process.feed(e.SeedResolved(SERVICE, tuple(sorted(addresses))))


def founded(cluster: Cluster, **settings: Any) -> list[Process]:
    members = [cluster.member(name, **THREE | settings) for name in ("n1", "n2", "n3")]
    tell("n1:1", "n2:1", "n3:1", to=members)
    cluster.run(5.0)
    assert_one_ring(members)
    return members


def assert_one_ring(members: list[Process], count: int = 3) -> None:
    assert [member.ready for member in members] == [True] * len(members)
    (topology,) = {member.state.ring.topology for member in members}
    assert topology is not None
    assert len(topology.members) == count


def works(cluster: Cluster, *processes: Process) -> bool:
    replies = [cluster.ask(process, get_request()) for process in processes]
    return all(type(reply) is m.GetDone for reply in replies)


# --- founding -------------------------------------------------------------------------------------


@pytest.mark.slow
def test_all_start_at_once() -> None:
    cluster = plain_cluster()
    assert works(cluster, *founded(cluster))


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_they_start_one_after_the_other(order: tuple[int, ...]) -> None:
    """The name server lists only those that run."""
    cluster = plain_cluster()
    members: list[Process] = []
    for number in order:
        members.append(cluster.member(f"n{number + 1}", **THREE))
        tell(*(member.address for member in members), to=members)
        cluster.run(3.0)
        assert len(members) == 3 or not any(member.ready for member in members)
    cluster.run(3.0)
    assert_one_ring(members)


@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(20))
@pytest.mark.slow
def test_they_learn_of_each_other_in_any_order(seed: int) -> None:
    cluster = Cluster(seed=seed, memory=True)
    members: list[Process] = []
    for number in range(3):
        members.append(cluster.member(f"n{number}", **THREE))
        cluster.run(cluster.random.random())
    for _ in range(20):
        some = cluster.random.sample(members, cluster.random.randint(1, 3))
        tell(*(member.address for member in some), to=[cluster.random.choice(members)])
        cluster.run(cluster.random.random())
    tell(*(member.address for member in members), to=members)
    cluster.run(15.0)
    assert_one_ring(members)


def test_a_process_finds_itself_behind_the_name_though_its_own_address_is_a_name() -> None:
    """``advertise`` may be a host name, and the name server has IP addresses only."""
    bench = seeking(address="pod-0:1", seeds=(SERVICE,), expect_members=2)
    effects = bench.step(e.SeedResolved(SERVICE, (HERE, THERE)))
    assert of(e.Disconnect, effects) == [e.Disconnect(SERVICE.encode())]
    assert {effect.address for effect in of(e.Connect, effects)} == {HERE, THERE}
    assert not bench.node.life.seeker.is_founder
    bench.receive(HERE.encode(), m.Identified(0, rings.node_id(0), 0))
    assert bench.node.life.seeker.is_founder


@pytest.mark.unmeasured
@pytest.mark.parametrize("pause", [0.0, 3.0, 7.0])
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
@pytest.mark.slow
def test_hosts_with_the_same_settings_found_one_ring(order: tuple[int, ...], pause: float) -> None:
    """Each keeps the list that the name server had at its start, for a long time."""
    cluster = plain_cluster()
    members: list[Process] = []
    for number in order:
        members.append(cluster.member(f"n{number + 1}", **SAME))
        tell(*(member.address for member in members), to=members[-1:])
        cluster.run(pause)
    cluster.run(SETTLE_SECONDS + 5.0)
    assert_one_ring(members)


def test_a_founder_waits_until_the_list_has_settled() -> None:
    bench = seeking(**SAME)
    bench.step(e.SeedResolved(SERVICE, (HERE,)))
    assert decided(bench.after(SETTLE_SECONDS - 1)) is None
    assert "unless the seeds resolve to further" in bench.node.why_not_ready()
    bench.step(e.SeedResolved(SERVICE, (HERE, THERE)))
    bench.receive(LINK, m.JoinAnswer(0, m.JoinReason.NO_RING, ""))
    assert decided(bench.after(SETTLE_SECONDS - 1)) is None
    assert decided(bench.after(2.0))


def test_a_founder_waits_longer_for_a_listed_process_that_is_silent() -> None:
    bench = seeking(seeds=(SERVICE,))
    bench.step(e.SeedResolved(SERVICE, (HERE, THERE, "z:1")))
    bench.receive(LINK, m.JoinAnswer(0, m.JoinReason.NO_RING, ""))
    assert decided(bench.after(SILENT_SECONDS - 1)) is None
    assert decided(bench.after(2.0))


@pytest.mark.slow
@pytest.mark.parametrize("seed", ["n1:1", SERVICE])
def test_an_empty_host_in_place_of_the_only_seed_joins_the_ring(seed: str) -> None:
    """It knows nobody to ask, so the members call it."""
    cluster, settings = plain_cluster(), SAME | {"seeds": (seed,)}
    first, *others = members = [cluster.member(name, **settings) for name in ("n1", "n2", "n3")]
    tell("n1:1", to=members * (seed == SERVICE))
    cluster.run(SETTLE_SECONDS + 5.0)
    assert_one_ring(members)
    ring = first.state.ring.topology.cluster_id
    address = "n0:1" if seed == SERVICE else seed
    members = [cluster.start(kill_and_wipe(cluster, first), address=address), *others]
    tell(address, to=members * (seed == SERVICE))
    cluster.run(SETTLE_SECONDS + 10.0)
    assert {member.state.ring.topology.cluster_id for member in members} == {ring}


@pytest.mark.slow
def test_empty_hosts_in_place_of_all_seeds_join_the_ring_of_the_other_hosts() -> None:
    cluster, settings = plain_cluster(), SAME | {"seeds": ("n1:1", "n2:1")}
    *seeds, other = members = [cluster.member(name, **settings) for name in ("n1", "n2", "n3")]
    cluster.run(SETTLE_SECONDS + 5.0)
    assert_one_ring(members)
    machines = [kill_and_wipe(cluster, seed) for seed in seeds]
    cluster.run(10.0)
    empty = [*map(cluster.start, machines)]
    cluster.run(SETTLE_SECONDS)
    for host in empty:
        topology = host.state.ring.topology
        assert topology is None or topology.cluster_id == other.state.ring.topology.cluster_id


@pytest.mark.slow
def test_without_expect_members_a_process_joins_the_ring_that_is_there() -> None:
    cluster = plain_cluster()
    members = founded(cluster)
    fourth = cluster.member("n0", seeds=(SERVICE,))
    tell("n0:1", "n1:1", "n2:1", "n3:1", to=[fourth])
    cluster.run(10.0)
    assert_one_ring([*members, fourth], 4)


@pytest.mark.slow
def test_addresses_of_ended_processes_delay_no_start() -> None:
    """A name server lists them for a while. The first of them would have founded."""
    cluster = plain_cluster()
    members = [cluster.member(name, **THREE) for name in ("n1", "n2", "n3")]
    tell("n0:1", "n00:1", "n1:1", "n2:1", "n3:1", to=members)
    cluster.run(5.0)
    assert_one_ring(members)


def test_a_few_that_reach_no_others_do_not_take_the_place_of_the_first() -> None:
    bench = seeking(seeds=(SERVICE,), expect_members=1)
    bench.step(e.SeedResolved(SERVICE, ("0:1", HERE, THERE, "z:1")))
    bench.receive(LINK, m.JoinAnswer(0, m.JoinReason.NO_RING, ""))
    assert decided(bench.after(60.0)) is None
    bench.receive(b"z:1", m.JoinAnswer(0, m.JoinReason.NO_RING, ""))
    assert decided(bench.after(60.0))


@pytest.mark.slow
def test_a_name_with_one_address_is_one_process() -> None:
    """Whether it says so by itself, or the runtime does."""
    for told in (False, True):
        cluster = plain_cluster()
        names = ("a:1", "b:1", "c:1")
        members = [
            cluster.start(cluster.machine(name, address=name), seeds=names) for name in names
        ]
        if told:
            for member in members:
                member.feed(e.SeedResolved("b:1", ("b:1",)))
        cluster.run(5.0)
        assert_one_ring(members)


def test_its_own_address_is_one_process_however_many_ip_addresses_its_host_has() -> None:
    bench = seeking()
    assert bench.step(e.SeedResolved(HERE, ("10.1.0.1:1", "10.1.0.2:1"))) == []
    bench.receive(LINK, m.JoinAnswer(0, m.JoinReason.NO_RING, ""))
    assert decided(bench.after(1.0))


# --- restarts -------------------------------------------------------------------------------------


@pytest.mark.slow
def test_all_return_at_new_addresses_with_their_disks() -> None:
    cluster = plain_cluster()
    before = founded(cluster)
    assert type(cluster.ask(before[0], put_request())) is m.PutDone
    machines = [cluster.power_cut(member) for member in before]
    members = [
        cluster.start(machine, address=f"n{number}:1")
        for number, machine in zip((7, 8, 9), machines, strict=True)
    ]
    # The old addresses are listed for some time.
    tell("n1:1", "n2:1", "n3:1", to=members)
    cluster.run(3.0)
    assert not any(member.ready for member in members)
    tell("n7:1", "n8:1", "n9:1", to=members)
    cluster.run(5.0)
    assert_one_ring(members)
    found = cluster.ask(members[2], get_request())
    assert type(found) is m.GetDone
    assert b"value" in repr(found).encode()


@pytest.mark.slow
def test_they_return_at_each_others_addresses() -> None:
    cluster = plain_cluster()
    machines = [cluster.power_cut(member) for member in founded(cluster)]
    members = [
        cluster.start(machine, address=address)
        for machine, address in zip(machines, ("n2:1", "n3:1", "n1:1"), strict=True)
    ]
    tell("n1:1", "n2:1", "n3:1", to=members)
    cluster.run(10.0)
    assert_one_ring(members)
    assert works(cluster, *members)


@pytest.mark.slow
@pytest.mark.unmeasured
def test_one_returns_without_its_disk_at_the_address_that_another_had() -> None:
    """The other one has moved, with its disk."""
    cluster = plain_cluster()
    first, second, third = founded(cluster)
    moved, wiped = cluster.power_cut(first), kill_and_wipe(cluster, second)
    members = [third, cluster.start(wiped, address="n1:1"), cluster.start(moved, address="n9:1")]
    tell("n1:1", "n3:1", "n9:1", to=members)
    cluster.run(60.0)
    assert [member.ready for member in members] == [True] * 3
    assert works(cluster, *members)


# --- clients --------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_client_asks_all_processes_behind_the_name() -> None:
    """A seed may be no member, and a client that reached only such a seed waited for ever."""
    cluster = plain_cluster()
    founded(cluster)
    cluster.member("n4", seeds=("nowhere:1",))
    client = cluster.client("client", SERVICE)
    tell("n4:1", to=[client])
    cluster.run(2.0)
    assert not client.ready
    tell("n1:1", "n4:1", to=[client])
    cluster.run(1.0)
    assert client.ready
    assert works(cluster, client)


@pytest.mark.slow
def test_a_client_finds_the_ring_after_all_have_moved() -> None:
    cluster = plain_cluster()
    before = founded(cluster)
    client = cluster.client("client", SERVICE)
    tell("n1:1", "n2:1", "n3:1", to=[client])
    cluster.run(1.0)
    assert client.ready
    machines = [cluster.power_cut(member) for member in before]
    members = [cluster.start(machine, address=f"m{machine.name}:1") for machine in machines]
    tell("mn1:1", "mn2:1", "mn3:1", to=[*members, client])
    cluster.run(5.0)
    assert_one_ring(members)
    assert works(cluster, client)
