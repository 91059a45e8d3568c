"""An owner fans messages out, through bounded queues."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.polls.channels import owner as owners
from dynamokv.protocol.extensions.polls.channels import queues
from dynamokv.wire import messages as m
from dynamokv.wire.messages.channels import ELSEWHERE, GAP, SUBSCRIBED, decode_message
from dynamokv.wire.messages.polls import PollKind
from tests.protocol.extensions.polls.channels.members import ME, A, B, C, Member, message, publish
from tests.protocol.single_node import CLIENT, NAME


class Owner(Member):
    def __init__(self):
        super().__init__(ME, A, B)
        self.numbers = {}

    def poll(self, peer, added=(), dropped=()):
        """The records that a member gets at once."""
        number = self.numbers[peer] = self.numbers.get(peer, 0) + 1
        fields = (7, number, 500, list(added), [NAME] * len(added), list(dropped))
        self.send(peer, m.Poll(number, 0, 2500, PollKind.OWNED_CHANNELS, *fields))
        return self.records(peer)

    def records(self, peer):
        return [record for news in self.take(m.News, peer) for record in news.records]

    def publish(self, *numbers, value=b"value"):
        for number in numbers:
            self.send(CLIENT, publish(number, value=value))
        assert self.take(m.Published, CLIENT) == [m.Published(number) for number in numbers]


def subscribed():
    """An owner at which ``A`` has subscribed, and has no poll waiting."""
    owner = Owner()
    assert owner.poll(A, [1]) == [SUBSCRIBED]
    return owner


@pytest.fixture
def owner():
    return subscribed()


def test_each_subscribed_member_gets_each_later_message(owner):
    owner.publish(1)
    assert (owner.poll(C, [1]), owner.poll(C)) == ([SUBSCRIBED], [])
    owner.publish(2)
    assert (owner.poll(A), owner.records(C)) == ([message(1), message(2)], [message(2)])
    owner.publish(3)
    assert (owner.poll(A, dropped=[1]), owner.poll(C)) == ([], [message(3)])


def test_subscribing_again_keeps_the_queue(owner):
    owner.publish(1)
    assert owner.poll(A, [1]) == [message(1), SUBSCRIBED]


def test_an_owner_without_a_majority_takes_no_message(owner):
    owner.step(e.PeerDown(A))
    owner.publish(1)
    owner.step(e.PeerDown(B))
    owner.send(CLIENT, publish(2))
    assert [it.code for it in owner.take(m.Failed, CLIENT)] == [m.FailedCode.UNAVAILABLE]


@pytest.mark.parametrize(
    ("limit", "value"),
    [("QUEUE_MESSAGES_MAX", 2), ("QUEUE_BYTES_MAX", 300), ("TOTAL_BYTES_MAX", 300)],
)
def test_a_full_queue_drops_its_oldest_messages_and_marks_that(owner, monkeypatch, limit, value):
    monkeypatch.setattr(queues, limit, value)
    owner.publish(1, 2, 3, 4)
    assert owner.poll(A) == [GAP, message(3), message(4)]
    assert owner.state.counters["messages_dropped"] == 2


def test_a_full_queue_keeps_the_start_of_a_subscription(owner, monkeypatch):
    monkeypatch.setattr(queues, "QUEUE_MESSAGES_MAX", 1)
    assert owner.poll(A, [2, 3]) == [SUBSCRIBED, SUBSCRIBED]


def test_a_long_queue_is_sent_in_parts(owner):
    value = bytes(200_000)
    owner.publish(1, 2, 3, value=value)
    assert [len(owner.poll(A)), len(owner.poll(A)), len(owner.poll(A))] == [2, 1, 0]
    owner.after(0.5)
    assert [news.records for news in owner.take(m.News, A)] == [[]]


def test_a_session_that_lapses_frees_its_queue(owner, monkeypatch):
    monkeypatch.setattr(queues, "TOTAL_BYTES_MAX", 300)
    owner.publish(1, 2)
    owner.after(3.0)
    owner.poll(C, [1])
    owner.publish(3, 4)
    assert owner.poll(C) == [message(3), message(4)]
    owner.after(3.0)
    assert not owner.node.polls.active


def test_an_owner_says_if_it_does_not_remember_the_previous_message(monkeypatch):
    monkeypatch.setattr(owners, "REMEMBERED_MAX", 1)
    owner = Owner()
    owner.publish(1)
    owner.poll(A, [1])
    for number, previous in ((2, 1), (4, 3), (5, 4), (6, 2)):
        owner.send(CLIENT, publish(number)._replace(previous=previous))
    sent = [decode_message(record)[2] for record in owner.poll(A)]
    assert sent == [1, 3 | ELSEWHERE, 4, 2 | ELSEWHERE]


def test_an_owner_forgets_publishers_that_have_long_been_silent():
    owner = Owner()
    owner.publish(1)
    owner.wait(limits.SILENT_PEER_SECONDS + 1)
    owner.publish(7)
    owner.poll(A, [1])
    for number, previous in ((8, 7), (2, 1)):
        owner.send(CLIENT, publish(number)._replace(previous=previous))
    assert [decode_message(record)[2] for record in owner.poll(A)] == [7, 1 | ELSEWHERE]
