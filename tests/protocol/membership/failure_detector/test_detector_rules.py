"""The rules of ``failure_detector.detector``, one at a time."""

from __future__ import annotations

from random import Random

import pytest

from dynamokv.protocol.membership.failure_detector.detector import FailureDetector, Outgoing
from dynamokv.protocol.membership.failure_detector.gossip import (
    NEVER,
    Dissemination,
    Incarnation,
    Update,
    columns,
    updates_of,
)
from dynamokv.protocol.membership.failure_detector.members import (
    DetectorSettings,
    MemberTable,
    MemberVerdict,
    Peer,
    Suspicion,
)
from dynamokv.protocol.membership.failure_detector.probes import Health, Lateness, Turns
from dynamokv.types import NodeId
from dynamokv.wire.messages.probes import (
    BOOT_MS_MAX,
    COUNTER_MAX,
    Probe,
    ProbeAck,
    ProbedState,
    ProbeFor,
    ProbeNack,
)
from tests.ring.rings import node_id

ME, A, B, C, D = IDS = [node_id(number) for number in range(5)]
STRANGER = node_id(99)
BOOT = Incarnation(1000, 0)
DEFAULT = DetectorSettings()


def word(id: NodeId, counter: int = 0, state: ProbedState = ProbedState.ALIVE) -> Update:
    return Update(id, BOOT.boot_ms, counter, state, 0, id)


def accusation(
    id: NodeId, by: NodeId, counter: int = 0, state: ProbedState = ProbedState.SUSPECT
) -> Update:
    return Update(id, BOOT.boot_ms, counter, state, 0, by)


def ring(*ids: NodeId, linked: bool = True) -> FailureDetector:
    """One member, at time 0, that heard of all others."""
    life = FailureDetector(ME, BOOT, Random(7))
    life.members([ME, *ids], 0.0)
    for id in ids:
        if linked:
            life.on_link(id, True, 0.0)
        life.on_message(id, ack(id, 0), 0.0)
    return life


def ack(id: NodeId, probe: int, *news: Update) -> ProbeAck:
    return ProbeAck(probe, *columns([word(id), *news]))


def probes(out: Outgoing, to: NodeId) -> list[Probe]:
    return [m for peer, m in out if peer == to and type(m) is Probe]


def asked_for(out: Outgoing, target: NodeId) -> list[tuple[NodeId, int]]:
    return [(peer, m.id) for peer, m in out if type(m) is ProbeFor and m.target == target]


# --- news -----------------------------------------------------------------------------------------


def test_incarnations_have_an_order_and_an_end() -> None:
    assert Incarnation(5, 7).next() == (5, 8)
    assert Incarnation(5, COUNTER_MAX).next() == (6, 0)
    last = Incarnation(BOOT_MS_MAX, COUNTER_MAX)
    assert last.next() == last
    assert NEVER < Incarnation(0, 1) < Incarnation(1, 0)


def test_the_lists_of_a_message_are_its_news() -> None:
    news = [word(ME), accusation(A, B), Update(C, 2, 3, ProbedState.SLOW, 450, C)]
    for message in (
        Probe(1, True, *columns(news)),
        ProbeAck(1, *columns(news)),
        ProbeFor(1, A, *columns(news)),
        ProbeNack(1, False, *columns(news)),
    ):
        assert updates_of(message) == news


def test_news_is_retold_so_often_the_least_told_and_gravest_first() -> None:
    dissemination = Dissemination()
    for id in (A, B, C):
        dissemination.add(id)
    gravity = {A: 0, B: 3, C: 1, D: 0}.__getitem__
    assert dissemination.take(2, 2, ME, gravity) == [B, C]
    assert dissemination.take(2, 2, ME, gravity) == [A, B]
    assert dissemination.take(9, 2, C, gravity) == [A]
    dissemination.again(D, 2)
    dissemination.again(C, 2)
    assert dissemination.take(9, 2, ME, gravity) == [C, D]
    assert dissemination.take(9, 2, ME, gravity) == []
    dissemination.add(A)
    dissemination.forget(A)
    assert dissemination.take(9, 2, ME, gravity) == []


