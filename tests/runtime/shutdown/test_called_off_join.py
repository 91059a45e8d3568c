"""A member that stops half-way through its join hands over what it owns by then. It used to close
without that, and the only other host had no majority for those partitions."""

import asyncio
import json
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

import dynamokv
from dynamokv.api.for_adapters.background import BackgroundAsyncNode
from dynamokv.protocol.membership.agreeing.changes import Changes
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from tests.support.half_joins import HALF_WAY, await_alone, await_owners, join_half_way, owners
from tests.support.small_rings import small_environment
from tests.waiting import until_async

pytestmark = pytest.mark.slow

KEYS = [f"key {number}" for number in range(40)]

SCRIPT = """
import json, signal, sys, threading, dynamokv

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
kv = dynamokv.join(**json.loads(sys.argv[1]))
print(kv["key 1"], flush=True)
threading.Event().wait()
"""


@pytest.fixture
def first(tmp_path):
    with dynamokv.join(data_dir=tmp_path / "first", durability="os") as kv:
        kv.batch_put(dict.fromkeys(KEYS, "kept"))
        yield kv


@pytest.fixture
def new(first, tmp_path):
    """The settings of a newcomer."""

    def settings(name="new", **more):
        folder = str(tmp_path / name)
        return {"seeds": [first.address], "data_dir": folder, "durability": "os", **more}

    return settings


def serves_all(kv):
    return [kv[key] for key in KEYS] == ["kept"] * len(KEYS)


async def call_off(first, *settings):
    joins = [asyncio.create_task(dynamokv.join_async(**it)) for it in settings]
    await until_async(lambda: len(owners(first)) == 1 + len(joins), "each owns partitions", 60)
    for join in joins:
        join.cancel()
    await asyncio.wait(joins)
    assert all(join.cancelled() for join in joins)


@contextmanager
def script(settings):
    command = [sys.executable, "-c", HALF_WAY + SCRIPT, json.dumps(settings)]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(command, env=small_environment(), text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("shared", [False, True])
def test_a_join_that_is_cancelled_leaves(shared, first, new, monkeypatch):
    join_half_way(monkeypatch)
    asyncio.run(call_off(first, new(leave_on_exit=True, shared=shared)))
    await_alone(first)
    assert serves_all(first)


def test_a_single_newcomer_with_a_disk_steps_aside_and_resumes(first, new, monkeypatch):
    with monkeypatch.context() as patch:
        join_half_way(patch)
        asyncio.run(call_off(first, new()))
    members = set(first.status()["members"])
    assert serves_all(first)
    with dynamokv.join(**new()) as resumed:
        assert members == {first.node_id, resumed.node_id}


def test_several_newcomers_with_disks_leave_and_can_join_again(first, new, monkeypatch):
    both = set()

    def plan_for_both(changes, record, *more, plan=Changes._plan):
        """Otherwise the later one has no move that stands still, and its join may end."""
        both.update(record.members if len(record.members) > 2 else ())
        return plan(changes, record, *more) if both else ()

    with monkeypatch.context() as patch:
        patch.setattr(Changes, "_plan", plan_for_both)
        # Even so, a newcomer may be without a move for a moment, which would end its join.
        patch.setattr(Lifecycle, "_lacks_first_share", lambda _: True)
        join_half_way(patch)
        asyncio.run(call_off(first, new("one"), new("two", shared=True)))
    await_alone(first)
    assert serves_all(first)
    with dynamokv.join(**new("one")) as again:
        assert again.get("key 1", timeout=30) == "kept"


def test_a_newcomer_leaves_whose_fellow_has_just_finished(first, new, monkeypatch):
    """It kept its place as a single newcomer. When the other stopped too, the partitions that all
    three owned had no majority."""
    slow = set()

    def check(copies, partition, *more, check=IncomingPartitions._check_done):
        """The first newcomer finishes once there is a second, which stands still half-way."""
        members, me = copies.state.ring.member_ids, copies.state.node_id
        slow.update(members[2:])
        return (
            bool(slow)
            and (me not in slow or partition % 2 == 0)
            and check(copies, partition, *more)
        )

    async def scale_out_and_in():
        one = asyncio.create_task(dynamokv.join_async(**new("one")))
        await until_async(lambda: len(first.status()["members"]) == 2, "one has a place", 60)
        two = asyncio.create_task(dynamokv.join_async(**new("two")))
        finished = await one
        await until_async(lambda: len(owners(first)) == 3, "each owns partitions", 60)
        two.cancel()
        await finished.aclose()
        await asyncio.wait([two])

    monkeypatch.setattr(IncomingPartitions, "_check_done", check)
    asyncio.run(scale_out_and_in())
    assert slow.isdisjoint(owners(first))
    assert serves_all(first)


def test_a_join_that_times_out_leaves(first, new, monkeypatch):
    join_half_way(monkeypatch)
    with pytest.raises(dynamokv.JoinTimeout):
        dynamokv.join(**new(leave_on_exit=True), timeout=2)
    await_alone(first)
    assert serves_all(first)


def test_a_join_that_is_retried_keeps_its_place_at_a_timeout(first, new, monkeypatch, caplog):
    async def join():
        async with BackgroundAsyncNode(None, 0.01, **new(leave_on_exit=True), timeout=2):
            await until_async(lambda: "and retries" in caplog.text, "it times out", 60)
            assert "has left the ring" not in caplog.text

    caplog.set_level("INFO", "dynamokv.ring")
    join_half_way(monkeypatch)
    asyncio.run(join())


@pytest.mark.parametrize(("number", "shared"), [(signal.SIGTERM, True), (signal.SIGINT, False)])
def test_a_script_that_exits_at_a_signal_leaves(number, shared, first, new):
    with script(new(leave_on_exit=True, shared=shared)) as process:
        await_owners(first, 2)
        process.send_signal(number)
        assert process.wait(60) == (0 if number == signal.SIGTERM else -number)
    await_alone(first)
    assert serves_all(first)


def test_drain_ends_a_join_which_returns_a_handle_that_serves(first, new):
    settings = new(leave_on_exit=True, shared=True)
    with script(settings) as process:
        await_owners(first, 2)
        command = [sys.executable, "-m", "dynamokv", "drain", "--json", settings["data_dir"]]
        assert json.loads(subprocess.check_output(command, timeout=60)) == {"result": "left"}
        assert process.stdout.readline() == "kept\n"
    await_alone(first)
