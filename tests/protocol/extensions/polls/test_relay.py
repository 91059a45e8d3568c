"""The polls of a client and of a worker: which member gets them, and how they end."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.worker import MEMBER
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.messages.polls import PollKind
from tests.protocol.single_client import MEMBERS, Asking
from tests.protocol.single_node import NAME, failed, no_reply, only, reply, sent
from tests.protocol.test_worker import Worker

UNAVAILABLE = m.FailedCode.UNAVAILABLE


def poll(number=1):
    names = [NAME] if number == 1 else []
    return m.Poll(0, 0, 2500, PollKind.KEYS, 7, number, 500, [1] * len(names), names, [])


def news(id, behind=()):
    return m.News(id, 0, 0, [], [], [], list(behind))


def begin(client, number=1):
    """The member that gets a poll, and the poll. The member understands polls."""
    [found] = sent(m.Poll, client.step(e.Request(number, poll(number)))).items()
    return found


def test_a_session_begins_at_the_first_owner_and_stays_there():
    client = Asking()
    [(member, sent_poll)] = sent(m.Poll, client.step(e.Request(9, poll()))).items()
    assert member == client.client.state.ring.locate(NAME)[1][0]
    assert reply(client.receive(member, news(sent_poll.id))) == news(9)
    assert list(sent(m.Poll, client.step(e.Request(10, poll(2))))) == [member]


@pytest.mark.parametrize(
    "fault",
    [
        lambda client, member, poll: client.step(e.PeerDown(member)),
        lambda client, member, poll: client.step(e.Undelivered(member, poll)),
        lambda client, member, poll: client.receive(member, m.Refused.closing(poll.id)),
        lambda client, member, poll: client.after(2.5),
    ],
)
def test_after_a_failure_the_next_session_goes_to_another_member(fault):
    client = Asking()
    member, first = begin(client)
    assert failed(fault(client, member, first)) == UNAVAILABLE
    assert begin(client)[0] != member


def test_a_refusal_for_a_rate_limit_keeps_the_member():
    client = Asking()
    member, first = begin(client)
    limited = m.Failed.because(first.id, m.FailedCode.RATE_LIMITED, "0.1")
    assert failed(client.receive(member, limited)) == m.FailedCode.RATE_LIMITED
    assert begin(client)[0] == member


def test_other_messages_and_other_members_leave_a_poll_alone():
    client = Asking()
    member, first = begin(client)
    other = next(it for it in MEMBERS if it != member)
    assert no_reply(
        client.step(e.PeerDown(other)) + client.receive(other, m.Features(FEATURE_LEVEL))
    )
    assert no_reply(client.receive(member, news(first.id + 1)) + client.after(2.0))
    assert reply(client.receive(member, news(first.id))) == news(1)


def test_a_poll_fails_at_once_while_no_member_is_reachable():
    client = Asking()
    for member in MEMBERS:
        client.step(e.PeerDown(member))
    assert failed(client.step(e.Request(1, poll()))) == UNAVAILABLE


def test_a_client_leaves_a_member_that_confirms_nothing():
    client = Asking()
    member, first = begin(client)
    assert type(reply(client.receive(member, news(first.id, behind=[1])))) is m.News
    _, second = begin(client, 2)
    client.after(1.0)
    assert failed(client.receive(member, news(second.id, behind=[1]))) == UNAVAILABLE
    assert begin(client)[0] != member


def test_a_client_stays_with_a_member_whose_new_subscriptions_start_in_turn():
    client = Asking()
    for number in range(1, 5):
        member, waiting = begin(client, number)
        client.after(0.6)
        assert type(reply(client.receive(member, news(waiting.id, behind=[number])))) is m.News


def test_a_worker_polls_its_member_and_fails_the_poll_when_that_is_lost():
    worker = Worker()
    first = only(m.Poll, worker.step(e.Request(1, poll())))
    assert reply(worker.receive(news(first.id))) == news(1)
    second = only(m.Poll, worker.step(e.Request(2, poll(2))))
    assert failed(worker.step(e.Undelivered(MEMBER, second))) == UNAVAILABLE
    worker.step(e.Request(3, poll()))
    assert failed(worker.step(e.PeerDown(MEMBER))) == UNAVAILABLE
    assert failed(worker.step(e.Request(4, poll()))) == UNAVAILABLE
