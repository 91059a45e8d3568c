"""A member serves subscribers with what the owners send. The owners are played by hand."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.wire import messages as m
from dynamokv.wire.messages.channels import GAP, SUBSCRIBED
from dynamokv.wire.messages.polls import PollKind
from dynamokv.wire.messages.probes import ProbedState
from tests.protocol.extensions.polls.channels.members import A, B, C, D, Member, message
from tests.protocol.single_node import NAME
from tests.ring.records import owned_by, renewed


class Serving(Member):
    """Its application polls again after each answer."""

    def __init__(self):
        super().__init__(A, B, C)
        self.number, self.handle, self.behind, self.waiting = 0, 0, [], {}

    def poll(self, added=(), dropped=()):
        self.number += 1
        fields = (7, self.number, 500, list(added), [NAME] * len(added), list(dropped))
        self.step(e.Request(self.number, m.Poll(0, 0, 2500, PollKind.CHANNELS, *fields)))

    def report(self, owner, *records):
        """The owner answers its oldest poll."""
        self.waiting.setdefault(owner, []).extend(self.take(m.Poll, owner))
        poll = self.waiting[owner].pop(0)
        self.handle = poll.handles[0] if poll.handles else self.handle
        handles = [self.handle] * len(records)
        self.receive(owner, m.News(poll.id, 0, 0, handles, list(records), [], []))

    def got(self):
        """The handles and records that the application gets now."""
        found = []
        while answers := self.take(m.News):
            for news in answers:
                found += zip(news.handles, news.records, strict=True)
                self.behind = news.behind
            if answers[-1].id == self.number:
                self.poll()
        return found

    def records(self):
        return [record for _, record in self.got()]

    def lose(self, owner, state=ProbedState.ALIVE):
        """The link to an owner breaks. ``state`` is what the other members say of it."""
        self.step(e.PeerDown(owner))
        self.take(m.Poll, owner)
        self.waiting.pop(owner, None)
        self.node.reach.is_probing = True
        self.node.reach.detector.members(self.peers, self.state.clock.monotonic())
        peer = self.node.reach.detector.member_table.peers[owner]
        peer.update = peer.update._replace(state=state)

    def later(self):
        """Whether the subscription is behind after the next review."""
        for _ in range(2):
            self.after(0.5)
            self.got()
        return bool(self.behind)


def standing():
    """A member at which a subscription stands."""
    node = Serving()
    node.poll([1])
    for owner in (A, B, C):
        assert not node.got()
        node.report(owner, SUBSCRIBED)
    assert node.got() == [(1, SUBSCRIBED)]
    return node


@pytest.fixture
def node():
    return standing()


def test_messages_and_gaps_of_the_first_owner_are_passed_on(node):
    node.report(A, message(1), GAP, message(3))
    assert node.records() == [message(1), GAP, message(3)]
    assert not node.later()


def test_a_message_of_another_owner_follows_a_gap(node):
    node.report(B, message(1), message(2))
    node.report(A, message(3))
    assert node.records() == [GAP, message(1), message(2), GAP, message(3)]


def test_a_newcomer_gets_no_message_from_before_the_owners_have_answered(node):
    node.wait(0.01)
    node.poll([2])
    node.report(A, message(1))
    node.report(A, SUBSCRIBED, message(1))
    for owner in (B, C):
        node.report(owner)
        node.report(owner, SUBSCRIBED)
    node.report(A, message(2))
    assert node.got() == [(1, message(1))] * 2 + [(2, SUBSCRIBED), (1, message(2)), (2, message(2))]


def test_an_owner_that_is_gone_leaves_one_gap_and_another_when_it_returns(node):
    node.lose(A, ProbedState.SUSPECT)
    assert node.records() == [GAP]
    node.report(B, message(1), message(2))
    assert node.records() == [GAP, message(1), message(2)]
    assert not node.later()
    node.step(e.PeerUp(A))
    node.state.peers.up.add(A)
    node.after(0.1)
    node.report(A, SUBSCRIBED, message(3))
    assert node.records() == [GAP, message(3)]


def test_every_message_follows_a_gap_while_only_others_reach_an_owner(node):
    node.lose(C)
    node.got()
    node.report(A, message(1), message(2))
    assert node.records() == [GAP, message(1), GAP, message(2)]
    assert not node.later()


def test_a_channel_is_behind_while_only_others_reach_its_first_owner(node):
    node.lose(A)
    assert node.later()


def test_a_channel_is_behind_without_a_majority(node):
    node.lose(B, ProbedState.DOWN)
    node.lose(C, ProbedState.DOWN)
    assert node.later()


def test_a_subscription_does_not_wait_long_for_the_last_owner():
    node = Serving()
    node.poll([1])
    node.report(A, SUBSCRIBED)
    node.report(B, SUBSCRIBED)
    node.after(0.5)
    assert not node.got()
    node.after(0.5)
    assert node.records() == [SUBSCRIBED]


def test_only_a_change_of_its_own_owners_concerns_a_channel(node):
    node.learn(same := renewed(node.topology))
    assert not node.got()
    node.learn(owned_by(same, A, B, D))
    assert node.records() == [GAP]
    node.report(C, message(1))
    assert not node.got()
    node.report(D, SUBSCRIBED)
    assert node.records() == [GAP]


def test_the_owners_are_polled_until_the_last_subscription_has_ended(node):
    node.poll([2, 3])
    node.poll(dropped=[1, 2])
    assert node.node.polls.channels.subscriptions == 1
    node.poll(dropped=[3])
    node.report(A, message(1))
    assert not node.got()
    for _ in range(3):
        node.after(3.0)
    assert not node.node.polls.active


def test_one_subscription_ends_and_the_other_goes_on():
    node = Serving()
    node.poll([1, 2])
    for owner in (A, B, C):
        node.report(owner, SUBSCRIBED)
    node.got()
    node.poll(dropped=[1])
    node.report(A, message(1))
    assert node.got() == [(2, message(1))]


def test_a_malformed_record_ends_the_session_at_its_owner(node):
    node.report(A, b"\2short")
    assert node.records() == [GAP]
    assert node.state.counters["poison_records"] == 1
