"""A ring whose n changes: who is admitted, what clients are told, and that answers stay right."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.sloppy_quorum import first_reachable
from dynamokv.protocol.membership.agreeing.changes import Wanted
from dynamokv.protocol.membership.health.event_log import n_changes
from dynamokv.protocol.membership.joining.verdicts import FOLLOW, meet
from dynamokv.protocol.membership.leaving.lost_owners import without_lost_owners
from dynamokv.protocol.membership.replies import as_newcomer, join_request, turn_away
from dynamokv.ring.record import MemberState, MovePhase
from dynamokv.testing import Ring
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.introductions import Reach, Stake
from tests.protocol.joining import ROUTE, found_at_its_address, request, seeking
from tests.protocol.single_node import SingleNode, only
from tests.ring.records import ids, settled_record

LOWERED = settled_record(6, n=6).with_n(3)

# --- the ring's n wins over the setting -----------------------------------------------------------


def test_a_member_with_another_n_is_admitted():
    known = request(1, n=5, zone="new")
    assert not turn_away(
        SingleNode().node.life.profile.sketch(), settled_record(3), e.Origin(ROUTE, 1), known
    )


def test_a_newcomer_with_another_n_gets_a_place():
    lone = SingleNode(topology=settled_record(3))
    asked = request(7, n=5)
    lone.receive(ROUTE, asked)
    found_at_its_address(lone, asked)
    assert asked.node_id in lone.node.life.changes.wanted


def test_founders_have_to_agree():
    asked = request(7, n=5)
    refusal = only(m.JoinAnswer, seeking(expect_members=2).receive(ROUTE, asked))
    assert refusal.reason == m.JoinReason.MISMATCH


def test_a_member_speaks_with_the_n_of_its_ring():
    state = SingleNode(topology=settled_record(3), n=5).state
    assert join_request(state).n == as_newcomer(state).n == 3


def test_a_ring_founded_by_mistake_gives_way_to_one_whose_n_has_changed():
    empty = SingleNode(1).node.life.profile.sketch()
    ring = empty._replace(member=b"b", address="b:1", run=empty.run ^ 1, ring=bytes(16), n=6)
    assert meet(empty, ring._replace(reach=Reach.SERVING, stake=Stake.WRITES)) is FOLLOW


def test_the_log_names_an_overruled_setting_once_and_each_change():
    (warning,) = n_changes(seeking(n=5).state, LOWERED)
    assert all(it in warning.text for it in ("n=3", "n=5"))
    assert n_changes(seeking(n=3).state, LOWERED) == []
    state = SingleNode(topology=LOWERED, n=5).state
    assert n_changes(state, LOWERED.batched()) == []
    (line,) = n_changes(state, LOWERED.with_n(4))
    assert "3 to 4" in line.text


# --- more owners than n ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("level", "needed"), [(Consistency.SLOPPY_QUORUM, 4), (Consistency.ANY, 1)]
)
def test_a_sloppy_quorum_is_a_majority_of_the_present_owners(level, needed):
    state = SingleNode(topology=LOWERED).state
    assert first_reachable(state, level, LOWERED.owners_of(0), {}).needed == needed


def test_a_recovery_keeps_every_surviving_owner():
    """Each may have the last copy of a write."""
    record = settled_record(9, n=9).with_n(3)
    for node_id in ids(4, 5, 6, 7, 8):
        record = record.marked(node_id, MemberState.LOST)
    assert without_lost_owners(record, [0]).owners[0] == ids(0, 1, 2, 3)


# --- whole rings ----------------------------------------------------------------------------------


class Changing:
    """A ring with an application that compares each answer with what it has written."""

    def __init__(self, ring):
        self.ring, self.up, self.calls = ring, [*ring.nodes], 0
        self.client = ring.client()
        self.written, self.count = {}, 0

    @property
    def record(self):
        return self.up[0].session.process.state.ring.record

    def ask_for(self, n):
        wanted = Wanted((lambda it: it.with_n(n),), lambda it: it.n == n, None)
        while self.record.n != n:
            for member in self.up:
                member.session.process.core.life.changes.want(b"n", wanted)
            self.work()

    def work(self):
        self.calls += 1
        handles = [*self.up, self.client]
        writer, reader = (handles[(self.calls + it) % len(handles)] for it in (0, 3))
        key = f"key {self.calls % 11}"
        assert reader.get(key) == self.written.get(key)
        if self.calls % 5:
            writer.put(key, self.calls)
            self.written[key] = self.calls
        else:
            writer.delete(key)
            self.written[key] = None
        self.count += 1
        assert writer.atomic().incr("count") == reader.atomic().get("count") == self.count
        self.ring.advance(0.1)

    def until(self, done):
        end = self.ring.seconds + 120
        while not done(self.record):
            assert self.ring.seconds < end
            self.work()

    def change(self, n):
        self.ask_for(n)
        self.until(lambda it: {*map(len, it.owners)} == {it.copies} and not any(it.moves))

    def crash(self, member):
        self.ring.crash(member)
        self.up.remove(member)
        self.ring.advance(5)

    def check(self):
        assert {key: self.up[0].get(key) for key in self.written} == self.written
        assert self.up[0].atomic().get("count") == self.count


@pytest.mark.slow
@pytest.mark.parametrize(
    ("members", "path"), [(6, (3, 6, 3)), (9, (9, 3)), (5, (4, 3, 1, 2, 5))], ids=str
)
def test_answers_stay_right_and_a_minority_can_then_be_lost(members, path):
    with Ring(members, n=path[0], partitions=8) as ring:
        application = Changing(ring)
        application.until(lambda _: application.calls > 11)
        for n in path[1:]:
            application.change(n)
        for member in ring.nodes[: (path[-1] - 1) // 2]:
            application.crash(member)
        application.check()


@pytest.mark.slow
def test_each_region_follows():
    with Ring(8, regions=["eu"] * 4 + ["us"] * 4, n=3, partitions=4) as ring:
        application = Changing(ring)
        for n in (4, 2):
            application.change(n)
        application.check()


@pytest.mark.slow
def test_a_member_that_is_down_during_a_lowering_loses_its_copies_and_returns():
    with Ring(6, n=6, partitions=8) as ring:
        application, away = Changing(ring), ring[5]
        application.until(lambda _: application.calls > 11)
        node_id = away.session.process.state.node_id
        application.crash(away)
        application.change(3)
        assert not any(node_id in owners for owners in application.record.owners)
        ring.restart(away)
        application.up.insert(0, away)
        application.until(lambda it: it.n == 3 and any(node_id in each for each in it.owners))
        application.check()


@pytest.mark.slow
@pytest.mark.parametrize("phase", MovePhase)
def test_a_raise_is_called_off_in_either_phase(phase):
    with Ring(6, partitions=8) as ring:
        application = Changing(ring)
        application.until(lambda _: application.calls > 11)
        before = application.record.owners
        wanted = Wanted((lambda it: it.with_n(6),), lambda it: it.n == 6, None)
        for member in ring:
            member.session.process.core.life.changes.want(b"n", wanted)
        ring.cluster.run_until(
            lambda: any(it and it.phase is phase for it in application.record.moves), 60
        )
        application.change(3)
        assert [*map(set, application.record.owners)] == [*map(set, before)]
        application.check()
