"""Links and verdicts in a whole node: who is probed, where requests go, who returned."""

from __future__ import annotations

import pytest

from dynamokv.causality.hlc import HybridClock, time_at
from dynamokv.limits import SLOW_MISSES_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.membership.failure_detector.gossip import Update, columns
from dynamokv.protocol.membership.failure_detector.members import DetectorSettings, MemberVerdict
from dynamokv.protocol.membership.failure_detector.reachability import (
    CLEAN_STOP,
    NO_NOTICE,
    next_boot,
)
from dynamokv.ring.service import GroupService
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages.probes import BOOT_MS_MAX, Probe, ProbeAck, ProbedState, ProbeFor
from tests.protocol.single_node import Bench, SingleNode, of, sent
from tests.ring import rings
from tests.ring.records import ids, joint_with, newcomer, owned_by, ring_record

DEFAULT = DetectorSettings()


def word(
    of: NodeId, reported: int = ProbedState.ALIVE, *, by: NodeId | None = None, lag: int = 0
) -> Update:
    return Update(of, START_MS, 0, reported, lag, by or of)


def ack(lone: SingleNode, peer: NodeId, *more: Update) -> list[Effect]:
    """This peer answers the last probe that it got."""
    probe = [s.message for s in lone.probes if s.peer == peer and type(s.message) is Probe][-1]
    return lone.receive(peer, ProbeAck(probe.id, *columns([word(peer), *more])))


def answering(count: int = 3) -> SingleNode:
    """A member whose peers all have answered."""
    lone = SingleNode(count)
    for peer in lone.peers:
        ack(lone, peer)
    assert lone.state.peers.slow == set()
    return lone


def reports(effects: list[Effect]) -> list[str]:
    return [effect.text for effect in of(e.Report, effects)]


# --- who is where ---------------------------------------------------------------------------------


def test_a_link_is_probed_and_an_answer_makes_its_member_up() -> None:
    lone = SingleNode()
    first, second = lone.peers
    assert lone.state.peers.linked == lone.state.peers.up == {lone.me, first, second}
    assert lone.state.peers.slow == {first, second}, "no member has answered yet"
    assert reports(ack(lone, first)) == [
        f"member {lone.state.ring.address_of(first)} is up: answers"
    ]
    assert lone.state.peers.slow == {second}
    assert lone.state.peers.up == {lone.me, first, second}


def test_a_member_is_silent_from_an_overdue_probe_until_its_answer() -> None:
    lone = SingleNode()
    peer, is_silent = lone.peers[0], lone.node.reach.is_silent
    assert peer in lone.state.peers.slow
    assert not is_silent(peer), "its link is merely new"
    for _ in range(30):
        lone.after(0.1)
    assert is_silent(peer)
    ack(lone, peer)
    assert not is_silent(peer)


def test_a_link_that_breaks_takes_its_member_away_at_once() -> None:
    lone = answering()
    peer = lone.peers[0]
    effects = lone.step(e.PeerDown(peer))
    assert lone.state.peers.up == lone.state.peers.linked == {lone.me, lone.peers[1]}
    [text] = reports(effects)
    assert text.startswith(f"member {lone.state.ring.address_of(peer)} is down: {NO_NOTICE}")
    assert ProbeFor in {type(probe.message) for probe in lone.probes}, "do others reach it?"


def test_a_shutdown_notice_tells_a_clean_stop_from_a_crash() -> None:
    lone = answering()
    peer, notice = lone.peers[0], m.Refused.closing(0)
    lone.receive(peer, notice)
    assert reports(lone.step(e.PeerDown(peer)))[0].endswith(CLEAN_STOP)
    lone.receive(peer, notice)  # a late one says nothing about the next run
    lone.step(e.PeerUp(peer))
    assert reports(lone.step(e.PeerDown(peer)))[0].endswith(NO_NOTICE)


def test_an_accuser_is_named_by_its_address() -> None:
    lone = answering()
    suspect, accuser = lone.peers
    lone.wait(0.01)
    [text] = reports(ack(lone, accuser, word(suspect, ProbedState.SUSPECT, by=accuser)))
    assert text.endswith(lone.state.ring.address_of(accuser))


