"""The layer for Django Channels: beside Channels' own layer in memory, and where it goes beyond."""

import asyncio
import threading
import uuid

import pytest

pytest.importorskip("channels")

from asgiref.sync import async_to_sync
from channels.layers import InMemoryChannelLayer

import dynamokv
from dynamokv.contrib import broadcast, channels
from dynamokv.contrib.django import DynamoCache
from tests import waiting
from tests.documents import run_python
from tests.support.ports import free_addresses

END = {"type": "end"}
MISSED = {"type": "missed"}


class Caches(dict):
    """Django's ``caches``, without the settings of this process."""

    settings = property(lambda self: self)


@pytest.fixture
def make(node, monkeypatch):
    """Makes layers. Each is like that of another process of one site."""
    made, prefix = [], uuid.uuid4().hex

    def make(store=node, **config):
        cache = DynamoCache("", {"OPTIONS": {"store": store, "LIVE_IN_TESTS": True}})
        monkeypatch.setattr(channels, "caches", Caches(default=cache, other=object()))
        made.append(channels.DynamoChannelLayer(**{"prefix": prefix} | config))
        return made[-1]

    yield make
    for layer in made:
        async_to_sync(layer.flush)()


@pytest.fixture(params=["memory", "dynamokv"])
def layers(request, make):
    """The layer of a receiver, and that of a sender."""
    return (InMemoryChannelLayer(),) * 2 if request.param == "memory" else (make(), make())


def numbered(*numbers):
    return [{"type": "n", "n": number} for number in numbers]


async def receive(layer, channel):
    return await asyncio.wait_for(layer.receive(channel), waiting.SECONDS)


async def drain(layer, sender, channel):
    """What the channel has got from the sender so far."""
    await sender.send(channel, END)
    found = []
    while (message := await receive(layer, channel)) != END:
        found.append(message)
    return found


async def settle(layer, sender):
    """Return when all that the sender has sent has arrived."""
    assert await drain(layer, sender, await layer.new_channel()) == []


@pytest.mark.asyncio
class TestSideBySide:
    async def test_a_message_arrives_unchanged_and_only_at_its_channel(self, layers):
        layer, sender = layers
        one, other = await layer.new_channel(), await layer.new_channel("mine.")
        message = {
            "type": "a.b",
            "text": "ü ",
            "bytes": b"\0 \xff",
            "all": [1.5, None, {"t": (1,)}],
        }
        await sender.send(one, message)
        assert await drain(layer, sender, one) == [message]
        assert await drain(layer, sender, other) == []
        assert other.startswith("mine.")
        assert {"groups", "flush"} <= set(layer.extensions)

    async def test_a_named_channel_receives_while_it_is_awaited(self, layers):
        layer, sender = layers
        waiter = asyncio.create_task(receive(layer, "thumbnails"))
        await settle(layer, sender)
        await sender.send("thumbnails", END)
        assert await waiter == END

    async def test_a_group_reaches_each_present_member_once(self, layers):
        layer, sender = layers
        stays, leaves, outsider = [await layer.new_channel() for _ in range(3)]
        for channel in (stays, stays, leaves, "named"):
            await layer.group_add("room", channel)
        await layer.group_discard("room", leaves)
        await layer.group_discard("room", outsider)
        await layer.group_discard("unknown", stays)
        await sender.group_send("room", *numbered(1))
        await sender.group_send("empty", *numbered(2))
        found = [await drain(layer, sender, it) for it in (stays, "named", leaves, outsider)]
        assert found == [numbered(1), numbered(1), [], []]

    async def test_another_process_changes_the_groups_of_a_channel(self, layers):
        layer, sender = layers
        channel = await layer.new_channel()
        await sender.group_add("room", channel)
        await sender.group_send("room", *numbered(1))
        await sender.group_discard("room", channel)
        await sender.group_send("room", *numbered(2))
        assert await drain(layer, sender, channel) == numbered(1)

    async def test_order_holds_across_groups_and_direct_messages(self, layers):
        layer, sender = layers
        channel = await layer.new_channel()
        for group in "ab":
            await layer.group_add(group, channel)
        for first in range(0, 30, 3):
            await sender.group_send("a", *numbered(first))
            await sender.send(channel, *numbered(first + 1))
            await sender.group_send("b", *numbered(first + 2))
        await asyncio.gather(*(sender.send(channel, it) for it in numbered(*range(30, 90))))
        assert await drain(layer, sender, channel) == numbered(*range(90))

    async def test_each_receiver_gets_its_own_copy(self, layers):
        layer, sender = layers
        one, other = await layer.new_channel(), await layer.new_channel()
        await layer.group_add("room", one)
        await layer.group_add("room", other)
        message = {"type": "list", "items": [1]}
        await sender.group_send("room", message)
        message["items"].append(2)
        (await receive(layer, one))["items"].append(3)
        assert (await receive(layer, other))["items"] == [1]

    async def test_each_message_goes_to_one_of_several_waiters(self, layers):
        layer, sender = layers
        channel = await layer.new_channel()
        waiters = [asyncio.create_task(receive(layer, channel)) for _ in range(3)]
        await settle(layer, sender)
        await asyncio.gather(*(sender.send(channel, it) for it in numbered(0, 1, 2)))
        assert sorted(it["n"] for it in await asyncio.gather(*waiters)) == [0, 1, 2]

    async def test_a_cancelled_receive_loses_neither_message_nor_group(self, layers):
        layer, sender = layers
        channel = await layer.new_channel()
        await layer.group_add("room", channel)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(layer.receive(channel), 0.001)
        await sender.group_send("room", *numbered(1))
        assert await drain(layer, sender, channel) == numbered(1)

    async def test_flush_forgets_messages_and_groups(self, layers):
        layer, sender = layers
        await layer.group_add("room", "named")
        await sender.send("named", *numbered(1))
        await layer.flush()
        await layer.group_add("other", "named")
        await sender.group_send("room", *numbered(2))
        assert await drain(layer, sender, "named") == []

    @pytest.mark.parametrize("name", ["", "with space", "x" * 100, 7, None])
    async def test_invalid_names_raise_type_error(self, layers, name):
        layer, _ = layers
        for call in (
            layer.send(name, END),
            layer.receive(name),
            layer.group_send(name, END),
            layer.group_add(name, "named"),
            layer.group_add("room", name),
            layer.group_discard(name, "named"),
        ):
            with pytest.raises(TypeError, match="name must be"):
                await call


