"""The layer for Django Channels: beside Channels' own layer in memory, and where it goes beyond."""

import asyncio
import contextlib
import itertools
import json
import threading
import uuid
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

pytest.importorskip("channels")

from asgiref.sync import async_to_sync
from channels.consumer import AsyncConsumer
from channels.layers import InMemoryChannelLayer
from dateutil import tz

import dynamokv
from dynamokv.contrib import broadcast, channels, local_channels
from dynamokv.contrib.django import DynamoCache
from tests import waiting
from tests.documents import run_python
from tests.support.ports import free_addresses
from tests.support.upgraded import founded_earlier

GOLDEN = Path(__file__).parents[1] / "golden" / "channels-changes-v1.json"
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


async def is_awaited(layer, channel):
    """Return when a task that calls ``receive`` has begun to wait."""
    await asyncio.sleep(0)
    if not isinstance(layer, InMemoryChannelLayer):
        channels = layer._local.get().channels
        await waiting.until_async(
            lambda: channel in channels and channels[channel].mailbox.is_awaited, "the receive"
        )


@contextlib.contextmanager
def lagging(layer, lost=lambda payload: False):
    """The layer gets what is published only after the block, and a gap for what is ``lost``."""
    if isinstance(layer, InMemoryChannelLayer):
        yield
        return
    listener, is_over = layer._local.get().listener, threading.Event()
    deliver = listener._deliver

    def deliver_later(payload):
        is_over.wait(waiting.SECONDS)
        deliver(broadcast.MISSED if lost(payload) else payload)

    listener._deliver = deliver_later
    try:
        yield
    finally:
        is_over.set()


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

    @pytest.mark.parametrize("named", [False, True])
    async def test_group_calls_take_effect_in_their_order(self, layers, named):
        layer, sender = layers
        channel = "named" if named else await layer.new_channel()
        with lagging(layer):
            for first in (0, 3):
                await sender.group_send("room", *numbered(first))
                await layer.group_add("room", channel)
                await sender.group_send("room", *numbered(first + 1))
                await layer.group_discard("room", channel)
                await sender.group_send("room", *numbered(first + 2))
            await sender.group_add("room", channel)
            await layer.group_discard("room", channel)
            await sender.group_send("room", *numbered(6))
        assert await drain(layer, sender, channel) == numbered(1, 4)

    @pytest.mark.parametrize("starts", ["before", "after"])
    async def test_another_process_changes_the_groups_of_a_worker(self, layers, starts):
        worker, web = layers

        async def start():
            first = asyncio.create_task(receive(worker, "audit"))
            await is_awaited(worker, "audit")
            return first

        first = await start() if starts == "before" else None
        for group in ("orders", "left"):
            await web.group_add(group, "audit")
        await web.group_discard("left", "audit")
        first = first or await start()
        for number, group in enumerate(("left", "orders", "orders")):
            await web.group_send(group, *numbered(number))
        await web.send("audit", END)
        assert [await first, await receive(worker, "audit")] == numbered(1, 2)
        assert await receive(worker, "audit") == END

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


@pytest.mark.asyncio
async def test_a_consumer_that_ends_in_a_handler_expires_but_a_busy_one_stays(make, monkeypatch):
    layer, may_go_on, handled = make(expiry=0.01), asyncio.Event(), []
    monkeypatch.setattr("channels.consumer.get_channel_layer", lambda alias: layer)

    class Consumer(AsyncConsumer):
        async def dispatch(self, message):
            if message["type"] == "connect":
                await layer.group_add("room", self.channel_name)
            elif self.scope["fails"]:
                raise ConnectionResetError
            handled.append(message)
            if message == {"type": "n", "n": 1}:
                await may_go_on.wait()

    def start(fails):
        (events := asyncio.Queue()).put_nowait({"type": "connect"})
        return asyncio.create_task(Consumer.as_asgi()({"fails": fails}, events.get, None))

    ends, busy = start(fails=True), start(fails=False)
    await waiting.until_async(lambda: len(handled) == 2, "both have connected")
    await layer.group_send("room", *numbered(1))
    with pytest.raises(ConnectionResetError):
        await ends
    await layer.group_send("room", *numbered(2))
    local = layer._local.get()
    await waiting.until_async(lambda: local.open("t") and len(local._groups["room"]) == 1, "expiry")
    may_go_on.set()
    await waiting.until_async(lambda: handled[2:] == numbered(1, 2), "the busy one's messages")
    busy.cancel()
    await asyncio.wait([busy])