def test_a_message_without_its_senders_word_is_counted_and_dropped() -> None:
    life = ring(A, B)
    assert life.on_message(A, Probe(1, False, *columns([word(B)])), 0.1) == []
    assert life.member_table.counters["probes_malformed"] == 1


def test_strangers_are_answered_but_not_believed() -> None:
    life = ring(A)
    life.member_table.learn(word(STRANGER), 0.0)
    probe = Probe(5, False, *columns([word(STRANGER)]))
    [(peer, answer)] = life.on_message(STRANGER, probe, 0.0)
    assert (peer, type(answer), answer.id) == (STRANGER, ProbeAck, 5)
    life.on_message(STRANGER, ack(STRANGER, 5), 0.0)
    assert life.on_link(STRANGER, True, 0.0) == life.doubt(STRANGER, 0.0) == []
    assert life.verdict(STRANGER) == (MemberVerdict.DOWN, "no member", 0.0)
    assert life.verdict(ME).verdict is MemberVerdict.UP
    assert list(life.member_table.peers) == [A]


def test_news_holds_in_any_order() -> None:
    """An old update brings no member back."""
    items = [
        word(A),
        accusation(A, B),
        accusation(A, C, 1),
        word(A, 2, ProbedState.SLOW),
        accusation(A, C, 2, ProbedState.DOWN),
        word(A, 3),
    ]
    random = Random(3)
    for _ in range(200):
        member_table = MemberTable(ME, BOOT, DEFAULT)
        member_table.set_members(IDS, 0.0)
        random.shuffle(items)
        for item in items:
            member_table.learn(item, 0.0)
        assert member_table.peers[A].update == word(A, 3)
        assert not member_table.suspects


def test_old_news_is_answered_with_what_is_held() -> None:
    member_table = MemberTable(ME, BOOT, DEFAULT)
    member_table.set_members(IDS, 0.0)
    member_table.learn(word(A, 5), 0.0)
    for _ in range(20):
        member_table.attached(B)
    assert A not in member_table.attached(B)[0]
    member_table.learn(word(A, 4), 0.0)
    member_table.learn(
        Update(D, 0, 0, ProbedState.ALIVE, 0, D), 0.0
    )  # below what was never heard of
    assert member_table.attached(B)[0] == [ME, A]
    assert member_table.attached(B)[0] == [ME], "once"


def test_who_is_behind_hears_of_itself_first() -> None:
    life = ring(A, B)
    life.member_table.learn(word(A, 5), 0.0)
    [(_, answer)] = life.on_message(A, Probe(1, False, *columns([word(A, 3)])), 0.1)
    assert updates_of(answer)[:2] == [life.member_table.own, word(A, 5)]
    [(_, answer)] = life.on_message(A, Probe(1, False, *columns([word(A, 6)])), 0.1)
    assert A not in answer.ids


def test_a_member_objects_to_what_it_did_not_say() -> None:
    member_table = MemberTable(ME, BOOT, DEFAULT)
    member_table.set_members(IDS, 0.0)
    member_table.learn(member_table.own, 0.0)
    member_table.learn(accusation(ME, A)._replace(boot_ms=999), 0.0)
    assert member_table.own == word(ME)
    member_table.learn(accusation(ME, A), 0.0)
    assert member_table.own == word(ME, 1)
    member_table.learn(word(ME, 7), 0.0)  # of an earlier life, with a clock ahead
    assert member_table.own == word(ME, 8)
    member_table.learn(word(ME, 8, ProbedState.SLOW), 0.0)
    assert member_table.own == word(ME, 9)
    assert member_table.counters["objections"] == 1
    assert MemberTable(ME, NEVER, DEFAULT).own.incarnation > NEVER


def test_a_slow_member_objects_as_slow() -> None:
    member_table = MemberTable(ME, BOOT, DEFAULT)
    for _ in range(3):
        member_table.record_lag(400, True)
    assert member_table.own == word(ME, 1, ProbedState.SLOW)._replace(lag_ms=400)
    member_table.learn(accusation(ME, A, 1), 0.0)
    assert member_table.own == word(ME, 2, ProbedState.SLOW)._replace(lag_ms=400)