@pytest.mark.asyncio
async def test_a_receive_that_is_cancelled_after_its_wake_up_leaves_the_message():
    mailbox = broadcast.Mailbox(10)
    first, second = asyncio.create_task(mailbox.get()), asyncio.create_task(mailbox.get())
    await asyncio.sleep(0)
    mailbox.put(b"message")
    asyncio.get_running_loop().call_soon(lambda: (first.cancel(), second.cancel()))
    await asyncio.wait([first, second])
    assert first.cancelled()
    assert second.cancelled()
    assert await mailbox.get() == b"message"


@pytest.mark.asyncio
@pytest.mark.parametrize("missed_type", [None, "missed"])
async def test_a_full_channel_drops_messages_and_spares_the_others(make, missed_type):
    layer = make(channel_capacity={"slow*": 2}, missed_type=missed_type)
    slow, quick = await layer.new_channel("slow."), await layer.new_channel()
    await layer.group_add("room", slow)
    await layer.group_add("room", quick)
    for message in numbered(*range(5)):
        await layer.group_send("room", message)
    assert await drain(layer, layer, quick) == numbered(*range(5))
    assert [await receive(layer, slow), await receive(layer, slow)] == numbered(0, 1)
    assert await drain(layer, layer, slow) == ([MISSED] if missed_type else [])


@pytest.mark.asyncio
async def test_an_ended_consumer_expires_but_a_waiting_or_busy_one_stays(make):
    layer = make(expiry=0.01)
    ended, waits, busy = [await layer.new_channel() for _ in range(3)]
    await layer.group_add("room", ended)
    await drain(layer, layer, busy)
    waiter, cancelled = [asyncio.create_task(layer.receive(it)) for it in (waits, ended)]
    await asyncio.sleep(0)
    cancelled.cancel()
    local = layer._local.get()
    await waiting.until_async(lambda: local.open("tick") and ended not in local.channels, "expiry")
    assert set(local.channels) == {waits, busy, "tick"}
    assert not local._groups
    await layer.send(waits, END)
    assert await waiter == END


