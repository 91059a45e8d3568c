"""A ring whose n exceeds its members gives each host a copy, is well, and lets hosts go."""

from dataclasses import replace

import pytest

from dynamokv.cli.check import check
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.health.health_log import WARN_SECONDS
from dynamokv.protocol.membership.leaving.removals import too_few_without
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.testing import Ring
from dynamokv.wire import messages as m

pytestmark = pytest.mark.slow

AFTER = 10
KEYS = [f"key {number}" for number in range(12)]


def ring_of(hosts, **settings):
    ring = Ring(hosts, n=9, partitions=4, remove_after=AFTER, leave_on_exit=True, **settings)
    ring.advance(2)
    write(ring[0], "first")
    return ring


def write(member, value):
    for key in KEYS:
        member.update(key, lambda _: value, resolver="latest")


def process(member):
    return member.session.process


def until_well(ring, member, copies, value="first"):
    """The ring has one copy on each of this many hosts, and every acknowledged write."""

    def is_whole():
        status = member.status()
        found = len(status["members"]), status["replicas"], status["replicas_max"]
        return found == (copies,) * 3 and not status["changes"]

    ring.cluster.run_until(is_whole, 90, every=0.5)
    ring.advance(2)
    passes, lines = check(member.status(), member, [], [])
    assert passes, lines
    assert "is well" in lines[0]
    assert [member.get(key, consistency="ALL") for key in KEYS] == [value] * len(KEYS)
    return lines


def exit_together(ring, hosts):
    """Each hands over, and stops as soon as that has ended."""
    calls = dict.fromkeys(map(process, hosts), 10**6)
    for host, ticket in calls.items():
        request = m.ManageRequest(0, 0, 0, m.Management.HAND_OVER, [host.address], 0, False)
        host.feed(e.Manage(ticket, request))

    def have_ended():
        for host in [it for it, ticket in calls.items() if ticket in it.replies]:
            assert type(host.replies[calls.pop(host)]) is m.StatusReply
            ring.cluster.stop(host)
        return not calls

    ring.cluster.run_until(have_ended, 30, every=0.05)


def test_each_new_host_gets_a_copy_and_three_hosts_are_well():
    with ring_of(3) as ring:
        assert "copies of each key: 3 (up to 9 with more members)" in until_well(ring, ring[0], 3)
        for copies in (4, 5):
            ring.add()
            until_well(ring, ring[0], copies)
        ring.advance(WARN_SECONDS + 2)
        assert not any(it.status()["lacks_copies"] for it in ring)
        assert not [text for it in ring for text in process(it).reports if "degraded" in text]


def test_a_new_host_says_that_it_is_joining_until_it_has_every_copy():
    """It is ready long before, and the record does not tell its moves from those of a raise."""
    with Ring(4, n=9, partitions=4) as ring:
        state, said = process(host := ring[3]).state, []
        whole = state.ring.record
        others = tuple(it for it in whole.owners[0] if it != state.node_id)
        for step, owned in enumerate((0, 1, 4, 1), start=1):
            owners = (*whole.owners[:owned], *[others] * (4 - owned))
            state.adopt(replace(whole, epoch=whole.epoch + step, owners=owners))
            said.append((state.is_arriving, host.status()["members"][host.node_id]["joining"]))
        assert said[1:] == [(False, True), (False, False), (False, False)]


def test_a_scale_in_from_nine_to_three_keeps_the_writes_that_only_the_leavers_have():
    with ring_of(9) as ring:
        leaving, staying = ring.nodes[:6], ring.nodes[6:]
        ring.partition(staying)
        ring.advance(2)
        write(leaving[0], "second")
        ring.heal()
        exit_together(ring, leaving)
        until_well(ring, staying[0], 3, "second")


