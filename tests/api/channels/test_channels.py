"""``publish`` and ``subscribe`` on a simulated ring: members and clients, blocking and asyncio."""

import asyncio
import gc
import itertools
from random import Random

import pytest

import dynamokv
from dynamokv import Message
from dynamokv.api.channels import inbox
from dynamokv.protocol.extensions.polls.channels import owner
from dynamokv.protocol.extensions.polls.channels.publisher import owners_in_order
from dynamokv.testing import Ring
from dynamokv.testing.simulation.chance import Delay
from dynamokv.wire import codec
from dynamokv.wire.messages.channels import Publish
from tests.support.handles import scope_of, session_of


@pytest.fixture
def ring():
    with Ring(3) as ring:
        yield ring


@pytest.fixture(params=["member", "client"])
def kv(request, ring):
    return ring[1] if request.param == "member" else ring.client()


def state_of(node):
    return session_of(node).process.state


def owners_of(ring, channel):
    """The members that own a channel, the first owner first."""
    by_id = {state_of(node).node_id: node for node in ring}
    owners = owners_in_order(state_of(ring[0]).ring, scope_of(ring[0]).name(channel))
    return [by_id[it] for it in owners]


def drain(messages):
    return list(iter(lambda: messages.get(timeout=1), None))


def subscriptions(ring):
    return sum(node.metrics()["subscriptions"] for node in ring)


@pytest.mark.slow
def test_subscribers_get_what_is_published_later_in_order_and_unmarked(ring, kv):
    publishers = [*ring, ring.client()]
    assert kv.publish("news", "too early") is None
    with kv.subscribe("news") as messages, ring[2].subscribe("news") as others:
        for number in range(20):
            publishers[number % 4].publish("news", {"number": number})
        kv.publish("other", "elsewhere")
        expected = [Message({"number": number}, "news", missed=False) for number in range(20)]
        assert drain(messages) == drain(others) == expected
        began = ring.seconds
        assert messages.get(timeout=20) is None
        assert ring.seconds - began == pytest.approx(20, abs=0.1)
    assert list(messages) == []


@pytest.mark.slow
def test_tasks_publish_in_the_order_of_their_calls(ring, kv):
    async def run():
        store = kv.asynchronous
        async with store.subscribe("news") as messages:
            values = [b"x" * 300_000 if number % 100 == 99 else number for number in range(300)]
            await asyncio.gather(*(store.publish("news", value) for value in values))
            assert [await anext(messages) for _ in values] == [Message(it, "news") for it in values]
            assert await messages.get(timeout=0) is None
        assert [message async for message in messages] == []

    asyncio.run(run())


@pytest.mark.slow
def test_a_second_subscriber_of_a_process_gets_no_earlier_message(ring, kv):
    with kv.subscribe("news") as first:
        for number in range(10):
            ring[number % 3].publish("news", number)
            with kv.subscribe("news") as second:
                ring[0].publish("news", "both")
                assert drain(second) == [Message("both", "news")]
            assert drain(first) == [Message(number, "news"), Message("both", "news")]


def test_channels_are_added_and_removed(ring, kv):
    with kv.subscribe() as messages:
        messages.add("a", b"b")
        for channel in "abc":
            ring[0].publish(channel, 1)
        assert drain(messages) == [Message(1, "a"), Message(1, b"b")]
        ring[0].publish("a", "discarded")
        ring.advance(1)
        messages.remove("a", "unknown")
        messages.add("c", "b")
        for channel in "abc":
            ring[0].publish(channel, 2)
        # Two channels may have two owners, so their messages have no order.
        assert sorted(drain(messages), key=str) == [Message(2, "c"), Message(2, b"b")]
        assert messages.channels == [b"b", "c"]


