"""Of two rings at the same seeds, one that was never written to yields, and no other does."""

from __future__ import annotations

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.protocol import effects as e
from dynamokv.protocol.membership.joining.seed_check import RIVAL_SECONDS
from dynamokv.protocol.membership.joining.yielding import ATTEMPT_SECONDS, SEAL_SECONDS, YIELDS
from dynamokv.wire import keys as row_keys
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import Action
from dynamokv.wire.features import FEATURE_LEVEL
from dynamokv.wire.rivals import Rival, Yield, YieldStep
from tests.protocol.cluster import plain_cluster
from tests.protocol.membership.joining.test_shared_seeds import assert_one_ring
from tests.protocol.single_node import SingleNode, of, put_request, sent
from tests.ring import rings
from tests.support.data_loss import kill_and_wipe
from tests.testing.simulation.clusters import put, values
from tests.wire.test_schema import atomic

SEEDS = ("n1:1", "n2:1", "n3:1")
SECOND, THIRD = rings.node_id(1), rings.node_id(2)
SEED, LINK = "old:1", b"seed old:1"
PREPARE, COMMIT = (Yield(7, step, SEED) for step in (YieldStep.PREPARE, YieldStep.COMMIT))


def two_rings(seed=0, *, is_written=True):
    """The stopped machine of a host that ran alone, and the ring of two new hosts."""
    cluster = plain_cluster(seed)
    old = cluster.member("n3")
    cluster.run(0.5)
    if is_written:
        put(cluster, old, "session", "ada")
    cluster.stop(old)
    new = [cluster.member(name, seeds=SEEDS) for name in ("n1", "n2")]
    cluster.run(4.0)
    assert_one_ring(new, 2)
    return cluster, old.machine, new


def successors(hosts):
    return [host.core.life.yielding.successor for host in hosts]


def test_new_hosts_that_started_first_join_the_old_one():
    cluster, machine, new = two_rings()
    hosts = [cluster.start(machine, seeds=SEEDS)]
    cluster.run(1.0)
    assert [host.refused for host in new] == [[YIELDS]] * 2
    for host in new:
        assert host.core.life.rejoins
        former = host.core.life.ring_addresses
        hosts.append(cluster.start(kill_and_wipe(cluster, host), former_ring=former))
    cluster.run(5.0)
    assert_one_ring(hosts)
    assert [values(cluster, host, "session") for host in hosts] == [["ada"]] * 3


def test_another_ring_at_its_old_address_does_not_stop_a_member_that_has_moved():
    """It took that process for a copy of itself."""
    cluster = plain_cluster()
    machine = cluster.stop(cluster.ring(1)[0])
    cluster.start(cluster.machine("other", address=machine.address))
    moved = cluster.start(machine, address="n2:1", seeds=())
    cluster.run(5.0)
    assert moved.ready


def test_a_member_that_has_yielded_knows_it_after_a_power_cut():
    cluster, machine, new = two_rings()
    cluster.start(machine, seeds=SEEDS)
    cluster.run(1.0)
    assert cluster.start(cluster.power_cut(new[0])).refused == [YIELDS]


@pytest.mark.slow
def test_of_two_unwritten_rings_exactly_one_yields():
    outcomes = set()
    for seed in range(6):
        cluster, machine, new = two_rings(seed, is_written=False)
        old = cluster.start(machine, seeds=SEEDS)
        cluster.run(2.0)
        outcomes.add(tuple(map(bool, successors([old, *new]))))
    assert outcomes == {(True, False, False), (False, True, True)}


def test_two_written_rings_both_stay():
    cluster, machine, new = two_rings()
    put(cluster, new[0], "session", "bob")
    old = cluster.start(machine, seeds=SEEDS)
    cluster.run(1.0)
    assert "cannot merge" in old.refused[0]
    assert not any(successors([old, *new]))
    assert values(cluster, new[1], "session") == ["bob"]


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("write", [put_request()._replace(level=1), atomic(Action.WRITE)])
def test_a_write_at_any_moment_is_refused_or_keeps_the_whole_ring(write):
    outcomes = set()
    for step in range(8):
        cluster, machine, new = two_rings()
        for host in new:
            host.state.features.levels |= dict.fromkeys(host.state.member_ids, FEATURE_LEVEL)
        cluster.start(machine, seeds=SEEDS)
        cluster.run(0.0015 + step * 0.0003)
        is_done = type(cluster.ask(new[step % 2], write)) is not m.Failed
        cluster.run(0.3)
        if is_done:
            assert successors(new) == ["", ""]
        assert len({*successors(new)}) == 1
        outcomes.add(is_done)
    assert outcomes == {True, False}


# --- one member -----------------------------------------------------------------------------------


def unwritten(count=3, **settings):
    member = SingleNode(count, **{"seeds": (SEED,), **settings})
    member.state.slow.clear()
    member.state.features.levels |= dict.fromkeys((SECOND, THIRD), FEATURE_LEVEL)
    return member


def meet(member, **changes):
    ring = member.state.topology
    rival = Rival(True, ring.cluster, ring.partitions, ring.n, True, b"\xff" * 16, SEED, True)
    return member.receive(LINK, rival._replace(**changes))


