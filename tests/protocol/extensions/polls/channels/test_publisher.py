"""Where a client, a worker and a member take their messages, and how the calls end."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.polls.channels import publisher
from dynamokv.protocol.worker import MEMBER
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, channels
from tests.protocol.extensions.polls.channels.members import ME, A, B, C, D, Member, publish
from tests.protocol.single_client import MEMBERS, RING, Asking
from tests.protocol.single_node import CLIENT, NAME, failed, no_reply, of, only, reply, sent
from tests.protocol.test_worker import Worker
from tests.ring.records import joint_with, owned_by, renewed

OWNED = owned_by(RING, *MEMBERS)
FIRST, SECOND, THIRD = MEMBERS


def published(effects):
    return [it for it in of(e.Send, effects) if type(it.message) is m.Publish]


def refusal(id, code=FailedCode.UNAVAILABLE):
    return m.Failed.because(id, code, "0.1")


class Client(Asking):
    """A client whose members own everything in their order."""

    def __init__(self):
        super().__init__()
        self.learn(OWNED)

    def publish(self, name=NAME):
        return only(m.Publish, self.step(e.Request(1, publish(name=name))))


def test_messages_wait_in_order_for_the_link_to_the_first_owner():
    client = Asking(known=False)
    client.learn(OWNED)
    client.link(SECOND)
    assert not [it for n in (1, 2) for it in client.step(e.Request(n, publish(value=b"%d" % n)))]
    (_, one), (_, other) = published(client.link(FIRST))
    assert (one.value, one.previous, other.value, other.previous) == (b"1", 0, b"2", one.number)
    assert one.publisher == other.publisher != 0
    assert reply(client.receive(FIRST, m.Published(other.id))) == m.Published(2)


def test_an_owner_that_does_not_name_its_release_is_passed_over():
    client = Client()
    client.step(e.PeerDown(FIRST))
    client.step(e.PeerUp(FIRST))
    assert list(sent(m.Publish, client.step(e.Request(1, publish())))) == [SECOND]


@pytest.mark.parametrize(
    ("fault", "code"),
    [
        (lambda kv, to, it: kv.receive(to, refusal(it.id)), FailedCode.UNAVAILABLE),
        (lambda kv, to, it: kv.receive(to, m.Refused(it.id, 3, "no")), FailedCode.UNAVAILABLE),
        (lambda kv, to, it: kv.step(e.Undelivered(to, it)), FailedCode.UNAVAILABLE),
        (lambda kv, to, it: kv.step(e.PeerDown(to)), FailedCode.INDETERMINATE),
        (lambda kv, to, it: kv.after(3.0 if to == THIRD else 1.0), FailedCode.INDETERMINATE),
    ],
    ids=["no majority", "refused", "undelivered", "lost", "late"],
)
def test_each_owner_is_tried_with_the_same_number(fault, code):
    client = Client()
    first = client.publish()
    for owner, following in ((FIRST, SECOND), (SECOND, THIRD)):
        [(to, again)] = published(fault(client, owner, first))
        assert (to, again[3:]) == (following, first[3:])
    assert failed(fault(client, THIRD, first)) == code


@pytest.mark.slow
def test_a_late_acknowledgement_counts_and_a_late_refusal_does_not():
    client = Client()
    id = client.publish().id
    client.after(1.0)
    assert no_reply(client.receive(FIRST, refusal(id)) + client.step(e.PeerDown(THIRD)))
    assert reply(client.receive(FIRST, m.Published(id))) == m.Published(1)
    client.after(0.05)
    assert not client.client.polls.active


def test_a_message_waits_for_the_topology_of_an_owner_that_knows_better():
    client, moved = Client(), owned_by(OWNED, SECOND, THIRD, FIRST)
    effects = client.receive(FIRST, m.Refresh(client.publish().id, moved.epoch))
    assert (list(sent(m.TopologyRequest, effects)), published(effects)) == ([FIRST], [])
    assert list(sent(m.Publish, client.learn(moved))) == [SECOND]


def test_only_a_message_that_may_have_been_published_stays_in_the_chain():
    client = Client()
    cancelled = client.publish()
    client.step(e.Forget(1))
    limited = client.receive(FIRST, refusal(client.publish().id, FailedCode.RATE_LIMITED))
    assert failed(limited) == FailedCode.RATE_LIMITED
    assert client.publish().previous == cancelled.number


def test_the_memory_of_a_publisher_is_bounded(monkeypatch):
    monkeypatch.setattr(channels, "CHANNELS_MAX", 1)
    monkeypatch.setattr(publisher, "CALLS_MAX", 3)
    client = Client()
    assert [client.publish(name).previous for name in (NAME, b"\0other", NAME)] == [0, 0, 0]
    assert failed(client.step(e.Request(1, publish()))) == FailedCode.OVERLOADED


def begin(worker):
    return only(m.Publish, worker.step(e.Request(1, publish())))


def after(worker, seconds):
    worker.schedule.run_until(worker.schedule.now_ns + round(seconds * 1e9))
    return worker.step(e.Tick())


def test_a_worker_returns_the_failure_of_its_member():
    worker = Worker()
    assert failed(worker.receive(refusal(begin(worker).id))) == FailedCode.UNAVAILABLE


def test_a_worker_repeats_a_message_until_the_next_member_takes_it():
    worker = Worker()
    first = begin(worker)
    assert not after(worker, 2.0)
    worker.lose()
    worker.link()
    assert only(m.Publish, after(worker, 0.1))[3:] == first[3:]
    assert not worker.receive(refusal(first.id))
    assert only(m.Publish, after(worker, 0.1))[3:] == first[3:]
    assert not worker.step(e.Undelivered(MEMBER, first))
    worker.lose()
    assert reply(after(worker, 3.0))[1::4] == (
        FailedCode.INDETERMINATE,
        "no process runs the shared member",
    )


def test_a_member_fans_out_its_own_messages_or_sends_them_to_an_earlier_owner():
    node = Member(A, ME, B)
    node.step(e.Request(1, publish()))
    [sent_on] = node.take(m.Publish, A)
    node.receive(A, m.Published(sent_on.id))
    assert not node.state.counters["messages_published"]
    node.step(e.Request(2, publish()))
    node.step(e.PeerDown(A))
    assert node.take(m.Published) == [m.Published(1), m.Published(2)]
    assert node.state.counters["messages_published"] == 1


def test_a_member_without_a_majority_fails_its_message():
    node = Member(ME, A, B)
    for peer in (A, B):
        node.step(e.PeerDown(peer))
    node.step(e.Request(1, publish()))
    assert [it.code for it in node.take(m.Failed)] == [FailedCode.UNAVAILABLE]


def test_a_member_keeps_the_numbers_of_a_worker_and_follows_the_topology():
    node = Member(A, B, C)
    node.step(e.Request(1, publish(9)))
    node.refresh(A, node.take(m.Publish, A)[0].id, renewed(node.topology))
    [again] = node.take(m.Publish, A)
    assert (again.version, again[3:]) == (node.state.ring.version, publish(9)[3:])
    node.step(e.Forget(1))
    node.receive(A, m.Published(again.id))
    assert not node.take(m.Published)


def test_an_owner_does_not_wait_for_the_release_of_a_silent_member():
    node = Member(ME, A, B)
    node.relink_silently(C)
    node.send(CLIENT, publish(1))
    assert node.take(m.Published, CLIENT) == [m.Published(1)]


def test_a_member_passes_over_an_owner_that_has_not_answered_yet():
    node = Member(A, B, C)
    node.relink_silently(A)
    assert list(sent(m.Publish, node.step(e.Request(1, publish())))) == [B]


def test_an_owner_that_a_move_replaces_is_tried_last():
    """A member that left took its own message when the subscribers had just given it up."""
    node = Member(ME, A, B)
    node.learn(joint_with(node.topology, A, C, D))
    assert publisher.owners_in_order(node.state.ring, NAME) == [
        A,
        *sorted([C, D]),
        *sorted([ME, B]),
    ]
    node.step(e.Request(1, publish()))
    assert len(node.take(m.Publish, A)) == 1
