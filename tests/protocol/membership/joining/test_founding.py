"""A ring is founded with the processes that are there, and its members are linked at once.

A process without a data directory that was started twice before the founding stopped it for ever.
It had asked under two node ids from one address. The founder took them for two members, and the
topology record refused that with an exception. With another address, the ring was founded with a
member that no longer existed.

Founders also waited for the whole grace period until all were linked. A member that got an
announcement before it knew its ring ignored it, and no peer repeated it.
"""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS, HEARSAY_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.joining.founding import SILENT_SECONDS
from dynamokv.protocol.membership.joining.seeker import GONE_SECONDS, SearchState
from dynamokv.runtime.process.readiness import all_linked
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason
from dynamokv.wire.messages.features import NAMES_LEVEL
from dynamokv.wire.messages.votes import (
    RingAccept,
    RingAccepted,
    RingPrepare,
    RingPromise,
    Superseded,
)
from tests.protocol.cluster import plain_cluster
from tests.protocol.joining import (
    HERE,
    LINK,
    ROUTE,
    THERE,
    TICK,
    answered,
    decided,
    request,
    seeking,
)
from tests.protocol.single_node import put_request, sent
from tests.support.data_loss import restart_without_data
from tests.support.soak import SOAK
from tests.testing.simulation.clusters import put


@pytest.mark.slow
@pytest.mark.parametrize("second", ["n2", "n9"])
def test_a_process_that_started_twice_counts_once(second: str) -> None:
    cluster = plain_cluster()
    settings: dict[str, Any] = {"seeds": ("n1:1",), "expect_members": 3}
    first = cluster.member("n1", **settings)
    cluster.run(1.5)
    machine = cluster.power_cut(cluster.member("n2", **settings))
    machine.wipe()
    gone = cluster.start(machine)
    cluster.run(0.3)
    cluster.power_cut(gone).wipe()
    cluster.run(FOUND_GRACE_SECONDS)
    other = machine if second == machine.name else cluster.machine(second)
    others = [cluster.start(other, **settings), cluster.member("n3", **settings)]
    cluster.run(3.0)
    assert first.state.ring.topology is not None
    names = {member.address for member in first.state.ring.topology.members}
    assert names == {"n1:1", f"{second}:1", "n3:1"}
    assert all(member.ready for member in (first, *others))


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(10))
def test_founders_are_linked_at_once(seed: int) -> None:
    cluster = Cluster(seed=seed, memory=True)
    members = cluster.ring(3)
    ready_ns = cluster.now_ns
    cluster.run_until(
        lambda: all(all_linked(one.state, member=True) for one in members), seconds=0.2
    )
    assert cluster.now_ns - ready_ns < 200_000_000


# --- Seeds found a new ring once no process has the old one. Processes waited for ever for a ring
# that was gone, and told each other that it existed. A ring in memory had been redeployed one
# process at a time, faster than a member bootstraps. Each process had heard of the ring and passed
# that on, so a restarted process heard it again at once. Now a process passes on only what a member
# told it, and believes hearsay for a limited time.


NAMES = ("n1", "n2", "n3")
HEARSAY = m.JoinAnswer(0, JoinReason.WAITING, "it waits for a place in the ring itself")
NOTHING = m.JoinAnswer(0, JoinReason.NO_RING, "no ring here yet")
QUESTION = m.TopologyRequest(NAMES_LEVEL, "test")


def redeployed(expect_members: int | None, order: tuple[str, ...]) -> tuple[Cluster, list[Process]]:
    """A ring after a redeployment without data: the processes keep their addresses only."""
    cluster = plain_cluster()
    members = {
        name: cluster.member(
            name,
            seeds=tuple(f"{seed}:1" for seed in NAMES),
            expect_members=expect_members,
            background_bytes_per_second=1 << 16,
        )
        for name in NAMES
    }
    cluster.run(20.0)
    for number in range(200):
        put(cluster, members["n1"], f"key {number}", "value")
    for name in order:
        members[name] = restart_without_data(cluster, members[name], down=0.5)
        cluster.run(0.5)
    cluster.run(60.0)
    return cluster, [members[name] for name in NAMES]


