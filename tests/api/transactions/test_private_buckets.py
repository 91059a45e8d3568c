"""``tx[bucket]``: its attributes, its batches, and its use by threads and tasks."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from inspect import isasyncgen, isawaitable, isgenerator

import pytest

import dynamokv
from dynamokv import Index, QuorumError, UniqueViolation, UsageError
from dynamokv.api.atomic.blocking import OrderedAtomicBucket
from dynamokv.testing import Ring
from tests.support.indexed import indexed

# --- failures that the function has not seen ------------------------------------------------------


@pytest.fixture
def users(store, key):
    users = indexed(store, key, [Index("email", str, unique=True)])
    users["ada"] = "taken"
    return users


def test_a_failed_key_of_a_batch_stops_the_commit(store, users):
    with pytest.raises(UniqueViolation):
        store.transact(lambda tx: tx[users].batch_put({"bob": "free", "eve": "taken"}))
    assert [*users] == ["ada"]


def test_a_function_that_asks_for_a_partial_batch_commits(store, users):
    store.transact(lambda tx: tx[users].batch_put({"bob": "free", "eve": "taken"}, partial=True))
    assert sorted(users) == ["ada", "bob"]


@pytest.mark.slow
def test_no_sum_of_a_batch_is_stored_while_some_owners_are_down():
    with Ring(6, partitions=16) as ring:
        kv, names = ring.client(), [f"{it}" for it in range(30)]
        tills = kv.atomic("tills")
        tills.batch_put(dict.fromkeys(names, 1))
        for owner in tills.explain("0")["owners"][:2]:
            ring.crash(next(it for it in ring if it.address == owner["address"]))
        ring.advance(3)
        readable = [*(found := tills.batch_get(names, partial=True))]
        assert found.errors
        with pytest.raises(QuorumError):
            kv.transact(lambda tx: tx[tills].put(readable[0], len(tx[tills].batch_get(names))))
        assert tills[readable[0]] == 1


@pytest.mark.parametrize("start", [lambda it: it, asyncio.create_task], ids=["call", "task"])
@pytest.mark.asyncio
async def test_a_write_that_is_not_awaited_stops_the_commit(store, key, start):
    bank, forgotten = store.asyncio.atomic(key), []

    async def transfer(tx):
        await tx[bank].decr("a")
        forgotten.append(start(tx[bank].ordered("p").update("b", abs, default=1)))

    with pytest.raises(UsageError, match="await each call"):
        await store.asyncio.transact(transfer)
    with pytest.raises(UsageError, match="has ended"):
        await forgotten[0]
    assert await bank.estimated_count() == 0


def test_so_does_the_write_of_a_thread_that_is_not_waited_for(node, key):
    bank, has_begun, may_end = node.atomic(key), threading.Event(), threading.Event()

    def transfer(tx):
        tx[bank].decr("a")
        pool.submit(tx[bank].update, "b", lambda _: has_begun.set() or may_end.wait(60))
        has_begun.wait(60)

    with ThreadPoolExecutor(1) as pool:
        with pytest.raises(UsageError, match="threads"):
            node.transact(transfer)
        may_end.set()
    assert [*bank] == []


# --- threads and tasks ----------------------------------------------------------------------------


def test_threads_lose_no_change(node, key):
    totals = indexed(node, key, [Index("total", int)])

    def count(bucket):
        for _ in range(20):
            bucket.incr("a")
            bucket.update("b", lambda it: it + 1, default=0, timeout=60)

    def function(tx):
        with ThreadPoolExecutor(4) as pool:
            return [*pool.map(count, [tx[totals]] * 4)]

    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        node.transact(function, timeout=60)
    finally:
        sys.setswitchinterval(before)
    assert dict(totals.items()) == {"a": 80, "b": 80}


def test_the_asyncio_twin_belongs_to_the_transaction(node, key):
    bank = node.atomic(key).ordered("p")

    async def count(bucket):
        await asyncio.gather(bucket.incr("a"), bucket.incr("a"))
        return await asyncio.to_thread(bucket.blocking.incr, "a")

    assert node.transact(lambda tx: (asyncio.run(count(tx[bank].asyncio)), [*bank])) == (3, [])
    assert bank["a"] == 3


@pytest.mark.asyncio
async def test_the_blocking_twin_belongs_to_the_transaction(key):
    async def function(tx):
        with pytest.raises(UsageError, match="loop"):
            tx[bank].blocking.get("a")
        await asyncio.to_thread(tx[bank].blocking.incr, "a")
        return await tx[bank].blocking.asyncio.incr("a"), await bank.get("a")

    async with dynamokv.AsyncNode(partitions=1) as kv:
        bank = kv.atomic(key)
        assert await kv.transact(function) == (2, None)


# --- all attributes -------------------------------------------------------------------------------

WORKING = {
    **dict.fromkeys(["get", "read", "pop", "delete", "incr", "decr", "expire"], ("k",)),
    "put": ("k", 1),
    "add": ("k", 1),
    "compare_and_set": ("k", 1, 0),
    "update": ("k", bool),
    "batch_get": (["k"],),
    "batch_delete": (["k"],),
    "batch_put": ({"k": 1},),
}
REFUSED = {
    **dict.fromkeys(["keys", "items", "partition_keys", "estimated_count", "clear"], ()),
    "explain": ("k",),
    "watch": ("k",),
    "wait": ("k", None),
    "query": ("i", 1),
    **dict.fromkeys(["check_index", "drop_index"], ("i",)),
    "create_index": (Index("i", int),),
    **dict.fromkeys(["indexes", "rewrite", "feeds"], ()),
    **dict.fromkeys(["create_feed", "drop_feed", "changes"], ("f",)),
}


async def used(result):
    if isawaitable(result):
        return await result
    if isasyncgen(result) or hasattr(result, "__anext__"):
        return await anext(result)
    return next(result) if isgenerator(result) or hasattr(result, "__next__") else result


@pytest.mark.parametrize("is_ordered", [False, True])
@pytest.mark.parametrize("is_awaited", [False, True])
def test_every_attribute_works_or_says_why_not(store, key, is_ordered, is_awaited):
    bucket = indexed(store, key, [Index("i", int)])
    bucket = bucket.ordered("p") if is_ordered else bucket

    async def use(private, name):
        if name in WORKING:
            return await used(getattr(private, name)(*WORKING[name]))
        with pytest.raises(UsageError, match=r"without tx|partition key"):
            await used(getattr(private, name)(*REFUSED[name]))
        return None

    def blocking(tx, name):
        assert isinstance(tx[bucket], OrderedAtomicBucket) == is_ordered
        with pytest.raises(StopIteration):
            use(tx[tx[bucket]], name).send(None)

    for name in {it for it in dir(bucket) if it[0] != "_"} - {"asyncio", "ordered"}:
        if is_awaited:
            asyncio.run(store.asyncio.transact(lambda tx, it: use(tx[bucket], it), name))
        else:
            store.transact(blocking, name)
        bucket.delete("k")


# --- the order of concurrent writes ---------------------------------------------------------------

EARLIER = {
    "delete": lambda rows: rows.delete("row"),
    "incr": lambda rows: rows.incr("row"),
    "expire": lambda rows: rows.expire("row", 100),
    "batch": lambda rows: rows.batch_delete([*map(str, range(70)), "row"]),
}


@pytest.mark.parametrize("earlier", EARLIER)
@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.asyncio
async def test_gathered_writes_of_a_key_keep_their_order(store, key, earlier, is_batch):
    """A put needs no read, so it overtook the delete before it, and the new row was lost."""
    rows = store.asyncio.atomic(key)
    await rows.put("row", 1)

    async def replace(tx):
        first = EARLIER[earlier](tx[rows])
        await asyncio.gather(
            first, tx[rows].batch_put({"row": 7}) if is_batch else tx[rows].put("row", 7)
        )

    await store.asyncio.transact(replace)
    found = await rows.read("row")
    assert (found.value, found.ttl) == (7, None)


@pytest.mark.asyncio
async def test_a_cancelled_write_keeps_no_later_one_waiting(store, key):
    rows = store.asyncio.atomic(key)

    async def replace(tx):
        deleting = asyncio.create_task(tx[rows].batch_delete(["other", "row"]))
        asyncio.get_running_loop().call_soon(deleting.cancel)
        await asyncio.gather(deleting, tx[rows].put("row", 7), return_exceptions=True)

    await store.asyncio.transact(replace)
    assert await rows.get("row") == 7
