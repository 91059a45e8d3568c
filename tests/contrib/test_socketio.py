"""The managers for python-socketio, in one process. ``test_websocket_servers.py`` has real ones."""

import asyncio
import json
import logging
import uuid

import pytest

socketio = pytest.importorskip("socketio")

import dynamokv  # noqa: E402
from dynamokv.contrib.broadcast import MISSED  # noqa: E402
from dynamokv.contrib.socketio import AsyncDynamoManager, DynamoManager  # noqa: E402
from tests import waiting  # noqa: E402
from tests.documents import run_python  # noqa: E402
from tests.support.ports import free_addresses  # noqa: E402


class Server(socketio.AsyncServer):
    """A server with one client, whose events it records."""

    def __init__(self, store, channel, **options):
        super().__init__(client_manager=AsyncDynamoManager(store, channel, **options))
        self.events = []

    async def _send_eio_packet(self, eio_sid, packet):
        self.events.append(json.loads(packet.data[1:]))

    async def __aenter__(self):
        self.sid = await self.manager.connect("client", "/")
        return self

    async def __aexit__(self, *exception):
        self.manager.close()
        self.manager.thread.cancel()
        await asyncio.wait([self.manager.thread])

    async def wait_for(self, count):
        await waiting.until_async(lambda: len(self.events) >= count, f"{count} events")
        return self.events


@pytest.fixture
def channel():
    return uuid.uuid4().hex


@pytest.mark.asyncio
async def test_every_kind_of_store_emits_and_receives_each_event_once(node, channel):
    url = f"dynamokv://{node.address}"
    async with (
        dynamokv.DistributedKVStore([node.address]) as client,
        Server(node, channel) as blocking,
        Server(client, channel) as awaited,
        Server(lambda: client, channel) as late,
        Server(url, channel) as by_url,
    ):
        servers = [blocking, awaited, late, by_url]
        for number, server in enumerate(servers):
            await server.emit("n", number)
        for server in servers:
            assert sorted(await server.wait_for(4)) == [["n", number] for number in range(4)]
    assert node.get("still open") is None


@pytest.mark.asyncio
async def test_write_only_managers_emit_from_loops_that_come_and_go(node, channel):
    async with Server(node, channel) as server:
        awaited = AsyncDynamoManager(node, channel, write_only=True)
        for number in range(3):
            await asyncio.to_thread(asyncio.run, awaited.emit("n", number, room=server.sid))
        blocking = DynamoManager(node, channel, write_only=True)
        blocking.emit("elsewhere", 0, room="empty")
        blocking.emit("n", (3, "two arguments"))
        assert await server.wait_for(4) == [["n", 0], ["n", 1], ["n", 2], ["n", 3, "two arguments"]]


@pytest.mark.asyncio
async def test_foreign_messages_on_the_channel_are_skipped(node, channel):
    async with Server(node, channel) as server:
        for value in ("text", ["no JSON"], [17]):
            node.publish(channel, value)
        DynamoManager(node, channel, write_only=True).emit("n", 1)
        assert await server.wait_for(1) == [["n", 1]]


@pytest.mark.asyncio
async def test_a_server_that_started_without_its_ring_catches_up_and_says_so(channel, caplog):
    (address,) = free_addresses(1)
    url = f"dynamokv://{address}?timeout=0.1"
    async with Server(url, channel, missed_event="missed") as server:
        await server.emit("local", 1)
        assert await server.wait_for(1) == [["local", 1]]
        errors = [it.getMessage() for it in caplog.records if it.levelno == logging.ERROR]
        assert [text.split()[1] for text in errors] == ["receive", "publish"]
        async with dynamokv.AsyncNode(address) as member:
            assert (await server.wait_for(2))[1] == ["missed"]
            await AsyncDynamoManager(member, channel, write_only=True).emit("n", 2)
            assert (await server.wait_for(3))[2] == ["n", 2]