@pytest.mark.slow
@pytest.mark.parametrize("expect_members", [None, 3])
@pytest.mark.parametrize("order", [("n3", "n2", "n1"), ("n1", "n2", "n3"), ("n2", "n1", "n3")])
@pytest.mark.unmeasured
def test_restarting_the_processes_one_by_one_founds_a_new_ring(
    expect_members: int | None, order: tuple[str, ...]
) -> None:
    cluster, processes = redeployed(expect_members, order)
    assert not any(process.ready for process in processes), "the ring is gone"
    # Twice: one process may hold a place that is never filled, and tell the others of that ring.
    for number in (0, 1, 2, 0, 1, 2):
        if not processes[number].ready:
            processes[number] = restart_without_data(cluster, processes[number], down=1.0)
            cluster.run(20.0)
    assert all(process.ready for process in processes)
    (topology,) = {process.state.ring.topology for process in processes}
    assert topology is not None
    assert len(topology.members) == 3


@pytest.mark.parametrize("founder", [True, False])
@pytest.mark.unmeasured
def test_hearsay_of_a_ring_is_not_passed_on(founder: bool) -> None:
    seeker = seeking(founder=founder)
    seeker.receive(LINK, HEARSAY)
    for question in (QUESTION, request()):
        assert answered(seeker.receive(ROUTE, question))[0] == JoinReason.NO_RING


@pytest.mark.slow
@pytest.mark.unmeasured
def test_hearsay_delays_a_founder_until_it_expires() -> None:
    founder = seeking()
    for _ in range(int(60.0 / TICK)):
        founder.receive(LINK, HEARSAY)
        assert decided(founder.after(TICK)) is None
    founder.receive(LINK, NOTHING)
    assert decided(founder.after(HEARSAY_SECONDS - 2 * TICK)) is None
    assert decided(founder.after(2 * TICK))


# --- If ``expect_members`` is most of the seeds, any such majority founds a ring, and only one. Two
# of three seeds waited for ever if the third was the one with the least address.


SEEDS = ("n1:1", "n2:1", "n3:1")
MOST = {"seeds": SEEDS, "expect_members": 2}


def assert_one_ring(members, size):
    assert all(member.ready for member in members)
    (topology,) = {member.state.ring.topology for member in members}
    assert len(topology.members) == size


@pytest.mark.slow
def test_the_others_found_the_ring_if_the_least_seed_does_not_come():
    cluster = plain_cluster()
    members = [cluster.member(name, **MOST) for name in ("n2", "n3")]
    cluster.run(SILENT_SECONDS - 0.5)
    assert not any(member.state.ring.topology for member in members), "it may be restarting"
    cluster.run(3.0)
    assert_one_ring(members, 2)

    members.append(cluster.member("n1", **MOST))
    cluster.run(5.0)
    assert_one_ring(members, 3)


@pytest.mark.slow
def test_a_minority_founds_nothing_and_says_what_is_missing():
    cluster = plain_cluster()
    alone = cluster.member("n2", **MOST)
    cluster.run(60.0)
    assert alone.state.ring.topology is None
    assert "2 processes are running, and it has found 1" in alone.core.why_not_ready()


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(
    "settings",
    [
        {"seeds": SEEDS},
        {**MOST, "durable": False},
        {**MOST, "seeds": ("n1:1", "n4:1", "n5:1")},
        {**MOST, "seeds": (*SEEDS, "n4:1")},
    ],
    ids=["it may be a ring of one", "they forget rings", "they are no seeds", "half is too few"],
)
def test_no_other_process_stands_in_for_the_least_seed(settings):
    cluster = plain_cluster()
    members = [cluster.member(name, **settings) for name in ("n2", "n3")]
    cluster.run(60.0)
    assert not any(member.state.ring.topology for member in members)


@pytest.mark.slow
def test_seeds_that_cannot_hear_each_other_found_one_ring():
    """The third seed tells both of the others that it knows no ring."""
    cluster = plain_cluster()
    cluster.network.cut("n1:1", "n2:1")
    second, third = (cluster.member(name, **MOST) for name in ("n2", "n3"))
    cluster.run(SILENT_SECONDS - FOUND_GRACE_SECONDS)
    members = [cluster.member("n1", **MOST), second, third]
    cluster.run(10.0)
    cluster.network.heal()
    cluster.run(20.0)
    assert_one_ring(members, 3)


