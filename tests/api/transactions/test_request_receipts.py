"""Writes with ``request=``: each is applied once, and its id serves no other call."""

import asyncio
import io
import os
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

import dynamokv
from dynamokv import Index, Overloaded, UsageError
from dynamokv.api.plumbing.atomic_request import RetryToken
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.transactions.request_receipts import RequestReceipt
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.backup import export_to
from dynamokv.limits import REQUESTS_KEPT
from dynamokv.records.keys import atomic_name
from dynamokv.testing import Ring
from dynamokv.wire.messages import atomic
from tests.support.indexed import indexed
from tests.support.upgraded import founded_earlier

GOLDEN = Path(__file__).parents[2] / "golden" / "request-receipt-v1.txt"

BUCKETS = {
    "plain": lambda kv, name: kv.atomic(name),
    "ordered": lambda kv, name: kv.atomic(name).ordered("shelf"),
    "typed": lambda kv, name: kv.atomic(name, type=int),
    "evictable": lambda kv, name: kv.atomic(name, evict=True),
    "indexed": lambda kv, name: indexed(kv, name, [Index("number", int)]),
}

CALLS = {
    "put": lambda bucket, **id: bucket.put("k", 1, **id),
    "put of another value": lambda bucket, **id: bucket.put("k", 2, **id),
    "put with a ttl": lambda bucket, **id: bucket.put("k", 1, ttl=500, **id),
    "add": lambda bucket, **id: bucket.add("k", 1, **id),
    "compare_and_set": lambda bucket, **id: bucket.compare_and_set("k", 1, 7, **id),
    "delete": lambda bucket, **id: bucket.delete("k", **id),
    "incr": lambda bucket, **id: bucket.incr("k", 30, **id),
    "decr": lambda bucket, **id: bucket.decr("k", 30, **id),
}


def crowd(bucket):
    """Write the key until it has forgotten all earlier writes."""
    for number in range(REQUESTS_KEPT + 1):
        bucket.put("k", 1000 + number)


@pytest.mark.sampled
@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("kind", BUCKETS)
def test_a_repeat_gets_the_first_result_however_busy_the_key(simulated, key, kind, call, exists):
    """The key had forgotten the id after 64 writes, and applied the repeat."""
    bucket, other = (BUCKETS[kind](simulated[at], key) for at in (0, 1))
    if exists:
        bucket["k"] = 100
    first = CALLS[call](bucket, request="order 17")
    if call.startswith("put"):
        assert first == bucket.read("k").version
    crowd(other)
    if not exists:
        del bucket["k"]  # An add would succeed now.
    before = bucket.read("k").version
    assert CALLS[call](other, request="order 17") == first
    assert bucket.read("k").version == before


@pytest.mark.parametrize("first", CALLS)
def test_another_call_with_the_same_id_is_refused(simulated, key, first):
    """It counted as a repeat: a refund succeeded, and did nothing."""
    bucket = simulated[0].atomic(key)
    bucket["k"] = 100
    CALLS[first](bucket, request="order 17")
    before = bucket.read("k").version
    for second in CALLS.keys() - {first}:
        with pytest.raises(UsageError, match="id of its own"):
            CALLS[second](bucket, request="order 17")
    assert bucket.read("k").version == before
    assert CALLS["incr"](bucket, request="refund 17") == bucket["k"]


def test_an_id_belongs_to_its_key(simulated, key):
    kv = simulated[0]
    kv.atomic(key).decr("ada", 30, request="order 17")
    assert kv.atomic(key).incr("bob", 30, request="order 17") == 30
    assert kv.atomic(f"{key} 2").incr("ada", request="order 17") == 1


@dataclass
class Tagged:
    tags: set[int]


def test_the_order_within_a_set_or_a_dict_makes_no_other_call(simulated, key):
    """That of a set of strings differs between processes."""
    plain, typed = simulated[0].atomic(key), simulated[0].atomic(key, type=Tagged)
    one, other = {0, 8}, {8, 0}
    assert [*one] != [*other]
    version = plain.put("a", {"tags": one, "n": 1}, request="id")
    assert plain.put("a", {"n": 1, "tags": other}, request="id") == version
    assert typed.put("b", Tagged(one), request="id") == typed.put("b", Tagged(other), request="id")


def test_a_write_that_raises_leaves_its_id_unused(simulated, key):
    bucket = simulated[0].atomic(key)
    bucket["k"] = "text"
    with pytest.raises(UsageError, match="not an integer"):
        bucket.incr("k", request="id")
    bucket["k"] = 1
    assert bucket.incr("k", request="id") == 2


def test_of_two_concurrent_calls_with_one_id_only_one_is_applied(simulated, key):
    buckets = [simulated[at].atomic(key).asyncio for at in range(3)]

    async def race():
        calls = [it.incr("k", delta, request="id") for delta, it in enumerate(buckets, 1)]
        return await asyncio.gather(*calls, return_exceptions=True)

    results = asyncio.run(race())
    assert [it for it in results if not isinstance(it, UsageError)] == [buckets[0].blocking["k"]]


def test_writes_with_and_without_an_id_keep_their_order(simulated, key):
    bucket = simulated[0].atomic(key).asyncio

    async def count():
        ids = [f"order {it}" if it % 3 == 1 else None for it in range(9)]
        return await asyncio.gather(*(bucket.incr("k", request=it) for it in ids))

    assert asyncio.run(count()) == [*range(1, 10)]