@pytest.mark.asyncio
async def test_a_channel_outlives_the_task_that_made_it_for_another(make):
    layer = make(expiry=0.01)
    channel = await asyncio.create_task(layer.new_channel())
    await drain(layer, layer, channel)
    local = layer._local.get()
    local.open("unused")
    await waiting.until_async(lambda: local.open("t") and "unused" not in local.channels, "expiry")
    assert channel in local.channels


@pytest.mark.asyncio
async def test_the_fullest_channels_lose_messages_when_too_many_bytes_wait(
    make, monkeypatch, caplog
):
    monkeypatch.setattr(local_channels, "WAITING_BYTES_MAX", 10_000)
    layer = make(missed_type="missed")
    *stuck, modest = [await layer.new_channel() for _ in range(4)]
    await layer.send(modest, *numbered(0))
    for number in range(60):
        await layer.send(stuck[number % 3], {"type": "n", "n": number, "data": bytes(1000)})
    await settle(layer, layer)
    assert 3000 < sum(it.mailbox.size for it in layer._local.get().channels.values()) <= 10_000
    assert await drain(layer, layer, modest) == numbered(0)
    found = await drain(layer, layer, stuck[0])
    assert found[0]["n"] == 0
    for one, following in itertools.pairwise(found):
        assert MISSED in (one, following) or following["n"] == one["n"] + 3
    assert MISSED in found
    assert f"{stuck[0]} is full" in caplog.text


@pytest.mark.asyncio
async def test_a_message_that_waits_in_many_channels_counts_once(make, monkeypatch):
    monkeypatch.setattr(local_channels, "WAITING_BYTES_MAX", 10_000)
    layer, message = make(), {"type": "large", "data": bytes(3000)}
    *members, quick = [await layer.new_channel() for _ in range(6)]
    for channel in members:
        await layer.group_add("room", channel)
    await layer.group_send("room", message)
    for _ in range(5):
        await layer.send(quick, message)
        assert await receive(layer, quick) == message
    assert [await drain(layer, layer, it) for it in members] == [[message]] * 5


@pytest.mark.asyncio
async def test_changes_of_groups_survive_a_gap(make):
    layer, web = make(), make()
    channel, first = await layer.new_channel(), asyncio.create_task(receive(layer, "audit"))
    await is_awaited(layer, "audit")
    await settle(layer, web)
    with lagging(layer, lost=lambda payload: payload.startswith((b"marker", b"group_add"))):
        await layer.group_add("room", channel)
        await web.group_add("room", "audit")
        await web.group_send("room", *numbered(1))
    assert await drain(layer, web, channel) == [await first] == numbered(1)


@pytest.mark.asyncio
@pytest.mark.parametrize("error", [dynamokv.Overloaded("no"), asyncio.CancelledError()])
async def test_own_groups_change_in_order_although_a_marker_is_not_sent(make, monkeypatch, error):
    layer, sender = make(), make()
    channel = await layer.new_channel()
    with lagging(layer):
        await layer.group_add("left", channel)
        monkeypatch.setattr(layer._publisher.get(), "publish", AsyncMock(side_effect=error))
        for call in (layer.group_discard("left", channel), layer.group_add("joined", channel)):
            with contextlib.suppress(asyncio.CancelledError):
                await call
    for number, group in enumerate(("left", "joined")):
        await sender.group_send(group, *numbered(number))
    assert await drain(layer, sender, channel) == numbered(1)


@pytest.mark.asyncio
async def test_flush_deletes_stored_groups(make, node):
    layer = make(prefix="flushed")
    await layer.group_add("room", "named")
    assert node.sets("channels:groups").get("flushed named") == {"room"}
    await layer.flush()
    assert node.sets("channels:groups").get("flushed named") == set()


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


@pytest.mark.slow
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
@pytest.mark.parametrize("limit", [("UNSENT_MAX", 2), ("UNSENT_LENGTH_MAX", 6)])
async def test_unsent_messages_are_bounded_and_cancelled_ones_stay_unsent(node, monkeypatch, limit):
    monkeypatch.setattr(broadcast, *limit)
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


@pytest.mark.asyncio
@pytest.mark.parametrize("has_expired", [False, True])
async def test_a_gap_ends_a_workers_discarded_groups_but_not_expired_ones(
    make, monkeypatch, has_expired
):
    """A worker that had missed a ``group_discard`` stayed in the group for ever."""
    worker, web = make(), make()
    first = asyncio.create_task(receive(worker, "mailer"))
    await is_awaited(worker, "mailer")
    await web.group_add("old", "mailer")
    await settle(worker, web)
    if has_expired:
        now = local_channels.monotonic
        monkeypatch.setattr(local_channels, "monotonic", lambda: now() + worker.group_expiry)
        web._delete_groups("mailer")
    with lagging(worker, lost=lambda payload: payload.endswith(b" mailer")):
        if not has_expired:
            await web.group_discard("old", "mailer")
        await web.group_add("new", "mailer")
    for number, group in enumerate(("new", "old")):
        await web.group_send(group, *numbered(number))
    assert [await first] == numbered(0)
    assert await drain(worker, web, "mailer") == (numbered(1) if has_expired else [])