def founded_behind_a_cut():
    """n1 has won with the vote of n3, and has founded the ring. No other seed has heard of that."""
    cluster = plain_cluster()
    first, third = (cluster.member(name, **MOST) for name in ("n1", "n3"))
    while first.core.life.seeker.search is not SearchState.FOUNDING:
        cluster.run(0.0001)
    cluster.network.partition(["n1:1"], ["n2:1", "n3:1"])
    cluster.run(0.5)
    assert first.ready
    return cluster, first, third


@pytest.mark.slow
def test_a_vote_outlives_a_restart_so_that_no_second_ring_is_founded():
    cluster, first, third = founded_behind_a_cut()
    members = [cluster.start(cluster.power_cut(third)), cluster.member("n2", **MOST)]
    cluster.run(60.0)
    assert not any(member.state.ring.topology for member in members)
    assert "elected n1:1" in members[1].core.why_not_ready()

    cluster.network.heal()
    cluster.run(10.0)
    assert_one_ring([first, *members], 3)


@pytest.mark.slow
def test_a_winner_that_has_restarted_is_told_that_it_has_won():
    """The least seed answers now, so the winner would not stand again."""
    cluster = plain_cluster()
    second, third = (cluster.member(name, **MOST) for name in ("n2", "n3"))
    while not third.core.life.ballots.acceptor.state.value:
        cluster.run(0.0001)
    machine = cluster.kill(second)
    first = cluster.member("n1", **MOST)
    cluster.run(10.0)
    assert "elected n2:1" in first.core.why_not_ready()

    members = [first, cluster.start(machine), third]
    cluster.run(10.0)
    assert_one_ring(members, 3)
    assert first.state.ring.topology.members[0].address == "n2:1"


def test_only_the_winner_takes_the_news_of_an_election():
    bench = seeking(founder=False)
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.ELECTED, "", address="n7:1"))
    assert decided(bench.after(60.0)) is None
    assert answered(bench.receive(ROUTE, QUESTION))[0] == JoinReason.NO_RING
    assert "n7:1 was elected" in bench.node.why_not_ready()


def test_a_seed_stands_once_while_the_votes_are_under_way():
    bench = seeking(seeds=(HERE, THERE, "z:1"), expect_members=2)
    bench.wait(FOUND_GRACE_SECONDS)
    bench.receive(ROUTE, request(1))
    bench.after(TICK)
    ballot = sent(RingPrepare, bench.durable())[LINK].ballot
    bench.after(TICK)
    assert bench.durable() == []

    accept = sent(RingAccept, bench.receive(LINK, RingPromise(0, ballot, b"", b"")))[LINK]
    assert accept.value == HERE.encode()
    assert decided(bench.durable()) is None
    assert decided(bench.receive(LINK, RingAccepted(0, ballot)))


@pytest.mark.slow
def test_a_seed_votes_about_nothing_but_the_founder():
    bench = seeking(founder=False)
    assert bench.receive(ROUTE, RingPrepare(1, b"ballot")) == []
    bench.receive(ROUTE, RingPrepare(0, b"ballot"))
    assert bench.durable() == [e.Send(ROUTE, RingPromise(0, b"ballot", b"", b""))]


@pytest.mark.parametrize("epoch", [0, 1])
def test_only_votes_about_the_founder_travel_without_a_ring_tag(epoch):
    """Another process at the address of a voter must not vote about a record in its place."""
    for vote in (RingPrepare(epoch, b""), RingAccepted(epoch, b""), Superseded(epoch)):
        assert m.needs_no_ring(vote) == (epoch == 0)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(8 * SOAK))