def test_who_does_not_answer_over_a_link_that_works_is_slow_and_up() -> None:
    lone = answering()
    held, other = lone.peers
    for _ in range(8):
        lone.after(max(0.0, lone.node.next_deadline() - lone.state.clock.monotonic()))
        ack(lone, other)
    assert lone.state.peers.slow == {held}
    assert held in lone.state.peers.up
    assert lone.state.counters["peers_slow"] == 1
    assert lone.node.reach.member_status(held).why == "does not answer in time"
    assert lone.node.reach.member_status(held).since > lone.node.reach.member_status(other).since
    # It returns, and answers all that it was asked.
    assert reports(ack(lone, held)) == [f"member {lone.state.ring.address_of(held)} is up: answers"]
    assert lone.state.peers.slow == set()


def test_only_serving_members_probe_and_all_answer() -> None:
    newcomer = SingleNode(up=[], address="the ring does not know it yet:1")
    assert not newcomer.node.ready
    peer = newcomer.peers[0]
    newcomer.step(e.PeerUp(peer))
    newcomer.after(5.0)
    assert newcomer.probes == []
    assert newcomer.state.peers.up == {newcomer.me, peer}
    assert newcomer.state.peers.slow == set()
    assert newcomer.node.reach.member_status(peer)[:2] == (MemberVerdict.UP, "linked")
    assert newcomer.node.reach.member_status(newcomer.peers[1]).verdict is MemberVerdict.DOWN
    assert newcomer.node.reach.loop_lag_of(peer) == 0.0
    effects = newcomer.receive(peer, Probe(7, False, *columns([word(peer)])))
    assert reports(effects) == []
    [answer] = newcomer.probes
    assert (answer.peer, type(answer.message)) == (peer, ProbeAck)


def test_a_life_says_nothing_before_it_is_written_down() -> None:
    """Otherwise the next one, which knows nothing of it, would begin at the same moment."""
    topology = ring_record(3, partitions=8)
    starting = Bench(rings.member(0).node_id, topology, address=rings.member(0).address)
    peer = topology.members[1].node_id
    starting.step(e.PeerUp(peer))
    starting.receive(peer, Probe(7, False, *columns([word(peer)])))
    assert starting.probes == []
    starting.durable()
    starting.receive(peer, Probe(8, False, *columns([word(peer)])))
    answers = [probe.message for probe in starting.probes if type(probe.message) is ProbeAck]
    assert [answer.id for answer in answers] == [8]


def test_who_has_another_address_is_not_ready_and_heard_without_a_link_is_not_up() -> None:
    lone = SingleNode(up=[0])
    ack(lone, lone.peers[0])
    silent = lone.peers[1]
    lone.receive(silent, Probe(7, False, *columns([word(silent, lag=40)])))
    assert silent not in lone.state.peers.up
    assert lone.node.reach.member_status(silent)[:2] == (MemberVerdict.DOWN, "no link to it yet")
    assert lone.node.reach.loop_lag_of(silent) == 0.04
    assert lone.node.reach.loop_lag_of(lone.me) == 0.0


def test_a_probe_that_never_left_is_as_good_as_a_link_that_broke() -> None:
    lone = SingleNode(up=[0])
    ack(lone, lone.peers[0])
    silent = lone.peers[1]
    lone.after(1.0)
    lone.after(1.0)
    [probe] = [s.message for s in lone.probes if s.peer == silent and type(s.message) is Probe][:1]
    lone.step(e.Undelivered(silent, probe))
    assert lone.node.reach.member_status(silent)[:2] == (MemberVerdict.DOWN, "no link to it")
    before = len(lone.probes)
    lone.step(e.Undelivered(silent, probe))
    lone.step(e.Undelivered(lone.peers[0], probe))
    lone.step(e.Undelivered(lone.peers[0], ProbeAck(7, *columns([word(lone.me)]))))
    lone.step(e.Undelivered(b"stranger", probe))
    assert len(lone.probes) == before
    assert lone.state.counters["undelivered"] == 0


def test_a_topology_brings_and_takes_members() -> None:
    lone = SingleNode(n=4)
    new = rings.node_id(7)
    lone.learn(lone.topology.with_member(newcomer(7)))
    lone.step(e.PeerUp(new))
    assert {probe.peer for probe in lone.probes} >= {new}
    assert new in lone.state.peers.up


# --- returns --------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_member_that_comes_up_is_reported_to_repair_and_handoff() -> None:
    lone = answering()
    peer = lone.peers[0]
    seen: list[NodeId] = []

    def made_good(peer: NodeId) -> list[Effect]:
        seen.append(peer)
        return [e.Report("hints", "INFO", "delivered")]

    lone.node.reach.on_return.append(made_good)
    lone.step(e.PeerDown(peer))
    assert peer not in lone.state.peers.returned
    effects = lone.step(e.PeerUp(peer))
    assert seen == [peer]
    assert "delivered" in reports(effects)
    assert lone.state.peers.returned == {peer: lone.state.clock.monotonic()}
    ack(lone, peer)
    assert seen == [peer], "once"