# --- suspicion ------------------------------------------------------------------------------------


def test_suspicion_is_short_when_several_accuse_independently() -> None:
    suspicion = Suspicion(100.0, A, 10, DEFAULT)
    times = [suspicion.deadline - 100.0]
    for accuser in (A, B, B, C, D, STRANGER):
        suspicion.confirm(accuser)
        times.append(suspicion.deadline - 100.0)
    shortest = DEFAULT.period * DEFAULT.suspicion_periods
    assert times[0] == times[1] == pytest.approx(shortest * DEFAULT.suspicion_spread)
    assert times[1] > times[2] == times[3] > times[4] > times[5] == times[6]
    assert times[6] == pytest.approx(shortest)
    assert suspicion.accusers == [A, B, C, D]
    assert Suspicion(0.0, A, 2, DEFAULT).deadline == shortest
    assert Suspicion(0.0, A, 100, DEFAULT).deadline == 2 * shortest * DEFAULT.suspicion_spread


def test_each_further_accuser_is_told_of_and_counts_here() -> None:
    member_table = MemberTable(ME, BOOT, DEFAULT)
    member_table.set_members([ME, A, B, C, D], 0.0)
    member_table.learn(word(A), 0.0)
    member_table.learn(accusation(A, B), 0.0)
    first = member_table.next_deadline()
    while A in member_table.attached(B)[0]:
        pass
    member_table.learn(accusation(A, B), 0.0)
    assert A not in member_table.attached(B)[0]
    member_table.accuse(A, 1.0)
    assert member_table.next_deadline() < first
    assert member_table.attached(B)[5][1] == ME
    member_table.expire_suspicions(member_table.next_deadline())
    assert member_table.peers[A].update == accusation(A, ME, 0, ProbedState.DOWN)
    member_table.accuse(A, 99.0)
    assert member_table.peers[A].update.state == ProbedState.DOWN
    assert member_table.counters["suspicions"] == member_table.counters["declared_down"] == 1


@pytest.mark.parametrize("sign", ["linked", "heard_at", "vouched_at"])
def test_a_sign_of_life_starts_the_time_to_object_again(sign: str) -> None:
    member_table = MemberTable(ME, BOOT, DEFAULT)
    member_table.set_members([ME, A, B], 0.0)
    member_table.learn(word(A), 0.0)
    member_table.learn(accusation(A, B), 0.0)
    deadline = member_table.next_deadline()
    setattr(member_table.peers[A], sign, True if sign == "linked" else 1.0)
    member_table.expire_suspicions(deadline)
    assert member_table.peers[A].update.state == ProbedState.SUSPECT
    assert member_table.next_deadline() == 2 * deadline
    member_table.peers[A].linked = False
    member_table.expire_suspicions(2 * deadline)
    assert member_table.peers[A].update.state == ProbedState.DOWN


# --- probes ---------------------------------------------------------------------------------------


def test_each_round_probes_every_member_in_another_order() -> None:
    members = dict.fromkeys(IDS)
    turns = Turns(Random(1))
    orders = [[turns.next(members) for _ in IDS] for _ in range(20)]
    assert all(sorted(order) == sorted(IDS) for order in orders)
    assert len({tuple(order) for order in orders}) > 15
    turns.next(members)
    places = set()
    for _ in range(40):
        turns.become({**members, STRANGER: None}, [STRANGER])
        rest = [turns.next({}) for _ in range(len(IDS))]
        places.add(rest.index(STRANGER))
        turns.become({}, IDS[1:])
    assert places == set(range(5)), "anywhere in the round under way"


def test_late_once_is_not_late_and_every_other_time_does_not_flap() -> None:
    lateness = Lateness()
    assert not any(lateness.note(late) for late in (True, True, False, False, True, True))
    assert lateness.note(True)
    assert not any(lateness.note(late) for late in (False, True) * 20)
    assert [lateness.note(False) for _ in range(4)] == [False, False, True, False]