@pytest.mark.parametrize(("hosts", "dead", "leaving"), [(5, 2, 1), (6, 1, 3), (7, 3, 2)])
def test_hosts_leave_beside_dead_ones_without_taking_the_quorum(hosts, dead, leaving):
    with ring_of(hosts) as ring:
        nodes = ring.nodes
        spare = sorted(nodes, key=lambda it: it.status()["members"][it.node_id]["voter"])
        for host in spare[:dead]:
            ring.crash(host)
        ring.advance(2)
        write(spare[-1], "second")
        exit_together(ring, spare[dead : dead + leaving])
        assert [spare[-1].get(key) for key in KEYS] == ["second"] * len(KEYS)
        write(spare[-1], "third")


@pytest.mark.parametrize(("hosts", "dead"), [(4, 1), (5, 2), (7, 3)])
def test_dead_hosts_are_removed_one_after_the_other(hosts, dead):
    """They stayed until n others were up. The last of three also stayed if it was judged by the
    smaller quorum that the earlier removals had left."""
    with ring_of(hosts) as ring:
        first, *_ = nodes = ring.nodes
        for host in nodes[-dead:]:
            ring.crash(host)
            ring.advance(AFTER * 0.45)
        write(first, "second")
        until_well(ring, first, hosts - dead, "second")


@pytest.mark.parametrize(
    ("n", "gap", "restarts"), [(9, 0.4, False), (7, 0.4, False), (5, 0.7, False), (5, 0.7, True)]
)
def test_hosts_that_die_one_by_one_are_all_removed(n, gap, restarts):
    """Those that had been removed added up to a quorum, so one dead host stayed an owner."""
    with Ring(9, n=n, partitions=4, remove_after=2 * AFTER) as ring:
        first, *others = ring.nodes
        write(first, "first")
        for host in others[:2:-1]:
            ring.crash(host)
            ring.advance(2 * AFTER * gap)
            if restarts:
                ring.crash(first)
                ring.restart(first)
        until_well(ring, first, 4)


def test_a_host_that_died_in_a_smaller_ring_is_removed_after_a_later_one():
    """It kept the quorum of three owners, which the later one filled for ever."""
    with Ring(3, n=9, partitions=4, remove_after=6 * AFTER) as ring:
        write(first := ring[0], "first")
        ring.crash(ring[2])
        hosts = [ring.add() for _ in range(3)]
        ring.cluster.run_until(lambda: first.status()["replicas"] == 6, 3 * AFTER, every=0.5)
        ring.advance(AFTER / 2)
        ring.crash(hosts[0])
        ring.advance(6 * AFTER)
        until_well(ring, first, 4)


def test_three_hosts_stay():
    with ring_of(3) as ring:
        ring.crash(ring[2])
        ring.advance(4 * AFTER)
        status = ring[0].status()
        assert "needs at least 3 members" in "".join(status["away"].values())
        assert status["degraded_because"].endswith("down to 2 of 3 copies")
        ring.add()
        until_well(ring, ring[0], 3)


def test_a_host_is_spare_while_three_others_stay():
    with ring_of(4) as ring:
        state, host = process(ring[0]).state, process(ring[3]).state.node_id
        assert not too_few_without(state.peers, state.ring.record, host)
        ring.crash(ring[1])
        ring.advance(2)
        assert "only 2 others" in too_few_without(state.peers, state.ring.record, host)
        assert ring[0].status()["degraded_because"].endswith("down to 3 of 4 copies")


def test_a_host_stays_while_it_may_be_one_of_a_whole_write_quorum_that_is_missing():
    """Five owners have a write quorum of three, whatever n is."""
    with ring_of(5) as ring:
        first, second, _, *dead = ring.nodes
        for host in dead:
            ring.crash(host)
        ring.advance(AFTER / 2)
        process(second).core.catching_up._has_caught_up = lambda _: False
        process(second).state.health.on_lost_writes(range(4), DoubtCause.DAMAGE)
        ring.advance(3 * AFTER)
        assert ["last copy" in it for it in first.status()["away"].values()] == [True, True]
