"""Members whose ring yields join the other one, and their applications keep their handles."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest
import pytest_asyncio

import dynamokv
from dynamokv.ports import WouldBlock
from dynamokv.runtime.cold_reads.read_pool import ReadPool
from dynamokv.runtime.startup import rejoin
from dynamokv.storage import files
from tests.support.handles import runtime_of
from tests.waiting import until

pytestmark = pytest.mark.slow


def reads(store):
    with suppress(dynamokv.QuorumError):
        return store.get("session") == "ada"


@pytest.mark.parametrize("shared", [False, True])
def test_a_running_ring_without_writes_goes_over_to_the_old_host(tmp_path, shared):
    def join(name, **settings):
        return dynamokv.join(data_dir=tmp_path / name, partitions=8, shared=shared, **settings)

    with join("old") as old:
        old.put("session", "ada")
        seeds = [old.address]
    with (
        join("first", address=seeds[0], seeds=seeds) as first,
        join("second", seeds=seeds) as second,
    ):
        assert second.get("session") is None
        with join("old", seeds=seeds) as old:
            until(lambda: reads(first) and reads(second), "the new hosts have the session", 30)
            assert len(old.status()["members"]) == 3


def test_a_host_that_ran_alone_without_writes_joins_at_its_start(tmp_path):
    dynamokv.join(data_dir=tmp_path / "host").close()
    with dynamokv.join(data_dir=tmp_path / "ring") as ring:
        ring.put("session", "ada")
        with dynamokv.join(data_dir=tmp_path / "host", seeds=[ring.address]) as host:
            assert host.get("session") == "ada"


def test_it_joins_though_its_disk_answers_later_than_the_ring(tmp_path, monkeypatch):
    """It got ClusterMismatch: hints that it had not looked for yet counted as writes."""

    def miss(*_):
        raise WouldBlock

    def start_late(pool, *job):
        asyncio.get_running_loop().call_later(0.5, start, pool, *job)

    start = ReadPool.start
    with dynamokv.join(data_dir=tmp_path / "host") as host:
        # Saved trees sort before the hints, and the identity after them, in one block.
        until(lambda: runtime_of(host).state.trees.root(0) is not None, "a tree is built")
    with dynamokv.join(data_dir=tmp_path / "ring") as ring:
        ring.put("session", "ada")
        monkeypatch.setattr(files, "read_cached", miss)
        monkeypatch.setattr(ReadPool, "start", start_late)
        with dynamokv.join(data_dir=tmp_path / "host", seeds=[ring.address]) as host:
            assert host.get("session") == "ada"


def test_a_host_that_has_left_founds_no_ring_though_it_is_the_only_seed(tmp_path):
    settings = {"data_dir": tmp_path / "seed", "leave_on_exit": True, "partitions": 8}
    with dynamokv.join(**settings) as seed:
        address = seed.address
        with dynamokv.join(data_dir=tmp_path / "last", partitions=8, seeds=[address]):
            seed.close()
    with pytest.raises(dynamokv.JoinTimeout, match="was in a ring before"):
        dynamokv.join(address, seeds=[address], timeout=1.5, **settings)


@pytest_asyncio.fixture
async def rejoining(tmp_path, monkeypatch):
    """A member whose only peer is down. ``begin()`` makes it join again, which ``go_on`` ends."""
    is_opening, go_on, open_node = asyncio.Event(), asyncio.Event(), rejoin.open_node

    async def open_later(config, *rest):
        is_opening.set()
        await go_on.wait()
        return await open_node(replace(config, data_dir=tmp_path / "new", seeds=()), *rest)

    async def begin():
        runtime_of(kv).ask_for_successor()
        await is_opening.wait()

    monkeypatch.setattr(rejoin, "open_node", open_later)
    async with dynamokv.AsyncNode(data_dir=tmp_path / "old", partitions=8) as kv:
        peer = dynamokv.AsyncNode(data_dir=tmp_path / "peer", partitions=8, seeds=[kv.address])
        async with peer:
            runtime_of(peer).before_close = None  # it does not step aside
        with pytest.raises(dynamokv.QuorumError):
            await kv.get("key", timeout=0.2)
        yield kv, begin, go_on


@pytest.mark.asyncio
async def test_calls_wait_for_the_new_member_within_their_timeouts(rejoining):
    """They raised Unavailable at once."""
    kv, begin, go_on = rejoining
    puts = [asyncio.create_task(kv.put(key, 1, timeout=60)) for key in "abc"]
    await begin()
    puts += [asyncio.create_task(kv.put(key, 1, timeout=60)) for key in "de"]
    with pytest.raises(dynamokv.Unavailable, match="joining again"):
        await kv.put("f", 1, timeout=0.3)
    puts.pop().cancel()
    go_on.set()
    await asyncio.gather(*puts)
    assert [key for key in "abcdef" if await kv.get(key)] == [*"abcd"]


@pytest.mark.asyncio
async def test_the_new_member_continues_the_chain_of_published_messages(rejoining):
    """It was a new publisher, so subscribers could not tell that the last ones were missing."""
    kv, begin, go_on = rejoining
    numbers = runtime_of(kv).state.requests.message_numbers
    await begin()
    go_on.set()
    await kv.publish("news", 1, timeout=60)
    assert numbers.identity


@pytest.mark.parametrize("has_lasted", [False, True])
@pytest.mark.asyncio
async def test_no_call_waits_after_a_close_or_once_the_join_has_lasted(rejoining, has_lasted):
    kv, begin, _ = rejoining
    if has_lasted:
        state = runtime_of(kv).state
        state.change_settings(restart_seconds=0)
    await begin()
    get = asyncio.create_task(kv.get("key", timeout=600))
    if not has_lasted:
        await asyncio.create_task(kv.aclose())
    with pytest.raises(dynamokv.Unavailable, match="joining again"):
        await asyncio.wait_for(get, 30)