def test_short_lived_loops_of_many_threads_share_one_connection(make, node):
    store = dynamokv.from_url(f"dynamokv://{node.address}")
    with store:
        layer = make(store)
        channel = async_to_sync(layer.new_channel)()
        async_to_sync(layer.group_add)("room", channel)
        before = set(threading.enumerate())

        def view(first):
            for message in numbered(*range(first, first + 10)):
                async_to_sync(layer.group_send)("room", message)

        views = [threading.Thread(target=view, args=[first]) for first in (0, 10, 20)]
        for thread in views:
            thread.start()
        found = [async_to_sync(receive)(layer, channel)["n"] for _ in range(30)]
        for thread in views:
            thread.join()
        assert sorted(found, key=lambda number: number // 10) == list(range(30))
        added = [it.name for it in set(threading.enumerate()) - before if "dynamokv" in it.name]
        assert added in ([], ["dynamokv-publish"])


FORKS = """
import os, sys
from asgiref.sync import async_to_sync as call
from django.conf import settings
from dynamokv.contrib.channels import DynamoChannelLayer

cache = {"BACKEND": "dynamokv.contrib.django.DynamoCache", "LOCATION": sys.argv[1]}
settings.configure(CACHES={"default": cache})
layer = DynamoChannelLayer()
parent = call(layer.new_channel)()
call(layer.send)(parent, {"type": "before the fork"})
print(call(layer.receive)(parent)["type"], flush=True)
if os.fork() == 0:
    child = call(layer.new_channel)()
    call(layer.send)(parent, {"type": "question", "reply_to": child})
    print(call(layer.receive)(child)["type"], flush=True)
    os._exit(0)
call(layer.send)(call(layer.receive)(parent)["reply_to"], {"type": "answer"})
os.wait()
"""


def test_a_forked_child_sends_and_receives_on_its_own(node, tmp_path):
    run = run_python("-c", FORKS, node.address, cwd=tmp_path, PYTHONWARNINGS="ignore")
    assert (run.stdout, run.stderr) == ("before the fork\nanswer\n", "")


@pytest.mark.asyncio
async def test_a_bad_message_fails_only_its_own_send(make):
    layer = make()
    channel = await layer.new_channel()
    large = {"type": "large", "data": bytes(2**20 - 50)}  # too large only with its envelope
    messages = [*numbered(1), {"type": object()}, large, "text", *numbered(2)]
    results = await asyncio.gather(
        *(layer.send(channel, it) for it in messages), return_exceptions=True
    )
    errors = [type(it) for it in results[1:4]]
    assert errors == [dynamokv.SerializationError, dynamokv.ValueTooLarge, TypeError]
    assert await drain(layer, layer, channel) == numbered(1, 2)


@pytest.mark.asyncio
async def test_unsent_messages_are_bounded_and_cancelled_ones_stay_unsent(node, monkeypatch):
    monkeypatch.setattr(broadcast, "UNSENT_MAX", 2)
    is_asked, is_open = threading.Event(), threading.Event()

    def store():
        is_asked.set()
        is_open.wait(waiting.SECONDS)
        return node

    publisher = broadcast.Publisher(store, "bounded")
    with node.subscribe("bounded") as messages:
        first = asyncio.create_task(publisher.publish("first"))
        await waiting.until_async(is_asked.is_set, "the first is under way")
        cancelled, last = [asyncio.create_task(publisher.publish(it)) for it in ("no", "last")]
        await asyncio.sleep(0)
        with pytest.raises(dynamokv.Overloaded, match="was not sent"):
            await publisher.publish("too many")
        cancelled.cancel()
        await asyncio.wait([cancelled])
        is_open.set()
        await asyncio.gather(first, last)
        assert [messages.get(waiting.SECONDS).value for _ in range(2)] == [["first"], ["last"]]


@pytest.mark.asyncio
async def test_prefixes_separate_sites(make):
    layer, stranger = make(), make(prefix="another site")
    await layer.group_add("room", "named")
    await stranger.group_send("room", *numbered(1))
    assert await drain(layer, layer, "named") == []


@pytest.mark.asyncio
async def test_without_a_ring_calls_raise(make):
    with dynamokv.from_url(f"dynamokv://{free_addresses(1)[0]}?timeout=0.05") as absent:
        layer = make(absent)
        for call in (layer.new_channel(), layer.group_send("room", END)):
            with pytest.raises(dynamokv.JoinTimeout):
                await call


@pytest.mark.parametrize(
    ("config", "text"),
    [
        ({"hosts": [("redis", 6379)]}, "remove hosts"),
        ({"cache": "other"}, "no DynamoCache"),
        ({"cache": "absent"}, "no DynamoCache"),
        ({"capacity": 0}, "capacity must be"),
        ({"expiry": "60"}, "expiry must be"),
        ({"channel_capacity": {"a*": None}}, "channel_capacity must be"),
    ],
)
def test_a_wrong_setting_is_named(make, config, text):
    with pytest.raises(dynamokv.ConfigError, match=text):
        make(**config)
