"""The old machine of a member that had moved booted again, and served beside the copy."""

from dataclasses import replace

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.joining.record_check import SEARCH_SECONDS, SILENCE_SECONDS
from dynamokv.protocol.membership.joining.seeds import SLOW_SECONDS
from dynamokv.ring.record import withheld
from dynamokv.ring.record_codec import encode
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.membership.joining.test_moves_without_seeds import SEEDLESS
from tests.protocol.membership.joining.test_remembered import production
from tests.protocol.membership.leaving.test_hand_over import STEP_ASIDE, ring_of, stop
from tests.protocol.single_node import SingleNode, of
from tests.ring import rings
from tests.testing.simulation.clusters import cloned, get_of, put, put_of, values

PEER, ELSEWHERE = rings.node_id(1), "moved:1"
SEARCH = e.Connect(b"seed moved:1", ELSEWHERE)


def started(cluster, machine, **settings):
    member = cluster.start(machine, **settings)
    cluster.run_until(lambda: member.ready, 20)
    return member


def move(cluster, member):
    """Returns the old machine, and the member on a copy of its directory."""
    old = cluster.stop(member)
    moved = started(cluster, cloned(cluster, old, "moved"), **SEEDLESS)
    cluster.run(1.0)
    return old, moved


def serves(cluster, member):
    read = get_of("banner", Consistency.ONE, budget_ms=100)
    return member.ready and type(cluster.ask(member, read)) is m.GetDone


def refusals_in(cluster):
    refusals = []
    cluster.watchers.append(lambda _, __, effects: refusals.extend(of(e.JoinFailed, effects)))
    return refusals


def last_of_two():
    """The second of two members has stepped aside, so the first needs nobody for a quorum."""
    ring, first, second = ring_of(2)
    stop(ring, STEP_ASIDE, second)
    return ring.cluster, first, second.machine


@pytest.mark.slow
@pytest.mark.parametrize("has_seed", [False, True])
@pytest.mark.parametrize(("count", "index"), [(2, 0), (2, 1), (3, 0), (5, 4)])
def test_the_old_machine_is_refused_and_never_serves(count, index, has_seed):
    cluster, hosts, _ = production(count)
    old, moved = move(cluster, hosts.pop(index))
    refusals, record = refusals_in(cluster), moved.state.ring.topology
    returned = cluster.start(old, seeds=(hosts[0].address,) * has_seed, remove_after=None)
    cluster.run_until(lambda: refusals or returned.core.life.could_serve)
    assert [(it.reason, ELSEWHERE in it.text) for it in refusals] == [
        (m.JoinReason.DUPLICATE, True)
    ]
    assert moved.state.ring.topology == record
    assert values(cluster, moved, "banner", Consistency.ALL) == ["live"]


@pytest.mark.slow
def test_a_client_of_the_old_machine_gets_no_acknowledgement_while_a_busy_peer_is_asked():
    cluster, first, second = last_of_two()
    client = cluster.client("app", first.address)
    cluster.run(0.5)
    cluster.network.partition([client.address], [second.address, ELSEWHERE])
    old, _ = move(cluster, first)
    second = started(cluster, second)
    cluster.run(1.0)
    cluster.pause(second, frozen=False)
    cluster.start(old, **SEEDLESS)
    cluster.run(0.5)
    assert type(cluster.ask(client, put_of("order", "a lamp", budget_ms=500))) is m.Failed


@pytest.mark.slow
def test_a_client_waits_for_a_member_that_is_still_asking():
    cluster, (only,), _ = production(1)
    client = cluster.client("app", only.address)
    cluster.run(30.0)
    only = cluster.start(cluster.stop(only), seeds=("absent:1",))
    cluster.run(0.5)
    assert not only.ready
    put(cluster, client, "order", "a lamp")


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3])
def test_the_old_machine_stops_when_it_reaches_a_peer_later_and_stays_out_without_it(count):
    cluster, (first, *others), _ = production(count)
    old, moved = move(cluster, first)
    cluster.network.partition([old.address], [ELSEWHERE, *(it.address for it in others)])
    returned = started(cluster, old, **SEEDLESS)
    cluster.run(5.0)
    assert serves(cluster, returned)
    cluster.network.mend(old.address, others[0].address)
    cluster.run_until(lambda: others[0].state.node_id in returned.state.peers.linked)
    cluster.run(0.05)
    assert not serves(cluster, returned)
    cluster.kill(others[0])
    cluster.run(2 * SEARCH_SECONDS)
    assert ELSEWHERE in returned.core.life.meetings.split
    assert [serves(cluster, it) for it in (returned, moved)] == [False, True]