def test_a_member_that_was_slow_for_long_is_reported_without_further_reads() -> None:
    lone = answering()
    late, _ = lone.peers
    seen: list[NodeId] = []

    def made_good(peer: NodeId) -> list[Effect]:
        seen.append(peer)
        return []

    lone.node.reach.on_return.append(made_good)
    for at, (seconds, told) in enumerate(((0.9, []), (1.1, [late]))):
        for pause, reported in ((seconds, ProbedState.SLOW), (0.0, ProbedState.ALIVE)):
            own = word(late, reported)._replace(counter=2 * at + 2 - (reported == ProbedState.SLOW))
            lone.receive(late, Probe(1, False, *columns([own])))
            assert lone.state.peers.slow == ({late} if reported == ProbedState.SLOW else set())
            lone.wait(pause)
        assert seen == told
    assert lone.state.peers.returned == {}


def test_who_was_declared_down_and_answers_after_all_has_returned() -> None:
    """No member is declared down while its link works. If one ever is, its answer is a return."""
    lone = answering()
    peer, other = lone.peers
    known = lone.node.reach.detector.member_table.peers[peer]
    known.linked = False
    lone.receive(
        other, Probe(9, False, *columns([word(other), word(peer, ProbedState.DOWN, by=other)]))
    )
    assert peer in lone.state.peers.linked
    assert peer not in lone.state.peers.up
    lone.state.peers.returned.clear()
    known.linked = True
    lone.receive(peer, Probe(10, False, *columns([word(peer)])))
    assert peer in lone.state.peers.up
    assert peer in lone.state.peers.returned


# --- requests -------------------------------------------------------------------------------------


def slow(lone: SingleNode, *peers: NodeId) -> None:
    for peer in peers:
        lone.receive(
            peer,
            Probe(
                1,
                False,
                *columns([word(peer)._replace(counter=1, state=ProbedState.SLOW, lag_ms=900)]),
            ),
        )
    assert lone.state.peers.slow == set(peers)


def test_reads_ask_slow_owners_last() -> None:
    lone = answering()
    for number in range(6):
        slow(lone, lone.peers[0])
        effects = lone.get(ticket=number)
        assert set(sent(m.Fetch, effects)) == {lone.peers[1]}


def test_a_quorum_is_as_large_as_ever_and_writes_go_to_the_slow_too() -> None:
    lone = answering()
    slow(lone, *lone.peers)
    assert set(sent(m.Replicate, lone.put())) == set(lone.peers)
    assert len(sent(m.Fetch, lone.get(ticket=2, level=Consistency.ALL))) == 2


def test_who_is_late_for_a_read_is_probed_at_once_and_not_for_each() -> None:
    lone = answering()
    lone.wait(DEFAULT.answer_within)
    asked = list(sent(m.Fetch, lone.get(ticket=1)))
    assert len(asked) == 1
    lone.get(ticket=2)
    lone.get(ticket=3)
    lone.probes.clear()
    lone.after(0.04)
    assert asked[0] in [probe.peer for probe in lone.probes]
    assert len({probe.peer for probe in lone.probes}) == len(lone.probes)
    assert lone.state.peers.late == {}


def late_but_answering(reads_take: float) -> tuple[SingleNode, NodeId, int]:
    """A peer has answered one read 40 ms ago, and is late for another, whose id is returned."""
    lone = answering(2)
    [peer] = lone.peers
    lone.after(DEFAULT.period)
    ack(lone, peer)
    lone.node.reach.detector.settings = DetectorSettings(period=1000.0)
    lone.after(DEFAULT.period)
    ack(lone, peer)
    lone.wait(DEFAULT.answer_within)
    lone.state.load.hedging.adapt([reads_take])
    first, second = (sent(m.Fetch, lone.get(ticket=it))[peer].id for it in (1, 2))
    lone.receive(peer, m.DigestMatch(first))
    lone.probes.clear()
    lone.after(0.04)
    return lone, peer, second


def test_a_busy_member_that_keeps_answering_is_not_probed() -> None:
    lone, peer, late = late_but_answering(reads_take=0.1)
    lone.receive(peer, m.DigestMatch(late))
    lone.after(0.07)
    assert (lone.probes, lone.state.peers.late) == ([], {})