@pytest.mark.asyncio
@pytest.mark.parametrize(("limit", "value"), [("INBOX_MAX", 2), ("INBOX_LENGTH_MAX", 250)])
async def test_a_server_that_falls_behind_drops_events_and_says_so(
    node, channel, monkeypatch, caplog, limit, value
):
    monkeypatch.setattr(f"dynamokv.contrib.socketio.{limit}", value)
    async with Server(node, channel, missed_event="missed") as server:
        emitter = DynamoManager(node, channel, write_only=True)
        for number in range(3):
            emitter.emit("n", number)
        waiting.until(lambda: "behind" in caplog.text, "the overflow")  # which blocks the loop
        assert await server.wait_for(3) == [["n", 0], ["n", 1], ["missed"]]


def test_a_blocking_server_that_falls_behind_keeps_few_bytes(node, channel, monkeypatch):
    monkeypatch.setattr("dynamokv.api.channels.inbox.BYTES_MAX", 5000)
    manager = DynamoManager(node, channel)
    host, emitter = manager._host.get(), DynamoManager(node, channel, write_only=True)
    host.listener.start().result()
    with node.subscribe(channel) as witness:
        for number in range(60):
            emitter.emit("n", [number, "x" * 1000])
            witness.get(waiting.SECONDS)
    items = [host.inbox.get(timeout=waiting.SECONDS)]
    while items[-1] is MISSED or "[59," not in items[-1]:
        items.append(host.inbox.get(timeout=waiting.SECONDS))
    manager.close()
    assert MISSED in items
    assert len([it for it in items if it is not MISSED]) < 25


def test_mistakes_of_the_caller_raise(node):
    for arguments in (["redis://localhost"], [None], [node, ""]):
        with pytest.raises(dynamokv.ConfigError):
            DynamoManager(*arguments)
    manager = DynamoManager(f"dynamokv://{node.address}", write_only=True)
    with pytest.raises(dynamokv.ValueTooLarge):
        manager.emit("large", "x" * 2**20)
    manager.close()
    with pytest.raises(dynamokv.ClosedError):
        manager.emit("late", 1)


FORKS = """
import os, queue, sys, socketio
from dynamokv.contrib.socketio import DynamoManager

events = queue.Queue()
sio = socketio.Server(async_mode="threading", client_manager=DynamoManager(sys.argv[1]))
sio._send_eio_packet = lambda eio_sid, packet: events.put((eio_sid, packet.data))
sio.manager.connect("of the parent", "/")
if os.fork() == 0:
    sid = sio.manager.connect("of the child", "/")
    sio.emit("hello", sid, skip_sid=sid)
    while events.get(timeout=20)[0] != "of the child":
        pass
    os._exit(0)
sio.emit("answer", to=sio.packet_class(encoded_packet=events.get(timeout=20)[1]).data[1])
sys.exit(os.wait()[1] != 0)
"""


GREENLETS = """
import sys
if sys.argv[2] == "patched":
    from gevent import monkey; monkey.patch_all()
import queue, socketio
from dynamokv.contrib.socketio import DynamoManager

events = queue.Queue()
sio = socketio.Server(async_mode="gevent", client_manager=DynamoManager(sys.argv[1]))
sio._send_eio_packet = lambda eio_sid, packet: events.put(packet.data)
sio.manager.connect("client", "/")
DynamoManager(sys.argv[1], write_only=True).emit("hello", 1)
print(events.get(timeout=20))
"""


@pytest.mark.program
@pytest.mark.parametrize(("mode", "said"), [("patched", "hello"), ("plain", "monkey-patch for")])
def test_gevent_works_if_it_is_patched(node, tmp_path, mode, said):
    pytest.importorskip("gevent")
    url = f"dynamokv://{node.address}"
    run = run_python("-c", GREENLETS, url, mode, cwd=tmp_path, PYTHONWARNINGS="ignore")
    assert said in run.stdout + run.stderr


@pytest.mark.slow
def test_a_forked_server_and_its_parent_hear_each_other(node, tmp_path):
    url = f"dynamokv://{node.address}"
    run = run_python("-c", FORKS, url, cwd=tmp_path, PYTHONWARNINGS="ignore")
    assert (run.returncode, run.stderr) == (0, "")