def test_health_has_two_ends() -> None:
    health = Health(8)
    health.change(-1)
    assert health.timeout_factor == 1
    health.change(20)
    assert health.timeout_factor == 9


def test_the_longer_a_member_is_silent_the_less_often_it_is_looked_at() -> None:
    peer = Peer(A, 0.0)
    peer.update, peer.linked, peer.heard_at, peer.probed_at = word(A), True, 1.0, 1000.0
    assert not peer.needs_extra_probe(2000.0, DEFAULT)
    peer.silent_since = 999.0
    assert [peer.needs_extra_probe(1000.0 + late, DEFAULT) for late in (0.99, 1.0)] == [False, True]
    peer.silent_since = 0.0
    assert [peer.needs_extra_probe(1000.0 + late, DEFAULT) for late in (110.0, 112.0)] == [
        False,
        True,
    ]
    peer.linked = False
    assert not peer.needs_extra_probe(2000.0, DEFAULT)
    peer.update = accusation(A, B)
    assert peer.needs_extra_probe(2000.0, DEFAULT)


# --- One member and what it makes of answers: in time, late, of others, of another time.


PATIENCE = DEFAULT.answer_within


def doubted(life: FailureDetector, id: NodeId, now: float) -> int:
    """A probe of this member alone, and its id."""
    [probe] = probes(life.doubt(id, now), id)
    return probe.id


def answer_all(life: FailureDetector, now: float, but: NodeId = STRANGER) -> None:
    """A member that is probed now answers at once."""
    for peer, message in life.tick(now):
        if peer != but and type(message) is Probe:
            life.on_message(peer, ack(peer, message.id), now)


def quiet_ring(*ids: NodeId) -> FailureDetector:
    """No probe is under way, and the next turn is far away."""
    life = ring(*ids)
    life.settings = DetectorSettings(period=1000.0)
    life.tick(0.0)
    answer_all(life, life.next_deadline())
    for id in ids:
        life.on_link(id, False, 0.5)
        [probe] = probes(life.on_link(id, True, 0.5), id)
        life.on_message(id, ack(id, probe.id), 0.5)
    life.health.change(-9)
    life.changed()
    assert all(life.verdict(id).verdict is MemberVerdict.UP for id in ids)
    return life


def test_a_member_that_restarts_quickly_is_avoided_until_it_speaks() -> None:
    life = quiet_ring(A, B)
    life.on_link(A, False, 1.0)
    [probe] = probes(life.on_link(A, True, 1.1), A)
    assert life.verdict(A).verdict is MemberVerdict.SLOW
    life.on_message(A, ack(A, probe.id), 1.2)
    assert life.verdict(A).verdict is MemberVerdict.UP


def test_the_first_probe_exchanges_everything_and_links_do_not_all_do() -> None:
    life = FailureDetector(ME, BOOT, Random(1))
    life.members([ME, A, B, C], 0.0)
    [first] = probes(life.on_link(A, True, 0.0), A)
    [second] = probes(life.on_link(B, True, 0.0), B)
    assert (first.full, second.full) == (True, False)
    life.on_message(A, ack(A, first.id, word(C)), 0.001)
    for _ in range(20):
        life.member_table.attached(C)
    [(_, everything)] = life.on_message(B, Probe(3, True, *columns([word(B)])), 0.1)
    assert sorted(everything.ids) == sorted([ME, A, C])
    # Answered: so not again soon, unless another link comes up, and then not at once.
    assert not probes(life.doubt(A, 5.0), A)[0].full
    [third] = probes(life.on_link(C, True, 5.0), C)
    assert not third.full
    life.on_message(A, ack(A, first.id + 2), 5.0)
    [fourth] = probes(life.doubt(A, 6.0), A)
    assert fourth.full
    life.on_message(A, ack(A, fourth.id), 6.0)
    [fifth] = probes(life.doubt(A, 5.9 + DEFAULT.full_every), A)
    assert not fifth.full
    life.on_message(A, ack(A, fifth.id), 6.0 + DEFAULT.full_every)
    assert probes(life.doubt(A, 6.3 + DEFAULT.full_every), A)[0].full


