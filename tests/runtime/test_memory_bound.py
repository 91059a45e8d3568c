"""Members with a bound, as applications and operators meet them."""

import contextlib
import os
import re

import pytest

import dynamokv
from dynamokv.limits import KiB, MiB
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.memory import BoundedMemoryEngine
from tests.support.indexed import indexed
from tests.support.ports import free_addresses
from tests.waiting import until

VALUE = os.urandom(50 * KiB)
NAMED = r"(memory|data directory) of member \S+ is full \((memory|data)_bytes_max="


def fill(store, value=VALUE, **options):
    """Put until a put is refused; return the keys that were written."""
    written = []
    for number in range(200):
        try:
            store.put(f"key-{number}", value, **options)
        except (dynamokv.Overloaded, dynamokv.Indeterminate) as error:
            assert re.search(NAMED, str(error))  # noqa: PT017
            return written
        written.append(f"key-{number}")
    pytest.fail("no put was refused")


def accepts(store):
    with contextlib.suppress(dynamokv.Overloaded, dynamokv.Indeterminate):
        return store.put("again", VALUE)


@pytest.mark.slow
def test_a_full_ring_serves_reads_deletes_and_locks_and_then_writes_again():
    with contextlib.ExitStack() as stack:
        members = [stack.enter_context(dynamokv.join(memory_bytes_max="1MiB"))]
        for _ in range(2):
            joined = dynamokv.join(seeds=[members[0].address], memory_bytes_max="1MiB")
            members.append(stack.enter_context(joined))
        client = stack.enter_context(dynamokv.connect(members[0].address))
        written = fill(client)
        until(lambda: all(one.status()["memory_full"] for one in members), "all are full")
        for store in (client, members[1]):
            with pytest.raises(dynamokv.Overloaded, match=NAMED):
                store.put("new", 1)
            with pytest.raises(dynamokv.Overloaded, match=NAMED):
                store.atomic().put("new", 1)
            assert (store[written[-1]], store.get("new")) == (VALUE, None)
            assert store.atomic().get("new") is None
            with store.lock("cleanup"):
                assert store.status()["ready"]
        assert members[0].metrics()["storage_used_fraction"] >= 1
        because = f"{members[0].address} refuses puts, because its memory is full"
        assert because in members[0].status()["degraded_because"]
        for key in written[:3]:
            client.delete(key)
        until(lambda: accepts(client), "there is room again")


@pytest.mark.slow
def test_expiry_makes_room():
    with dynamokv.join(memory_bytes_max="1MiB", tombstone_grace=0.1) as kv:
        fill(kv, os.urandom(600 * KiB), ttl=1)
        until(lambda: accepts(kv), "the expired values are collected")


@pytest.mark.slow
def test_a_join_into_too_small_a_bound_fails_and_a_full_ring_can_grow():
    with dynamokv.join(memory_bytes_max="4MiB") as first:
        written = fill(first)
        with dynamokv.join(seeds=[first.address]) as second:
            assert second[written[-1]] == VALUE
            with pytest.raises(dynamokv.JoinRefused, match=f"does not fit: the {NAMED}"):
                dynamokv.join(seeds=[first.address], memory_bytes_max="1MiB")


@pytest.mark.slow
def test_a_join_fails_also_if_the_whole_share_is_stored_at_once(monkeypatch):
    """The engine takes a batch whole, and one batch may hold all rows."""
    monkeypatch.setattr(BoundedMemoryEngine, "_admit", lambda *_: None)
    with dynamokv.join() as first:
        first.batch_put({f"key-{number}": VALUE for number in range(30)}).raise_for_errors()
        with pytest.raises(dynamokv.JoinRefused, match=f"does not fit: the {NAMED}"):
            dynamokv.join(seeds=[first.address], memory_bytes_max="1MiB").close()


@pytest.mark.slow
def test_a_shared_member_keeps_its_files_within_the_bound():
    [address] = free_addresses(1)
    with dynamokv.join(address, shared=True, memory_bytes_max="2MiB", request_timeout=60) as kv:
        with pytest.raises(dynamokv.Overloaded, match="memory_bytes_max=2,097,152"):
            [kv.put(f"key-{number}", os.urandom(50 * KiB)) for number in range(40)]
        assert 0.9 < kv.metrics()["storage_used_fraction"] < 1.2
        keys = list(kv.keys())
        assert len(keys) * 50 * KiB > MiB
        until(lambda: not kv.batch_delete(keys, partial=True).errors, "it takes deletions")
        until(lambda: accepts(kv), "there is room again")