@pytest.mark.slow
@pytest.mark.parametrize("can_meet", [True, False])
def test_a_peer_that_has_missed_the_move_leaves_one_of_the_two_serving(can_meet):
    cluster, first, second = last_of_two()
    old, moved = move(cluster, first)
    if not can_meet:
        cluster.network.cut(old.address, ELSEWHERE)
    both = started(cluster, old, **SEEDLESS), moved
    second = started(cluster, second)
    cluster.run(15.0)
    [winner] = [it for it in both if serves(cluster, it)]
    put(cluster, winner, "order", "a lamp")
    cluster.kill(second)
    cluster.run(2 * SEARCH_SECONDS)
    assert [it for it in both if serves(cluster, it)] == [winner]
    cluster.kill(next(it for it in both if it is not winner))
    second = started(cluster, second.machine)
    cluster.run(1.0)
    assert values(cluster, second, "order") == ["a lamp"]


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("copy_stops", [False, True])
def test_the_old_machine_stops_although_its_epoch_has_passed_the_rings(restarts, copy_stops):
    """It had changed its record while it was alone, and took that of its peer for outdated."""
    cluster, first, second = last_of_two()
    old, moved = move(cluster, first)
    second = started(cluster, second)
    cluster.run(2.0)
    second = started(cluster, cluster.stop(second), **SEEDLESS)
    cluster.run(2.0)
    cluster.network.partition([old.address], [ELSEWHERE, second.address])
    returned, record = started(cluster, old, **SEEDLESS), second.state.ring.record
    while returned.state.ring.epoch <= record.epoch:
        weight = returned.state.settings.weight + 1
        returned = started(cluster, cluster.stop(returned), **SEEDLESS, weight=weight)
    cluster.run(2.0)
    if restarts:
        cluster.stop(returned)
    cluster.network.mend(old.address, second.address)
    if restarts:
        returned = cluster.start(old, **SEEDLESS, weight=weight)
    cluster.run(8.0)
    assert returned.ready != restarts
    assert [serves(cluster, it) for it in (returned, moved, second)] == [False, True, True]
    assert second.state.ring.record == record
    put(cluster, moved, "order", "a lamp")
    if copy_stops:
        cluster.kill(moved)
    cluster.network.mend(old.address, ELSEWHERE)
    cluster.run(10.0)
    assert serves(cluster, returned) == copy_stops
    assert values(cluster, second, "order") == ["a lamp"]


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("pause", [0.0, 2.0])
def test_the_copy_keeps_its_place_when_all_machines_boot(order, pause):
    cluster, (first, *others), _ = production()
    old, moved = move(cluster, first)
    running = {}
    for machine in [old, *map(cluster.kill, (moved, *others))][::order]:
        running[machine.address] = cluster.start(machine, **SEEDLESS, remove_after=None)
        cluster.run(pause)
    cluster.run(6.0)
    assert running.pop(old.address).state.health.refusal
    assert [values(cluster, it, "banner") for it in running.values()] == [["live"]] * 3