@pytest.mark.slow
def test_each_bucket_has_its_own_channels_and_nothing_is_stored(ring):
    with ring[0].bucket("b").subscribe("news") as messages:
        ring[1].publish("news", "default bucket")
        ring[1].bucket("b").put("news", "a key")
        ring[1].bucket("b").publish("news", None)
        assert drain(messages) == [Message(None, "news")]
    assert list(ring[0].keys()) == []


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_messages_go_on_when_the_owner_that_fans_out_fails_and_returns(ring, fault):
    publisher, messages = ring.client(), ring.client().subscribe("news")
    first = owners_of(ring, "news")[0]
    publisher.publish("news", 0)
    assert drain(messages) == [Message(0, "news")]
    getattr(ring, fault)(first)
    publisher.publish("news", 1)
    ring.advance(10)
    publisher.publish("news", 2)
    assert drain(messages)[0].missed
    publisher.publish("news", 3)
    assert drain(messages) == [Message(3, "news", missed=False)]
    (ring.restart if fault == "crash" else ring.resume)(first)
    ring.advance(5)
    publisher.publish("news", 4)
    publisher.publish("news", 5)
    assert drain(messages) == [Message(4, "news", missed=True), Message(5, "news", missed=False)]


@pytest.mark.slow
def test_no_loss_is_unmarked_while_members_join(ring):
    names, publisher = [f"channel {number}" for number in range(8)], ring.client()
    subscribed = {name: ring[1].subscribe(name) for name in names}
    for number in range(3):
        for name in names:
            publisher.publish(name, number)
        ring.add()
    ring.advance(2)
    for name, messages in subscribed.items():
        publisher.publish(name, 3)
        got = drain(messages)
        assert (got[0], got[-1].value) == (Message(0, name), 3)
        for one, following in itertools.pairwise(got):
            assert following.value == one.value + 1 or following.missed


@pytest.mark.slow
def test_without_a_majority_both_calls_raise_and_go_on_after_healing(ring):
    messages = ring[1].subscribe("news")
    ring.partition([1])
    began = ring.seconds
    with pytest.raises(dynamokv.Unavailable, match="owners of a channel have not confirmed"):
        next(messages)
    assert ring.seconds - began < 15
    for call in (
        lambda: messages.get(timeout=0),
        lambda: messages.add("other"),
        lambda: ring[1].subscribe("news"),
        lambda: ring[1].publish("news", "refused"),
    ):
        with pytest.raises(dynamokv.Unavailable):
            call()
    ring[0].publish("news", "lost")
    ring.heal()
    ring.advance(2)
    ring[2].publish("news", "healed")
    assert drain(messages) == [Message("healed", "news", missed=True)]
    assert messages.channels == ["news"]


def test_a_lost_first_message_is_marked_on_the_next_of_its_publisher(ring):
    """It went to the second owner, whose cut from the subscriber's member was not noticed yet."""
    first, second, third = owners_of(ring, "news")
    publisher, messages = ring.client(), third.subscribe("news")
    ring.partition([publisher], [first])
    ring.advance(2)
    ring.cluster.network.latencies[second.address, third.address] = Delay(Random(0), *[10**11] * 2)
    publisher.publish("news", "lost")
    ring.heal()
    publisher.publish("news", "next")
    assert messages.get(timeout=1) == Message("next", "news", missed=True)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_message_from_before_the_subscription_is_no_loss(ring, monkeypatch, is_forgotten):
    if is_forgotten:
        monkeypatch.setattr(owner, "REMEMBERED_MAX", 0)
    ring[0].publish("news", "before")
    ring.advance(1 if is_forgotten else 0.001)
    messages = ring[1].subscribe("news")
    ring.advance(1)
    ring[0].publish("news", "after")
    assert messages.get(timeout=1) == Message("after", "news", missed=False)


@pytest.mark.slow
def test_a_slow_subscriber_loses_its_oldest_messages_and_slows_no_one(ring, monkeypatch):
    monkeypatch.setattr(inbox, "MESSAGES_MAX", 2)
    slow, quick = ring[1].subscribe("a", "b"), ring[1].subscribe("a")
    for number, channel in enumerate("abba"):
        ring[0].publish(channel, number)
        assert drain(quick) == [Message(number, "a")] * (channel == "a")
    assert drain(slow) == [Message(2, "b", missed=True), Message(3, "a", missed=True)]