@pytest.mark.parametrize(("reads_take", "silence"), [(0.1, 0.1), (5.0, DEFAULT.answer_within / 2)])
def test_a_busy_member_that_falls_silent_is_probed(reads_take: float, silence: float) -> None:
    lone, peer, _ = late_but_answering(reads_take)
    left = lone.node.reach.due - lone.state.clock.monotonic()
    assert (lone.probes, left) == ([], pytest.approx(silence - 0.04))
    lone.after(left + 0.001)
    lone.after(DEFAULT.answer_within + 0.001)
    assert lone.state.peers.slow == {peer}


def test_the_deadline_for_a_late_member_moves_only_in_a_tick() -> None:
    lone, peer, _ = late_but_answering(reads_take=0.1)
    due = lone.node.reach.due
    lone.state.load.hedging.adapt([0.001])
    lone.state.load.answer_times.forget(peer)
    assert lone.node.reach.due == due


def test_where_reads_are_quick_an_answer_delays_no_probe() -> None:
    lone, peer, _ = late_but_answering(reads_take=0.001)
    assert [probe.peer for probe in lone.probes] == [peer]


def test_a_forward_prefers_owners_that_are_not_slow() -> None:
    lone = answering(5)
    name = lone.name(mine=False)
    owners = lone.state.ring.locate(name)[1]
    slow(lone, *owners[1:])
    for number in range(4):
        effects = lone.put(names=[name], ticket=number)
        assert set(sent(m.PutRequest, effects)) == {owners[0]}


# --- the boot time --------------------------------------------------------------------------------


def test_a_life_starts_after_everything_that_the_one_before_can_have_used() -> None:
    """Otherwise old gossip could overrule what the restarted member says."""
    lone = SingleNode()
    boot_ms = lone.node.reach.detector.member_table.own.boot_ms
    assert boot_ms == START_MS
    # Also after a clean stop, and although the clock was set back: its ceiling is the last time.
    lone.step(e.Stop())
    assert lone.state.hybrid.last >= time_at(boot_ms) - 1


def test_a_clock_that_was_set_back_or_ends() -> None:
    state = SingleNode().state
    state.hybrid = HybridClock(last=time_at(START_MS + 5000), drift_max_ms=1)
    assert next_boot(state).boot_ms == START_MS + 5002
    assert next_boot(state).boot_ms == START_MS + 5003
    state.hybrid = HybridClock(last=time_at(BOOT_MS_MAX), drift_max_ms=1)
    assert next_boot(state).boot_ms == BOOT_MS_MAX


# --- which levels can be had ----------------------------------------------------------------------

QUORUM, ONE, TWO, THREE, ALL = int(Consistency.QUORUM), 1, 2, 3, int(Consistency.ALL)


def levels(lone: SingleNode) -> list[int]:
    return GroupService(lone.topology, lone.node.reach.answering()).levels()


def test_a_lone_member_reaches_its_own_quorum() -> None:
    assert levels(SingleNode(1)) == [QUORUM, ONE, ALL]


def test_levels_follow_who_is_up() -> None:
    lone = answering()
    assert levels(lone) == [QUORUM, ONE, TWO, THREE, ALL]
    lone.step(e.PeerDown(lone.peers[0]))
    assert levels(lone) == [QUORUM, ONE, TWO]
    lone.step(e.PeerDown(lone.peers[1]))
    assert levels(lone) == [ONE]


def test_in_a_larger_ring_every_partition_counts() -> None:
    lone = answering(5)
    for peer in lone.peers[:2]:
        lone.step(e.PeerDown(peer))
    assert levels(lone) == [ONE]


def test_a_member_that_stays_slow_does_not_answer() -> None:
    lone = SingleNode(2)
    assert lone.state.peers.slow == set(lone.peers)
    assert QUORUM in levels(lone), "it has not been asked for long"
    lone.wait(SLOW_MISSES_SECONDS)
    assert levels(lone) == [ONE]


def test_in_a_joint_move_a_level_has_to_be_in_reach_of_both_groups() -> None:
    """With the next owners alone, two of three would do."""
    ring = owned_by(ring_record(3, partitions=8), *ids(0, 1))
    lone = SingleNode(topology=joint_with(ring, *ids(0, 1, 2)))
    assert levels(lone) == [QUORUM, ONE, TWO, ALL]
    lone.step(e.PeerDown(rings.node_id(1)))
    assert levels(lone) == [ONE]