def steps(effects):
    return [message.step for message in sent(Yield, effects).values()]


def vote(member):
    return sent(Yield, meet(member))[SECOND]._replace(step=YieldStep.PREPARED)


def takes_writes(member):
    return bool(of(e.Write, member.step(e.Request(1, put_request()))))


def test_it_needs_the_vote_of_every_member():
    member = unwritten()
    yes = vote(member)
    assert member.receive(SECOND, yes) == []
    assert member.receive(THIRD, yes._replace(attempt=0)) == []
    assert member.receive(rings.node_id(9), COMMIT) == []
    assert steps(member.receive(THIRD, yes)) == [YieldStep.COMMIT] * 2
    assert member.receive(SECOND, COMMIT) == []


def test_a_member_that_has_not_met_the_other_ring_follows_the_commit():
    member = unwritten()
    member.receive(SECOND, PREPARE)
    assert of(e.JoinFailed, member.receive(SECOND, COMMIT))
    assert member.node.life.ring_addresses == (SEED,)


def test_a_late_vote_does_not_count():
    member = unwritten(2)
    yes = vote(member)
    member.after(ATTEMPT_SECONDS)
    assert member.receive(SECOND, yes) == []


def test_a_sealed_member_takes_no_write_until_its_seal_lapses():
    member = unwritten()
    assert steps(member.receive(SECOND, PREPARE)) == [YieldStep.PREPARED]
    member.after(ATTEMPT_SECONDS)
    assert not takes_writes(member)
    replicate = sent(m.Replicate, unwritten().step(e.Request(1, put_request())))[SECOND]
    assert sent(m.Refused, member.receive(THIRD, replicate))
    member.after(SEAL_SECONDS)
    assert takes_writes(member)
    assert not of(e.JoinFailed, member.receive(SECOND, COMMIT))


def test_a_call_waits_for_the_decision():
    member = unwritten(restart_seconds=0.5)
    member.after(0.6)
    member.receive(SECOND, PREPARE)
    assert member.step(e.Request(1, put_request())) == []
    member.receive(SECOND, PREPARE._replace(step=YieldStep.VETO))
    [again] = of(e.Requeue, member.after(0.1))
    assert of(e.Write, member.step(again.event))


def test_the_successor_is_stored_in_its_documented_format():
    [write] = of(e.Write, unwritten().receive(SECOND, COMMIT))
    assert list(write.rows) == [(b"\xff\xff\x00successor", b"old:1")]


def test_a_veto_lifts_the_seal_for_good():
    member = unwritten()
    assert member.receive(SECOND, vote(member)._replace(step=YieldStep.VETO)) == []
    assert meet(member) == []
    assert takes_writes(member)


ROW = row_keys.row_key(0, b"\0key")


@pytest.mark.parametrize("row", [ROW, row_keys.hint_row(THIRD, ROW), row_keys.horizon_row(0)])
def test_any_trace_of_a_write_is_a_veto(row):
    member = unwritten()
    member.state.reader.stage([(row, b"trace")])
    assert steps(member.receive(SECOND, PREPARE)) == [YieldStep.VETO] * 2


def test_a_write_that_has_no_row_yet_is_a_veto():
    member = unwritten()
    member.step(e.Request(1, atomic(Action.WRITE)))
    assert steps(member.receive(SECOND, PREPARE)) == [YieldStep.VETO] * 2


def test_a_store_that_cannot_be_read_is_a_veto(monkeypatch):
    def scan(*_):
        raise CorruptionError("damaged")

    member = unwritten()
    monkeypatch.setattr(member.state.reader, "scan", scan)
    assert steps(member.receive(SECOND, PREPARE)) == [YieldStep.VETO] * 2


@pytest.mark.parametrize(
    "other", [{"cluster": "staging"}, {"n": 5}, {"partitions": 64}, {"durable": False}]
)
def test_it_does_not_yield_to_a_ring_that_it_could_not_join(other):
    assert meet(unwritten(), **other) == []


@pytest.mark.parametrize("settings", [{"seeds": ()}, {"durable": False}])
def test_a_member_without_seeds_or_directory_stays(settings):
    assert meet(unwritten(**settings)) == []


def test_a_member_of_an_earlier_release_is_not_asked():
    member = unwritten()
    member.state.features.levels[THIRD] = 5
    assert meet(member) == []


def test_a_member_that_is_away_is_waited_for_unless_it_has_gone_over():
    member = unwritten(2)
    member.step(e.PeerDown(SECOND))
    assert meet(member) == []
    member.receive(SECOND, m.WrongCluster("test"))
    assert of(e.JoinFailed, meet(member))


def test_the_old_host_serves_and_asks_on_while_the_other_ring_has_yet_to_yield():
    member = unwritten(1)
    member.state.reader.stage([(ROW, b"trace")])
    member.receive(LINK, m.WrongCluster("test"))
    meet(member, stays=False)
    assert of(e.AskAnyRing, member.after(RIVAL_SECONDS))
    assert member.node.ready
    assert not member.node.life.seed_check.is_outnumbered