@pytest.mark.slow
@pytest.mark.parametrize("where", ["memory", "shared memory", "disk"])
def test_a_full_member_refuses_nothing_that_frees_space(tmp_path, where):
    """Smaller values and removals from sets were refused in memory."""
    [address] = free_addresses(1)
    settings = {
        "memory": {"memory_bytes_max": "2MiB"},
        "shared memory": {"memory_bytes_max": "4MiB", "shared": True},
        "disk": {"data_bytes_max": "8MiB", "data_dir": tmp_path, "durability": "os"},
    }[where]
    with dynamokv.join(address, request_timeout=60, **settings) as kv:
        atomic, sets = kv.atomic("atomic"), kv.sets("sets")
        for bucket in (kv, atomic):
            for key in "abc":
                bucket.put(key, "a value")
        atomic.incr("count")
        sets.add("a", 1, 2)
        sets.add("b", 1)
        with kv.lock("held", ttl=600):
            fill(kv)
            sets.discard("a", 1)
            sets.delete("b")
            for bucket in (kv, atomic):
                bucket.put("a", "less")
                options = {"resolver": "latest"} if bucket is kv else {}
                bucket.update("b", lambda value: value[:1], **options)
                bucket.delete("c")
                assert [bucket.get(key) for key in "abc"] == ["less", "a", None]
            assert atomic.incr("count") == 2
            assert atomic.clear() == 3
        assert (sets.get("a"), sets.get("b")) == ({2}, set())


@pytest.mark.slow
def test_a_full_data_directory_is_reported_and_its_member_restarts_and_frees_it(tmp_path):
    [address] = free_addresses(1)
    url = f"dynamokv://{tmp_path}?data_bytes_max=8MiB&durability=os&tombstone_grace=0.1"
    settings = {"request_timeout": 60, "partitions": 8}

    def status_if_full(kv):
        with contextlib.suppress(dynamokv.Overloaded):
            kv.put(os.urandom(8), VALUE)
        status = kv.status()
        return status["full"] and status

    with dynamokv.join(f"{url}&address={address}", **settings) as kv:
        assert len(fill(kv)) * len(VALUE) > 4 * MiB
    with dynamokv.join(f"{url}&address={address}", **settings) as kv:
        status = until(lambda: status_if_full(kv), "it is full")
        assert "data_bytes_max=8,388,608" in status["full"]
        assert (status["ready"], status["memory_full"]) == (True, False)
        assert "its data directory is full" in status["degraded_because"]
        assert kv.metrics()["storage_used_fraction"] > 0.9
        kv.batch_delete(list(kv.keys())).raise_for_errors()
        until(lambda: kv.metrics()["storage_used"] < MiB, "the space returns")
        assert (kv.status()["full"], bool(accepts(kv))) == ("", True)


def test_a_bound_on_files_needs_a_directory_and_the_built_in_engine(tmp_path):
    with pytest.raises(dynamokv.ConfigError, match="data_bytes_max needs data_dir"):
        dynamokv.join(data_bytes_max="8MiB")
    with pytest.raises(dynamokv.ConfigError, match="remove engine or data_bytes_max"):
        dynamokv.join(data_bytes_max="8MiB", data_dir=tmp_path, engine=LSMEngine)


@pytest.mark.parametrize("shared", [False, True])
def test_the_bound_is_refused_with_a_data_directory(tmp_path, shared):
    with pytest.raises(dynamokv.ConfigError, match="memory_bytes_max is for a member without"):
        dynamokv.join(memory_bytes_max=MiB, data_dir=tmp_path, shared=shared)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["memory", "disk"])
def test_a_full_member_drops_the_partitions_that_it_gives_away(tmp_path, monkeypatch, where):
    settings, engine = {
        "memory": ({"memory_bytes_max": "6MiB"}, BoundedMemoryEngine),
        "disk": ({"data_bytes_max": "8MiB", "data_dir": tmp_path / "first"}, LSMEngine),
    }[where]
    drops, drop = [], engine.drop
    monkeypatch.setattr(engine, "drop", lambda *given: drops.append(drop(*given)))
    ring = {"n": 1, "partitions": 16, "durability": "os", "request_timeout": 60}
    with dynamokv.join(**ring, **settings) as first:
        written = fill(first)
        before = first.metrics()["storage_used"]
        directory = {"data_dir": tmp_path / "second"} if where == "disk" else {}
        with dynamokv.join(seeds=[first.address], **ring, **directory) as second:
            until(lambda: first.metrics()["storage_used"] < 0.8 * before, "space has returned")
            until(lambda: not first.status()["memory_full"], "it has room again")
            assert drops
            assert [key for key in written if second[key] != VALUE] == []


@pytest.mark.slow
@pytest.mark.parametrize("on_disk", [False, True])
def test_a_store_whose_reserve_is_used_up_deletes_indexed_items(tmp_path, on_disk):
    bound = {"data_dir": tmp_path, "data_bytes_max": "8MiB"}
    with dynamokv.join(**(bound if on_disk else {"memory_bytes_max": "1MiB"})) as kv:
        users = indexed(kv, "users", [dynamokv.Index("city", str)])
        users["ada"] = "Rome" * 30
        fill(kv, os.urandom(1000 * KiB))
        assert users.delete("ada")
        assert users.check_index("city") == (0, 0, 0, [])