def test_an_inbox_is_bounded_by_bytes(ring, monkeypatch):
    monkeypatch.setattr(inbox, "BYTES_MAX", 2500)
    messages = ring[1].subscribe("news")
    for letter in "abc":
        ring[0].publish("news", letter * 1000)
    ring.advance(1)
    assert [(it.value[0], it.missed) for it in drain(messages)] == [("b", True), ("c", False)]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        ([(1, 0), (1, 0), (2, 1)], [(1, False), (2, False)]),
        ([(1, 0), (3, 2), (4, 3)], [(1, False), (3, True), (4, False)]),
        ([(2, 1), (1, 0), (3, 2)], [(2, True), (3, True)]),
    ],
    ids=["repeated", "missing", "overtaken"],
)
def test_the_numbers_of_a_publisher_keep_order_and_show_losses(ring, sent, expected):
    messages = ring[1].subscribe("news")
    for number, previous in sent:
        value = codec.encode(number)
        session_of(ring[0]).call_all([Publish(0, 0, 1000, [b"\0news"], value, 7, number, previous)])
    assert [(message.value, message.missed) for message in drain(messages)] == expected


@pytest.mark.slow
def test_a_rate_limit_refuses_calls_and_marks_no_loss(ring):
    client, messages = ring.client().bucket("limited"), ring[1].bucket("limited").subscribe("news")
    for node in ring:
        node.limit_rate("1/s", bucket="limited")
    client.publish("news", 1)
    with pytest.raises(dynamokv.RateLimited):
        client.publish("news", 2)
    ring.advance(1)
    client.publish("news", 3)
    assert drain(messages) == [Message(1, "news"), Message(3, "news")]
    messages.add("second")
    with pytest.raises(dynamokv.RateLimited):
        messages.add("third")
    assert messages.channels == ["news", "second"]


def test_a_value_that_cannot_be_decoded_raises_once_and_counts_as_lost(ring):
    messages = ring[1].subscribe("news")
    session_of(ring[0]).call_all([Publish(0, 0, 1000, [b"\0news"], b"\x1c", 0, 0, 0)])
    ring[0].publish("news", 1)
    with pytest.raises(dynamokv.SerializationError):
        next(messages)
    assert next(messages) == Message(1, "news", missed=True)


@pytest.mark.slow
@pytest.mark.sampled
def test_metrics_count_messages_and_a_dropped_subscription_leaves_nothing(ring, kv):
    messages = kv.subscribe("a", "b")
    ring[0].publish("a", 1)
    assert (next(messages).value, subscriptions(ring)) == (1, 2)
    for name in ("messages_published", "messages_delivered"):
        assert sum(state_of(node).counters[name] for node in ring) == 1
    del messages
    gc.collect()
    ring.advance(10)
    assert not subscriptions(ring)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda kv: kv.publish("", 1), "is empty"),
        (lambda kv: kv.subscribe(["a", "b"]), "not list"),
        (lambda kv: kv.publish("news", b"x" * 2**20), "the limit is"),
        (lambda kv: kv.publish("news", object()), "type object"),
        (lambda kv: kv.subscribe("news").get(timeout=-1), "timeout must be"),
    ],
)
def test_bad_arguments_are_named(ring, call, text):
    with pytest.raises(dynamokv.DynamoKVError, match=text):
        call(ring[0])


def test_further_subscribers_cause_no_marks():
    """The two answers that a new subscription causes arrive at one moment."""
    with Ring(1) as ring:
        kv = ring.client()
        messages, others = kv.subscribe("news"), []
        for number in range(20):
            others.append(kv.subscribe("news"))
            kv.publish("news", number)
            assert next(messages) == Message(number, "news", missed=False)