def test_one_ring_is_founded_whatever_is_cut_or_restarted(seed):
    random, cluster = Random(seed), plain_cluster(seed)
    names = [f"n{number}" for number in range(1, random.choice((3, 3, 5)) + 1)]
    seeds = tuple(f"{name}:1" for name in names)
    most = {"seeds": seeds, "expect_members": len(seeds) // 2 + 1}
    machines = [cluster.machine(name) for name in names]
    founded = set()

    def run(seconds):
        cluster.run(seconds)
        records = [process.state.ring.topology for process in cluster.running.values()]
        founded.update(record.cluster_id for record in records if record)

    for _ in range(40):
        if founded and random.random() < 0.1:
            break
        cluster.network.heal()
        for at, one in enumerate(seeds):
            for other in seeds[at + 1 :]:
                if random.random() < 0.4:
                    cluster.network.cut(one, other)
        for machine in machines:
            process = cluster.running.get(machine.name)
            if process is None and random.random() < 0.6:
                cluster.start(machine, **most)
            elif process is not None and random.random() < 0.1:
                cluster.power_cut(process)
        run(random.choice((0.002, 0.1, 1.0, SILENT_SECONDS + 1.0)))

    cluster.network.heal()
    for machine in machines:
        if machine.name not in cluster.running:
            cluster.start(machine, **most)
    run(40.0)
    assert len(founded) == 1
    assert_one_ring(cluster.running.values(), len(names))


# --- the second copy ------------------------------------------------------------------------------


def first_copies(seeds: tuple[str, ...], running: int, **settings: Any) -> int:
    """The owners that acknowledge a put which is made as soon as the founder is ready."""
    cluster = plain_cluster()
    founder, *others = (
        cluster.member(f"n{number + 1}", seeds=seeds, **settings) for number in range(running)
    )
    for member in (founder, *others) if seeds == ("all:1",) else ():
        member.feed(e.SeedResolved("all:1", ("n1:1", "n2:1", "n3:1")))
    cluster.run_until(lambda: founder.ready)
    return len(cluster.ask(founder, put_request()).replicas)


@pytest.mark.slow
def test_the_first_write_has_two_copies_if_the_seeds_name_other_processes() -> None:
    """Directly after two of three seeds had started, a put at ``QUORUM`` had a single copy."""
    assert first_copies(("n1:1", "n2:1", "n3:1"), running=2) == 2
    assert first_copies(("n1:1", "n2:1"), running=2) == 2
    assert first_copies(("all:1",), running=2) == 2


def test_a_founder_begins_alone_if_no_second_copy_is_meant() -> None:
    assert first_copies(("n1:1",), running=1) == 1
    assert first_copies(("n1:1", "n2:1", "n3:1"), running=1, expect_members=1) == 1
    founder = seeking(n=1)
    founder.receive(LINK, NOTHING)
    founder.wait(TICK)
    assert decided(founder.step(e.Tick()))


def test_a_founder_waits_for_a_seed_that_has_answered_and_stopped() -> None:
    founder = seeking()
    founder.receive(LINK, NOTHING)
    founder.wait(60.0)
    assert not decided(founder.step(e.Tick()))
    assert "2 processes are running, and it has found 1" in founder.node.why_not_ready()


@pytest.mark.parametrize(
    ("reason", "after"),
    [(JoinReason.NO_RING, SearchState.SEARCHING), (JoinReason.BUSY, SearchState.JOINING)],
)
def test_a_founder_whose_disk_refuses_the_record_goes_by_what_it_has_heard_meanwhile(reason, after):
    founder = seeking(expect_members=1)
    seeker = founder.node.life.seeker
    founder.receive(LINK, m.JoinAnswer(0, JoinReason.NO_RING, ""))
    seeker.tick(founder.state, founder.state.clock.monotonic())
    founder.receive(LINK, m.JoinAnswer(0, reason, ""))
    assert seeker.search is SearchState.FOUNDING
    founder.step(e.TopologyStored(0))
    assert seeker.search is after


def test_a_founder_whose_disk_hangs_gives_up_a_ring_that_is_gone_and_writes_no_second_record():
    founder = seeking(expect_members=1, leave_on_exit=True)
    seeker, no_ring = founder.node.life.seeker, m.JoinAnswer(0, JoinReason.NO_RING, "")
    founder.receive(LINK, no_ring)
    seeker.tick(founder.state, founder.state.clock.monotonic())
    founder.receive(LINK, m.JoinAnswer(0, JoinReason.BUSY, ""))
    assert seeker.knows_ring
    founder.wait(GONE_SECONDS + 1)
    founder.receive(LINK, no_ring)
    assert seeker.tick(founder.state, founder.state.clock.monotonic()) == []
    assert (seeker.search, seeker.knows_ring) == (SearchState.FOUNDING, False)


def test_a_refused_write_does_not_let_a_former_member_found_a_ring():
    host = seeking(former_ring=(THERE,))
    host.step(e.TopologyStored(0))
    assert host.node.life.seeker.search is SearchState.REJOINING