def of_groups(payload):
    return payload.startswith((b"group_add", b"group_discard"))


async def groups_of(layer, sender, channel, *groups):
    """Those of these groups whose messages the channel gets."""
    for group in groups:
        await sender.group_send(group, {"type": group})
    return [message["type"] for message in await drain(layer, sender, channel)]


@pytest.mark.asyncio
async def test_a_consumer_catches_up_with_the_changes_of_other_processes(make, monkeypatch):
    """A socket of a paused server stayed in a group from which it had been removed."""
    layer, web = make(), make()
    channel = await layer.new_channel()
    await layer.group_add("left", channel)
    with lagging(layer, lost=of_groups):
        await web.group_discard("left", channel)
        await web.group_add("joined", channel)
        await web.group_add("visited", channel)
        monkeypatch.setattr(channels, "time", SimpleNamespace(time_ns=lambda: 1))  # a slow host
        await web.group_discard("visited", channel)
    assert await groups_of(layer, web, channel, "left", "joined", "visited") == ["joined"]


@pytest.mark.asyncio
async def test_a_gap_does_not_undo_a_consumers_own_later_changes(make):
    layer, web = make(), make()
    channel = await layer.new_channel()
    await web.group_discard("joined", channel)
    await web.group_add("left", channel)
    await layer.group_add("joined", channel)
    await layer.group_discard("left", channel)
    with lagging(layer, lost=of_groups):
        await web.group_add("missed", channel)
    assert await groups_of(layer, web, channel, "left", "joined", "missed") == ["joined", "missed"]


@pytest.mark.asyncio
async def test_changes_that_cannot_be_read_after_a_gap_are_read_later(make, caplog):
    layer, web = make(), make()
    channel, local = await layer.new_channel(), layer._local.get()
    read, local._stored_changes = local._stored_changes, Mock(side_effect=dynamokv.Overloaded("no"))
    with lagging(layer, lost=of_groups):
        await web.group_add("room", channel)
    await waiting.until_async(lambda: "cannot read the groups" in caplog.text, "the failure")
    local._stored_changes = read
    await waiting.until_async(lambda: "room" in local.channels[channel].groups, "the change")


@pytest.mark.asyncio
async def test_only_the_newest_changes_are_kept(make, node, monkeypatch):
    monkeypatch.setattr(channels, "CHANGES_MAX", 1)
    layer = make(prefix="newest")
    for group in "bac":
        await layer.group_add(group, "far!away")
    stored = node.bucket("channels:changes")["newest far!away"]
    assert stored.keys() == {"group_add a", "group_add c"}


@pytest.mark.asyncio
async def test_the_stored_form_of_a_change(make, node, monkeypatch):
    monkeypatch.setattr(channels, "time", SimpleNamespace(time_ns=lambda: 7))
    layer = make(prefix="form", group_expiry=100)
    await layer.group_add("room", "far!away")
    await layer.group_discard("room", "far!away")
    bucket = node.bucket("channels:changes")
    assert dict(bucket.items("form ")) == json.loads(GOLDEN.read_bytes())
    assert 0 < bucket.read("form far!away").ttl <= 100


def test_a_gap_warns_of_missed_changes_of_groups(make, caplog):
    """The warning named only messages, though changes of Socket.IO's rooms are lost too."""
    make()._local.get().listener._report_gap()
    assert "changes of groups" in caplog.text


@pytest.mark.asyncio
async def test_a_time_in_a_zone_without_a_name_passes_until_the_upgrade_is_finished(make):
    message = {"type": "n", "at": datetime(2027, 3, 22, 9, tzinfo=tz.tzstr("CET-1CEST"))}
    with pytest.raises(dynamokv.SerializationError, match="astimezone"):
        await make().group_send("all", message)
    with founded_earlier():
        earlier = await asyncio.to_thread(dynamokv.join, durability="os")
    try:
        layer = make(earlier)
        await layer.send(channel := await layer.new_channel(), message)
        assert await receive(layer, channel) == message
        await layer.flush()
    finally:
        await asyncio.to_thread(earlier.close)