@pytest.mark.slow
def test_a_member_moves_back_once_its_copy_has_stopped():
    cluster, (first, second, _), _ = production()
    old, moved = move(cluster, first)
    cluster.network.cut(old.address, ELSEWHERE)
    returned = cluster.start(old, **SEEDLESS)
    cluster.run(2 * SLOW_SECONDS)
    assert not returned.ready
    cluster.kill(moved)
    cluster.run_until(lambda: returned.ready)
    assert values(cluster, returned, "banner") == ["live"]
    assert second.state.ring.address_of(returned.state.node_id) == old.address


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "down", "frozen", "seconds"),
    [
        (1, 0, 0, 0),
        (3, 0, 0, 0),
        (3, 2, 0, 0),
        (3, 0, 1, FOUND_GRACE_SECONDS),
        (2, 0, 1, SLOW_SECONDS),
    ],
)
def test_only_a_peer_that_may_still_answer_delays_a_restart(count, down, frozen, seconds):
    cluster, (first, *others), _ = production(count)
    for other in others[:down]:
        cluster.kill(other)
    for other in others[:frozen]:
        cluster.pause(other)
    cluster.run(5.0)
    began = cluster.now_ns
    started(cluster, cluster.stop(first), **SEEDLESS)
    assert (cluster.now_ns - began) / 1e9 == pytest.approx(seconds, abs=0.15)


def tell(member, epochs_ahead, address=ELSEWHERE, **changes):
    """A peer sends its record, as to a stranger."""
    record = member.state.ring.record
    members = replace(record.members[0], address=address), *record.members[1:]
    epoch = record.epoch + epochs_ahead
    record = replace(record, members=members, epoch=epoch, context_key=b"", **changes)
    return member.receive(PEER, m.TopologyReply(0, encode(record)))


def at_later_epoch():
    member = SingleNode(3)
    member.learn(replace(member.state.ring.record, epoch=9), PEER)
    return member


@pytest.mark.parametrize(("epochs_ahead", "is_superseded"), [(-1, False), (0, True), (1, True)])
def test_a_record_that_has_it_elsewhere_stops_it_unless_it_is_older(epochs_ahead, is_superseded):
    member = at_later_epoch()
    assert SEARCH in tell(member, epochs_ahead)
    tell(member, -1)
    assert (e.Disconnect(SEARCH.peer) in member.after(SEARCH_SECONDS)) != is_superseded
    assert (ELSEWHERE in member.state.health.refusal) == is_superseded


@pytest.mark.slow
@pytest.mark.parametrize("old_host_is_cut_off", [False, True])
def test_a_moved_member_goes_on_when_a_peer_returns_that_has_missed_the_move(old_host_is_cut_off):
    cluster, first, second = last_of_two()
    old, moved = move(cluster, first)
    if old_host_is_cut_off:
        cluster.network.partition([old.address], [ELSEWHERE, second.address])
    refusals = set()
    cluster.watchers.append(lambda *_: refusals.add(moved.state.health.refusal))
    started(cluster, second, **SEEDLESS)
    cluster.run(3 * SILENCE_SECONDS)
    assert refusals == {""}


def test_a_restart_waits_for_a_newer_record_however_long_that_takes():
    member = SingleNode(3, seeds=("absent:1",))
    member.receive(PEER, m.Identified(0, PEER, 9))
    assert not of(e.Ready, member.after(6 * SLOW_SECONDS))
    assert rings.member(1).address in member.node.why_not_ready()
    member.learn(replace(member.state.ring.record, epoch=9), PEER)
    assert of(e.Ready, member.after(0.1))


def test_an_address_that_is_withheld_is_not_asked():
    member = at_later_epoch()
    assert not of(e.Connect, tell(member, 1, withheld(ELSEWHERE)))
    assert member.state.health.refusal


def test_neither_an_ordinary_change_nor_another_ring_stops_a_member_that_serves():
    member = at_later_epoch()
    assert of(e.AskAnonymously, member.receive(PEER, m.Identified(0, PEER, 10)))
    tell(member, 1, member.state.settings.address)
    tell(member, 1, cluster_id=b"r" * 16)
    assert of(e.AskAnonymously, member.after(SILENCE_SECONDS))
    assert not member.state.health.refusal


def test_a_member_that_is_out_asks_for_no_record():
    member = SingleNode(1)
    assert of(e.JoinFailed, tell(member, 1))
    assert not member.receive(PEER, m.Identified(0, PEER, 10))