@pytest.mark.slow
def test_it_succeeds_while_plain_writes_keep_its_key_busy():
    """Each attempt finds that the key has changed since its read, unless it reserves it."""

    async def main(ring):
        done, counts = asyncio.Event(), []

        async def keep_busy(bucket):
            while not done.is_set():
                counts.append(await bucket.incr("k"))

        rivals = [asyncio.create_task(keep_busy(it.asynchronous.atomic("b"))) for it in [*ring] * 2]
        bucket = ring.client().asynchronous.atomic("b")
        try:
            counts += [await bucket.incr("k", request=str(it), timeout=1) for it in range(5)]
        finally:
            done.set()
            await asyncio.gather(*rivals)
        return counts

    with Ring(3, partitions=8) as ring:
        counts = asyncio.run(main(ring))
    assert sorted(counts) == [*range(1, len(counts) + 1)]
    assert len(counts) > 20


@pytest.mark.slow
def test_no_key_is_reserved_until_the_upgrade_is_finished(monkeypatch):
    """A member of 0.9.0 would refuse the hold that follows."""

    async def race(ring):
        buckets = [it.asynchronous.atomic("b") for it in ring] * 2
        return await asyncio.gather(*(b.incr("k", request=str(n)) for n, b in enumerate(buckets)))

    monkeypatch.delattr(HeldKeys, "reserve")
    with founded_earlier(), Ring(3, partitions=8) as ring:
        counts = asyncio.run(race(ring))
        assert sorted(counts) == [*range(1, 7)]
        assert asyncio.run(race(ring)) == counts


@pytest.mark.parametrize("call", ["put", "add", "incr"])
@pytest.mark.parametrize("order", [1, -1], ids=["token first", "receipt first"])
def test_an_id_is_shared_with_clients_that_store_only_its_token(simulated, key, call, order):
    """A ``RetryToken`` sends what 0.9.0 sends for an id."""
    bucket = simulated[0].atomic(key)
    first, second = [RetryToken(b"order 17"), "order 17"][::order]
    result = CALLS[call](bucket, request=first)
    version = bucket.read("k").version
    assert (CALLS[call](bucket, request=second), bucket.read("k").version) == (result, version)


@pytest.mark.slow
def test_an_id_is_free_again_after_its_time():
    """A key that nobody writes keeps its tokens for ever."""
    with Ring(1, partitions=1) as ring:
        bucket = ring[0].atomic("accounts")
        bucket.decr("ada", 30, request="order 17")
        ring.advance(611)
        assert [*ring[0].atomic("dynamokv.requests")] == []
        assert bucket.incr("ada", 30, request="order 17") == bucket["ada"] == 0


@pytest.mark.slow
def test_receipts_are_no_keys_of_the_application(tmp_path):
    with Ring(1, partitions=2) as ring:
        kv = ring[0]
        stock = kv.atomic("stock")
        stock.decr("lamp", request="order 17")
        assert ([*stock], kv.buckets(atomic=True)) == (["lamp"], ["stock"])
        assert export_to(kv, file := io.BytesIO()) == 1
        assert b"dynamokv.requests" not in file.getvalue()
        assert stock.clear() == 1


@pytest.mark.slow
def test_a_full_ring_still_deletes_and_refuses_other_writes_with_an_id():
    with dynamokv.join(partitions=1, memory_bytes_max=1 << 20) as kv:
        bucket = kv.atomic("b")
        bucket.batch_put({"count": 1, "small": 1}).raise_for_errors()
        with pytest.raises(Overloaded):  # noqa: PT012
            for number in range(100):
                bucket.put(str(number), bytes(50_000))
        with pytest.raises(Overloaded) as refusal:
            bucket.incr("count", request="id")
        assert (refusal.value.no_room, bucket["count"]) == (True, 1)
        assert not bucket.delete("missing", request="id")
        assert [bucket.delete("small", request="id") for _ in range(2)] == [True, True]
        assert "small" not in bucket


@pytest.mark.slow
@pytest.mark.parametrize("is_on_disk", [False, True])
def test_a_full_ring_remembers_a_delete_by_its_receipt(tmp_path, is_on_disk):
    """It stored none, so after 64 writes of the key, the id could be used again."""
    with ExitStack() as stack:
        seeds = []
        for name in "abc":
            on_disk = {"data_dir": tmp_path / name, "data_bytes_max": 1 << 24}
            bound = on_disk if is_on_disk else {"memory_bytes_max": 1 << 20}
            kv = stack.enter_context(dynamokv.join(seeds=seeds[:1], partitions=1, **bound))
            seeds.append(kv.address)
        bucket = kv.atomic("b")
        bucket["key"] = 0
        with pytest.raises(Overloaded):  # noqa: PT012
            for number in range(1000):
                with suppress(dynamokv.Indeterminate, dynamokv.Unavailable):
                    bucket.put(str(number), os.urandom(50_000))
        assert not bucket.delete("key", version=1, request="id")
        for number in range(100):
            bucket.put("key", number % 10)
        with pytest.raises(dynamokv.UsageError, match="another call"):
            bucket.delete("key", request="id")
        assert [bucket.delete("key", request="other") for _ in range(2)] == [True, True]
        with pytest.raises(dynamokv.UsageError, match="another call"):
            bucket.delete("key", version=1, request="other")


def test_the_stored_form_is_stable():
    """The increment of the key ``lamp`` in ``stock`` by -1, which has resulted in 4."""
    name, content = atomic_name(b"stock", b"lamp"), atomic.increment(-1, 0)
    fields = atomic.INCREMENT, content, atomic.ANY_VERSION, 0, True, bytes(range(16)), False
    request, space = atomic.AtomicRequest(0, 0, 0, [name], *fields), Workspace(None)
    done = atomic.AtomicDone(0, True, 9, atomic.integer(4), 0)
    RequestReceipt(Scope(), request).add_to(space, done)
    [(name, receipt)] = space.writes.items()
    assert [name.hex(), receipt.content.hex()] == GOLDEN.read_text().split()