def test_silence_is_seen_at_the_deadline_and_over_with_the_answer() -> None:
    life = quiet_ring(A, B, C)
    probe = doubted(life, A, 1.0)
    assert life.next_deadline() == 1.0 + PATIENCE
    assert life.doubt(A, 1.1) == [], "one is under way"
    life.tick(1.0 + PATIENCE)
    assert life.verdict(A) == (MemberVerdict.SLOW, "does not answer in time", 1.0 + PATIENCE)
    assert life.changed() == [A]
    assert life.changed() == []
    life.on_message(A, ack(A, probe - 1), 2.0)
    assert life.verdict(A).verdict is MemberVerdict.SLOW, "an earlier answer proves nothing"
    life.on_message(A, Probe(9, False, *columns([word(A)])), 2.0)
    assert life.verdict(A).verdict is MemberVerdict.SLOW, "it asks, but does not answer"
    life.on_message(A, ack(A, probe), 2.1)
    assert life.verdict(A) == (MemberVerdict.UP, "answers", 2.1)


def test_who_always_answers_late_stays_slow() -> None:
    life = quiet_ring(A, B)
    now = 1.0
    for _ in range(3):
        probe = doubted(life, A, now)
        life.tick(now + PATIENCE)
        life.on_message(A, ack(A, probe), now + PATIENCE + 0.05)
        life.on_message(A, ack(A, probe), now + PATIENCE + 0.05)  # twice on the wire
        now += 1.0
    assert life.verdict(A)[:2] == (MemberVerdict.SLOW, "answers late")
    for _ in range(3):
        assert life.verdict(A).verdict is MemberVerdict.SLOW
        life.on_message(A, ack(A, doubted(life, A, now)), now)
        now += 1.0
    assert life.verdict(A).verdict is MemberVerdict.UP


def test_a_silent_member_is_probed_indirectly_and_then_suspected() -> None:
    life = quiet_ring(A, B, C)
    out = life.on_link(A, False, 1.0)
    helpers = asked_for(out, A)
    assert {peer for peer, _ in helpers} == {B, C}
    assert life.verdict(A).verdict is MemberVerdict.DOWN
    probe = helpers[0][1]
    for helper in (B, B, STRANGER):
        nack = ProbeNack(probe, False, *columns([word(helper)]))
        life.on_message(helper, nack, 1.1)
    assert life.member_table.peers[A].update.state == ProbedState.ALIVE
    life.tick(1.0 + 2 * PATIENCE)
    assert life.member_table.peers[A].update == accusation(A, ME)
    assert life.health.score == 1, "C did not say a word"
    life.on_message(B, ProbeNack(probe, True, *columns([word(B)])), 2.0)
    assert life.member_table.peers[A].vouched_at < 0, "too late"


def test_who_is_not_in_a_hurry_asks_again_beside_its_helpers() -> None:
    life = quiet_ring(A, B)
    life.on_link(A, False, 1.0)
    [first] = probes(life.on_link(A, True, 1.0), A)
    out = life.tick(1.0 + PATIENCE)
    [again] = probes(out, A)
    assert asked_for(out, A) == [(B, first.id)]
    assert again.id == first.id
    life.on_message(A, ack(A, first.id), 1.4)
    life.tick(1.0 + 3 * PATIENCE)
    assert life.member_table.peers[A].update.state == ProbedState.ALIVE


def test_who_distrusts_itself_waits_longer() -> None:
    life = quiet_ring(A, B)
    life.health.change(+2)
    doubted(life, A, 1.0)
    assert life.next_deadline() == pytest.approx(1.0 + 3 * PATIENCE)
    life.on_link(A, False, 1.1)
    assert life.next_deadline() == pytest.approx(1.1 + 6 * PATIENCE)


