"""An owner reports its copies to a member that watches them. That covers ``polls.sessions`` too."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.polls import sessions
from dynamokv.records.keys import name_of, partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL
from dynamokv.wire.messages.polls import PollKind
from tests.protocol.single_node import CLIENT, ELSE, NAME, NOW, SingleNode, of, only, record, sent
from tests.ring.records import renewed

V1, V2 = (record((ELSE, NOW + time, b"%d" % time)) for time in (1, 2))
REPEAT = m.FailedCode.REPEAT


class Owner(SingleNode):
    """A member that its first peer polls."""

    def __init__(self):
        super().__init__()
        self.number = 0

    def poll(self, names=(), *, dropped=(), session=7, number=None, peer=None):
        self.number = self.number + 1 if number is None else number
        handles = list(range(1, len(names) + 1))
        fields = (PollKind.REPLICAS, session, self.number, 500, handles, list(names), list(dropped))
        return self.receive(peer or self.peers[0], m.Poll(self.number, 1, 2500, *fields))

    def write(self, found):
        return self.receive(self.peers[1], m.Replicate(0, 1, 0, [self.row], [found], m.REPAIR))


@pytest.fixture
def owner():
    """An owner that has reported its absent key, and keeps the second poll waiting."""
    owner = Owner()
    assert only(m.News, owner.poll([NAME])) == m.News(1, 0, 0, [1], [b""], [], [])
    assert owner.poll() == []
    return owner


def test_a_member_names_its_features():
    effects = SingleNode().receive(CLIENT, m.TopologyRequest(ASKS_FEATURES, "test"))
    assert effects == [e.Send(CLIENT, m.Features(FEATURE_LEVEL))]


def test_a_write_is_reported_once_it_is_durable(owner):
    owner.wait(0.2)
    assert not sent(m.News, owner.write(V1))
    assert only(m.News, owner.durable()) == m.News(2, 200, 0, [1], [V1], [], [])


def test_a_refused_write_is_not_reported(owner):
    owner.write(V1)
    assert not sent(m.News, owner.durable(failing="disk full"))


def test_writes_between_two_polls_are_reported_by_their_last_state(owner):
    owner.after(0.5)
    for found in (V1, V2):
        owner.write(found)
        assert not sent(m.News, owner.durable())
    assert only(m.News, owner.poll()).records == [V2]


def test_a_quiet_poll_is_answered_after_its_hold_time(owner):
    assert not sent(m.News, owner.after(0.3))
    assert only(m.News, owner.after(0.2)) == m.News(2, 500, 0, [], [], [], [])


def test_a_later_poll_causes_the_waiting_one_to_be_answered(owner):
    assert only(m.News, owner.poll(dropped=[1, 99])).id == 2
    assert not owner.state.store.watched


def test_a_session_that_is_not_polled_again_is_forgotten(owner):
    owner.after(0.5)
    owner.poll([NAME], session=8, number=1)
    owner.wait(sessions.LAPSE_SECONDS - 0.1)
    owner.poll(session=8)
    owner.after(0.1)
    assert len(owner.state.store.watched[owner.row]) == 1
    assert only(m.Failed, owner.poll(number=3)).code == REPEAT
    owner.after(0.5)
    owner.after(sessions.LAPSE_SECONDS)
    assert not owner.state.store.watched
    assert not owner.node.polls.active


def test_a_gap_in_the_polls_ends_the_session(owner):
    answers = [it.message for it in of(e.Send, owner.poll(number=4))]
    assert [(it.id, it.code) for it in answers] == [(2, REPEAT), (4, REPEAT)]
    assert not owner.state.store.watched


def test_a_session_ends_when_partitions_have_new_owners(owner):
    owner.learn(renewed(owner.topology))
    effects = owner.poll()
    codes = [it.message.code for it in of(e.Send, effects) if type(it.message) is m.Failed]
    assert codes == [m.FailedCode.REGROUP, REPEAT]
    assert only(m.KnownEpoch, effects).epoch == owner.state.ring.epoch


def test_a_closing_member_fails_its_polls(owner):
    assert only(m.Failed, owner.step(e.Stop())).detail == m.CLOSING


def test_a_client_cannot_poll_the_copies_of_an_owner():
    assert only(m.Failed, Owner().poll([NAME], peer=CLIENT)).code == m.FailedCode.UNAVAILABLE


@pytest.mark.parametrize("limit", ["SESSIONS_MAX", "SUBSCRIPTIONS_MAX"])
def test_a_member_at_its_limit_refuses_more(owner, monkeypatch, limit):
    monkeypatch.setattr(sessions, limit, 1)
    refusal = only(m.Failed, owner.poll([NAME], session=8, number=1))
    assert refusal.code == m.FailedCode.OVERLOADED
    assert "limit of 1 " in refusal.detail


def test_large_records_take_several_answers_and_only_the_last_confirms():
    owner, names = Owner(), [name_of(b"", key) for key in (b"a", b"b")]
    for name in names:
        owner.hold(record((ELSE, NOW, bytes(limits.FRAME_BYTES_TARGET))), name)
    first, second = only(m.News, owner.poll(names)), only(m.News, owner.poll())
    assert [(it.handles, it.behind) for it in (first, second)] == [([1], [2]), ([2], [])]


@pytest.mark.parametrize("fault", ["damaged", "unprepared"])
def test_a_copy_that_cannot_be_read_confirms_nothing_until_it_can(fault):
    owner = Owner()
    owner.hold(V1)
    unreadable = owner.store.disk.damaged if fault == "damaged" else owner.state.ring.unprepared
    unreadable.add(owner.row if fault == "damaged" else partition_of(owner.row))
    assert only(m.News, owner.poll([NAME]))[3:] == ([], [], [], [1])
    unreadable.clear()
    owner.poll()
    assert only(m.News, owner.after(0.5))[3:] == ([1], [V1], [], [])


def test_the_other_keys_of_a_session_stay_when_one_is_dropped():
    owner = Owner()
    owner.poll([NAME, name_of(b"", b"other")])
    owner.poll(dropped=[2])
    assert list(owner.state.store.watched) == [owner.row]


def test_a_waiting_poll_brings_the_next_tick_forward():
    owner = Owner()
    owner.node.next_deadline()
    fields = (PollKind.REPLICAS, 7, 1, 10, [1], [NAME], [])
    owner.receive(owner.peers[0], m.Poll(1, 1, 2500, *fields))
    owner.receive(owner.peers[0], m.Poll(2, 1, 2500, PollKind.REPLICAS, 7, 2, 10, [], [], []))
    assert owner.node.next_deadline() <= owner.state.clock.monotonic() + 0.01


def test_a_new_actor_is_stored_also_after_an_event_of_a_poll(owner):
    owner.state.dots.take_new_actor()
    assert of(e.Write, owner.poll())
    assert not owner.state.dots.has_new_actor
