"""Members that restart: with other settings, at new addresses, in memory, or one after the
other."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv import AsyncNode, DistributedKVStore
from dynamokv.contrib import web
from dynamokv.protocol.base.effects import Send
from dynamokv.ring.record import MemberState
from dynamokv.runtime.process.loop import Runtime
from dynamokv.wire.messages import ChangeRequest
from tests.support.handles import runtime_of, session_of
from tests.support.ports import free_addresses
from tests.waiting import until, until_async


@pytest.mark.sampled
@pytest.mark.parametrize("setting", [{"cluster": "other"}, {"partitions": 8}])
def test_a_restart_with_settings_of_another_ring_is_refused(
    tmp_path: Path, setting: dict[str, Any]
) -> None:
    dynamokv.join("127.0.0.1:0", data_dir=tmp_path).close()
    with pytest.raises(dynamokv.ClusterMismatch):
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path, **setting).close()


@pytest.mark.slow
def test_the_n_of_the_ring_wins_over_the_setting(tmp_path, caplog):
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path) as kv:
        kv.put("k", 1)
    with (
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path, n=5) as kv,
        dynamokv.join("127.0.0.1:0", seeds=[kv.address], n=1) as other,
    ):
        assert (kv.status()["n"], other.status()["n"], other.get("k")) == (3, 3, 1)
    assert (caplog.text.count("setting n=5"), caplog.text.count("setting n=1")) == (1, 1)


@pytest.mark.slow
def test_a_member_of_another_ring_is_refused_by_its_seeds(tmp_path: Path) -> None:
    dynamokv.join("127.0.0.1:0", data_dir=tmp_path).close()
    with dynamokv.join("127.0.0.1:0") as ring, pytest.raises(dynamokv.ClusterMismatch):
        dynamokv.join("127.0.0.1:0", seeds=[ring.address], data_dir=tmp_path).close()


@pytest.mark.slow
def test_a_member_without_a_data_directory_comes_back_and_is_bootstrapped() -> None:
    a = dynamokv.join("127.0.0.1:0")
    b = dynamokv.join("127.0.0.1:0", seeds=[a.address])
    c = dynamokv.join("127.0.0.1:0", seeds=[a.address])
    try:
        for number in range(100):
            a.put(f"key-{number}", number)
        address, old_id = c.address, c.node_id
        c.close()
        a.put("meanwhile", "yes")
        c = dynamokv.join(address, seeds=[a.address])
        assert c.node_id != old_id
        assert [c.get(f"key-{number}", consistency="ONE") for number in range(100)] == list(
            range(100)
        )
        assert c.get("meanwhile", consistency="ONE") == "yes"
        assert c.put("after", 1, consistency="ALL").acks == 3
        assert len(a.status()["members"]) == 3
    finally:
        for member in (a, b, c):
            member.close()


@pytest.mark.slow
def test_a_process_that_is_not_at_its_advertised_address_gets_no_place() -> None:
    with dynamokv.join("127.0.0.1:0") as a, dynamokv.join("127.0.0.1:0", seeds=[a.address]) as b:
        gone, node_id = b.address, b.node_id
        b.close()
        with pytest.raises(dynamokv.JoinTimeout, match=f"checking which process runs at {gone}"):
            dynamokv.join("127.0.0.1:0", advertise=gone, seeds=[a.address], timeout=1.5)
        assert a.status()["members"].keys() <= {a.node_id, node_id}


def start(folder: Path, addresses: list[str]) -> list[dynamokv.Node]:
    def join(number: int) -> dynamokv.Node:
        data_dir = folder / str(number)
        return dynamokv.join(addresses[number], seeds=addresses, data_dir=data_dir, durability="os")

    with ThreadPoolExecutor(3) as pool:
        return list(pool.map(join, range(3)))


@pytest.mark.slow
def test_members_find_each_other_through_their_seeds(tmp_path: Path) -> None:
    ids: list[set[str]] = []
    for turn in range(2):
        nodes = start(tmp_path, free_addresses(3))
        try:
            assert nodes[turn].get("k") == (None if turn == 0 else 1)
            nodes[turn].put("k", 1, consistency="ALL")
            ids.append({node.node_id for node in nodes})
        finally:
            for node in nodes:
                node.close()
    assert ids[0] == ids[1]


WRITERS = 16


async def restarted_under_writes(folder: Path) -> int:
    """How many writes were acknowledged; any error of a call is raised."""

    def member(number: int, address: str = "127.0.0.1:0") -> AsyncNode:
        return AsyncNode(address, data_dir=folder / str(number), seeds=seeds, partitions=16)

    seeds: list[str] = []
    members: list[AsyncNode] = []
    for number in range(3):
        members.append(await member(number).start())
        seeds.append(members[-1].address)
    done = 0
    closing = asyncio.Event()

    async def write(client: DistributedKVStore, number: int) -> None:
        nonlocal done
        while not closing.is_set():
            await client.put(f"key {number}", done)
            done += 1

    async with DistributedKVStore(nodes=seeds) as client, asyncio.TaskGroup() as writers:
        for number in range(WRITERS):
            writers.create_task(write(client, number))
        for number in (0, 1, 2, 0, 1, 2):
            before = done
            await until_async(lambda before=before: done > before + 100, "the client writes")
            await members[number].aclose()
            members[number] = await member(number, seeds[number]).start()
        closing.set()
    for each in members:
        await each.aclose()
    return done


@pytest.mark.slow
def test_a_rolling_restart_fails_no_call(tmp_path: Path) -> None:
    """The requests that a closing member was coordinating were lost, and with them a write in
    thousands: no client could tell whether it had taken effect."""
    assert asyncio.run(restarted_under_writes(tmp_path)) > 100


def give_up(runtime: Runtime) -> None:
    """What the others do with a member that is silent for ten seconds. Here it asks for that."""
    leader = runtime.state.leader()
    assert leader is not None
    assert leader != runtime.state.node_id
    request = ChangeRequest(0, runtime.state.node_id, MemberState.LOST)
    runtime.executor.perform([Send(leader, request)])
    runtime.flush()


@pytest.mark.slow
def test_it_joins_again_under_the_same_handle() -> None:
    with dynamokv.join() as a, dynamokv.join(seeds=[a.address]) as b:
        b["key"] = "value"
        before = b.node_id
        session_of(b).view(give_up)
        until(lambda: b.node_id != before and b.status()["state"] == "serving", "a new place")
        assert b["key"] == "value"
        b["key"] = "later"
        assert a["key"] == "later"
        assert a.status()["members"].keys() == {a.node_id, b.node_id}


@pytest.mark.slow
def test_calls_wait_meanwhile() -> None:
    async def main() -> None:
        async with dynamokv.AsyncNode() as a, dynamokv.AsyncNode(seeds=[a.address]) as b:
            before = b.node_id
            give_up(lost := runtime_of(b))
            async with asyncio.timeout(30):
                # The ring takes no records of a removed member, so an earlier put is uncertain.
                await asyncio.shield(lost.needs_successor)
                assert b.node_id == before
                await b.put("key", 1, timeout=30)
                assert (b.node_id != before, await a.get("key")) == (True, 1)
            await b.put("key", 2)
            assert await a.get("key") == 2

    asyncio.run(main())


def test_closing_ends_the_attempt() -> None:
    a = dynamokv.join()
    b = dynamokv.join(seeds=[a.address])
    before = b.node_id
    session_of(b).view(give_up)
    until(lambda: before not in a.status()["members"], "the member to be given up")
    a.close()
    b.close()
    with pytest.raises(dynamokv.ClosedError):
        b.get("key")


def test_a_host_without_seeds_says_that_it_is_a_ring_of_its_own(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    url = f"dynamokv://{tmp_path}"
    with dynamokv.from_url(url) as kv, dynamokv.from_url(url, timeout=29) as other:
        notice = kv.status()["alone"]
        assert "ring of its own" in notice
        assert other.status()["healthy"]
    assert [it.levelname for it in caplog.records if it.getMessage() == notice] == ["WARNING"]


@pytest.mark.slow
@pytest.mark.parametrize("ours", [0, 2])
def test_a_member_is_not_healthy_while_a_seed_runs_another_ring(tmp_path: Path, ours: int) -> None:
    """It has the data, so it stays ready, and the other ring stops."""
    here, there, absent = free_addresses(3)
    dynamokv.join(here, data_dir=tmp_path).close()
    seeds = [there, *[here, absent][:ours]]
    with dynamokv.join(here, seeds=seeds, data_dir=tmp_path) as kv, dynamokv.connect([here]) as c:
        assert (kv.status()["healthy"], kv.status()["alone"]) == (True, "")
        kv.put("key", 1)
        with dynamokv.join(there) as other:
            until(lambda: not other.status()["ready"], "the other ring is told")
            for status in (kv.status(), c.status()):
                assert (status["healthy"], status["ready"]) == (False, True)
                assert there in status["split"]
                assert web.answer("/readyz", {"status": status}).status == 200
        until(lambda: kv.status()["healthy"], "the other ring is gone")


@pytest.mark.slow
def test_a_client_follows_a_ring_that_is_founded_again() -> None:
    """The lock would be renewed, and the copy be too old, only after minutes."""
    [address] = free_addresses(1)
    with dynamokv.join(address) as member, dynamokv.connect([address], request_timeout=60) as kv:
        kv["key"] = "old"
        seen, lock = kv.read("key"), kv.lock("lock", ttl=36_000)
        copies = kv.bucket("copies", max_stale=3600)
        copies["key"] = "old"
        until(lambda: copies["key"] and kv.metrics()["local_copy_hits"], "a copy is used")
        assert lock.acquire()
        member.close()
        with dynamokv.join(address, partitions=2):
            until(lambda: not lock.held, "the holder is told")
            assert not kv.wait("key", seen).exists
            assert copies.get("key") is None
            for number in range(20):
                kv["key"] = number
                assert kv["key"] == number
            assert kv.lock("lock").acquire(timeout=30)