@pytest.mark.parametrize("answer", ["ack", "nack"])
def test_a_helper_that_knows_better_is_believed(answer: str) -> None:
    life = quiet_ring(A, B)
    [(_, probe)] = asked_for(life.on_link(A, False, 1.0), A)
    if answer == "ack":
        life.on_message(B, ack(B, probe), 1.1)
    else:
        life.on_message(B, ProbeNack(probe, True, *columns([word(B)])), 1.1)
    assert life.member_table.peers[A].vouched_at == 1.1
    life.tick(1.0 + 2 * PATIENCE)
    accused = life.member_table.peers[A].update.state == ProbedState.SUSPECT
    assert accused == (answer == "nack"), "its process lives, and does not answer"


def test_helpers_that_answer_are_asked_before_others() -> None:
    life = quiet_ring(A, B, C)
    life.settings = DetectorSettings(period=1000.0, helpers=1)
    life.member_table.on_probe_overdue(B, 0, 1.0)
    for _ in range(20):
        assert asked_for(life.on_link(A, False, 1.0), A)[0][0] == C
        life.on_link(A, True, 1.0)
    assert life.verdict(B).verdict is MemberVerdict.SLOW


def test_an_accusation_is_checked_at_once() -> None:
    life = quiet_ring(A, B)
    out = life.on_message(B, ack(B, 1, accusation(A, B)), 1.0)
    assert life.verdict(A)[:2] == (MemberVerdict.SLOW, f"did not answer a probe from {B.hex()}")
    [probe] = probes(out, A)
    assert probe.ids[:2] == [ME, A], "and the accused hears of it"
    life.on_message(A, ack(A, probe.id, word(A, 1)), 1.1)
    assert life.verdict(A).verdict is MemberVerdict.UP
    assert life.on_message(B, ack(B, 1, accusation(A, B)), 1.2) == [], "old news"
    life.on_link(A, False, 2.0)
    life.member_table.learn(accusation(A, B, 2, ProbedState.DOWN), 2.0)
    assert life.tick(2.0) == [], "there is no way to check"


def test_a_member_that_has_answered_since_is_up_despite_a_suspicion() -> None:
    life = quiet_ring(A, B)
    life.on_message(B, ack(B, 1, accusation(A, B, 0, ProbedState.DOWN)), 1.0)
    assert life.verdict(A).verdict is MemberVerdict.SLOW
    life.on_message(A, Probe(1, False, *columns([word(A)])), 1.1)
    assert life.verdict(A).verdict is MemberVerdict.UP


def test_a_stalled_member_extends_all_deadlines_by_its_stall() -> None:
    life = quiet_ring(A, B, C)
    probe = doubted(life, A, 1.0)
    life.on_message(B, Probe(8, False, *columns([word(B)])), 1.0)
    life.on_message(B, ProbeFor(9, A, *columns([word(B), accusation(C, B)])), 1.0)
    case = life.member_table.suspects[C].deadline
    out = life.tick(21.0)
    assert life.verdict(A).verdict is MemberVerdict.UP
    assert not [m for _, m in out if type(m) is ProbeNack]
    late = 21.0 - 1.0 - PATIENCE
    assert life.member_table.suspects[C].deadline == pytest.approx(case + late + PATIENCE)
    assert life.next_deadline() == pytest.approx(21.0 + PATIENCE)
    life.on_message(A, ack(A, probe), 21.01)
    life.tick(22.0)
    assert life.member_table.peers[A].silent_since is None
    assert life.verdict(A).verdict is MemberVerdict.UP


def test_lag_is_measured_here() -> None:
    life = ring()
    life.tick(0.0)
    for _ in range(3):
        assert life.member_table.own.state == ProbedState.ALIVE
        life.tick(life.next_deadline() + 0.4)
    assert life.member_table.own.state == ProbedState.SLOW
    assert life.member_table.own.lag_ms in (399, 400)
    assert life.health.score == 3, "and a late prober trusts itself less"
    life.tick(life.next_deadline())
    assert life.member_table.own.lag_ms == 0


def test_a_probe_for_another_is_passed_on_and_answered() -> None:
    life = quiet_ring(A, B)
    out = life.on_message(B, ProbeFor(77, A, *columns([word(B)])), 1.0)
    [probe] = probes(out, A)
    assert probe.id != 77
    assert life.on_message(B, ack(B, probe.id), 1.1) == [], "not of the target"
    [(peer, answer)] = life.on_message(A, ack(A, probe.id), 1.1)
    assert (peer, type(answer), answer.id) == (B, ProbeAck, 77)
    assert life.on_message(A, ack(A, probe.id), 1.1) == []


