"""Members with ``memory_bytes_max``, as applications and operators meet them."""

import contextlib
import os
import re

import pytest

import dynamokv
from dynamokv.limits import KiB, MiB
from dynamokv.storage.memory import BoundedMemoryEngine
from tests.support.ports import free_addresses
from tests.waiting import until

VALUE = os.urandom(50 * KiB)
NAMED = r"memory of member \S+ is full \(memory_bytes_max="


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


def test_a_join_fails_also_if_the_whole_share_is_stored_at_once(monkeypatch):
    """The engine takes a batch whole, and one batch may hold all rows."""
    monkeypatch.setattr(BoundedMemoryEngine, "_admit", lambda *_: None)
    with dynamokv.join() as first:
        first.batch_put({f"key-{number}": VALUE for number in range(30)}).raise_for_errors()
        with pytest.raises(dynamokv.JoinRefused, match=f"does not fit: the {NAMED}"):
            dynamokv.join(seeds=[first.address], memory_bytes_max="1MiB").close()


def test_a_shared_member_keeps_its_files_within_the_bound():
    [address] = free_addresses(1)
    with dynamokv.join(address, shared=True, memory_bytes_max="2MiB", request_timeout=60) as kv:
        with pytest.raises(dynamokv.Indeterminate, match="memory_bytes_max=2,097,152"):
            [kv.put(f"key-{number}", os.urandom(50 * KiB)) for number in range(40)]
        assert 0.6 < kv.metrics()["storage_used_fraction"] < 1
        keys = list(kv.keys())
        assert len(keys) * 50 * KiB > MiB
        until(lambda: not kv.batch_delete(keys).errors, "it takes deletions")
        until(lambda: accepts(kv), "there is room again")


@pytest.mark.parametrize("shared", [False, True])
def test_the_bound_is_refused_with_a_data_directory(tmp_path, shared):
    with pytest.raises(dynamokv.ConfigError, match="memory_bytes_max is for a member without"):
        dynamokv.join(memory_bytes_max=MiB, data_dir=tmp_path, shared=shared)