@pytest.mark.parametrize("linked", [True, False, None])
def test_a_probe_for_another_that_is_not_answered_says_whether_there_is_a_link(
    linked: bool | None,
) -> None:
    life = quiet_ring(A, B)
    life.member_table.peers[A].linked = linked
    out = life.on_message(B, ProbeFor(77, A, *columns([word(B)])), 1.0)
    if linked is not False:
        assert probes(out, A)
        out = life.tick(1.0 + PATIENCE)
    [(peer, answer)] = out
    assert type(answer) is ProbeNack
    assert (peer, answer.id, answer.linked) == (B, 77, linked is True)
    [(_, answer)] = life.on_message(B, ProbeFor(78, STRANGER, *columns([word(B)])), 2.0)
    assert type(answer) is ProbeNack
    assert not answer.linked


def test_probes_for_others_are_bounded() -> None:
    life = quiet_ring(A, B)
    life.settings = DetectorSettings(relays_max=2, period=1000.0)
    out = [life.on_message(B, ProbeFor(id, A, *columns([word(B)])), 1.0) for id in range(5)]
    assert [len(sent) for sent in out] == [1, 1, 0, 0, 0]
    assert life.member_table.counters["probes_refused"] == 3


def test_who_leaves_the_ring_is_forgotten_with_all_that_concerns_it() -> None:
    life = quiet_ring(A, B, C)
    life.on_message(B, ProbeFor(1, A, *columns([word(B), accusation(A, B)])), 1.0)
    probe = doubted(life, C, 1.0)
    life.members([ME, B, C], 1.1)
    assert list(life.member_table.peers) == [B, C]
    assert A not in probes(life.doubt(B, 1.1), B)[0].ids
    life.on_message(B, ack(B, 1, accusation(A, B)), 1.2)
    out = life.tick(1.0 + PATIENCE)
    assert A not in [peer for peer, _ in out]
    assert not life.member_table.suspects
    assert life.verdict(A).verdict is MemberVerdict.DOWN
    life.on_message(C, ack(C, probe), 2.0)
    life.members([A, B, C], 2.0)
    assert life.verdict(A).why == "not heard of yet"
    life.on_link(A, True, 2.0)
    assert life.verdict(A)[:2] == (MemberVerdict.SLOW, "not heard of yet")


def test_of_many_that_are_silent_only_some_are_looked_at_in_a_period() -> None:
    others = [node_id(number) for number in range(100, 120)]
    life = ring(*others)
    life.tick(0.0)
    now = 5.0
    for id in others:
        life.on_link(id, True, now)
        life.member_table.on_probe_overdue(id, 0, now)
        life.member_table.peers[id].has_open_probe = False
        life.member_table.peers[id].probed_at = 0.0
    life.members([*others, ME], now)
    out = life.tick(now)
    assert len([m for _, m in out if type(m) is Probe]) == 1 + DEFAULT.rechecks


def test_members_that_start_together_do_not_probe_together() -> None:
    starts = []
    for seed in range(5):
        life = FailureDetector(ME, BOOT, Random(seed))
        life.tick(7.0)
        starts.append(life.next_deadline())
    assert len(set(starts)) == 5
    assert all(7.0 <= start < 7.0 + DEFAULT.period for start in starts)


def test_a_ring_of_one_probes_no_member() -> None:
    life = ring()
    assert life.next_deadline() == 0.0, "at once: the first tick starts the clock"
    for _ in range(5):
        assert life.tick(life.next_deadline()) == []


def test_a_change_of_a_member_that_left_in_the_meantime_is_none() -> None:
    life = quiet_ring(A, B)
    life.member_table.learn(accusation(A, B), 1.0)
    life.members([ME, B], 1.0)
    assert life.tick(1.0) == []
    assert life.changed() == []
