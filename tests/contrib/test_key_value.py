"""The store for py-key-value. The library's own tests are in none of its distributions, so ours
runs side by side with its stores in memory and in Redis."""

import asyncio
import json
import multiprocessing
import random
import shutil
import warnings
from uuid import uuid4

import pydantic
import pytest
from key_value.aio.adapters.pydantic import PydanticAdapter
from key_value.aio.stores.redis import RedisStore
from key_value.aio.stores.simple import SimpleStore
from key_value.aio.wrappers.prefix_collections import PrefixCollectionsWrapper

import dynamokv
from benchmarks.harness import servers
from dynamokv.api.large import clearing
from dynamokv.contrib.key_value import DynamoKVStore
from dynamokv.testing import Ring

try:
    from key_value.aio.errors import InvalidTTLError, SerializationError
except ImportError:  # before 0.4.3
    from key_value.shared.errors import InvalidTTLError, SerializationError

LONG = "é" * 2000
KEYS = ["a", "b", "", ":a", "#a", "a/:b", "ü\0", "k" * 800, "k" * 801, LONG + "1", LONG + "2"]
COLLECTIONS = [None, "a", "a/", "a%2F", "c" * 200, LONG + "1", LONG + "2"]
VALUES = [{}, {"n": 10**30, "x": 0.1}, {"deep": [{"é": None}, True, "\0"]}]


@pytest.fixture
def store(node):
    return DynamoKVStore(client=node, bucket=uuid4().hex)


@pytest.fixture
def simulated():
    with Ring(3, seed=1) as ring:
        yield ring


@pytest.fixture(params=["memory", pytest.param("redis", marks=pytest.mark.program)])
def theirs(request, tmp_path):
    if request.param == "memory":
        yield SimpleStore()
    elif not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    else:
        with servers.redis(tmp_path) as port:
            yield RedisStore(host=servers.HOST, port=port)


def random_call(rng):
    keys = rng.choices(KEYS, k=rng.randrange(5))
    ttl = {"ttl": rng.choice([None, 1000, 5000.5])}
    name, arguments, options = rng.choice(
        [
            ("put", [rng.choice(KEYS), rng.choice(VALUES)], ttl),
            ("put_many", [keys, rng.choices(VALUES, k=len(keys))], ttl),
            *[(name, [rng.choice(KEYS)], {}) for name in ("get", "ttl", "delete")],
            *[(name, [keys], {}) for name in ("get_many", "ttl_many", "delete_many")],
        ]
    )
    return name, arguments, {**options, "collection": rng.choice(COLLECTIONS)}


def roughly(result):
    """Times to live in thousands of seconds."""
    match result:
        case list():
            return [roughly(it) for it in result]
        case (value, float(ttl)):
            return value, round(ttl, -3)
    return result


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.filterwarnings("ignore:A configured store is unstable")
async def test_it_answers_as_the_librarys_own_store(store, theirs):
    rng = random.Random(1)
    try:
        for _ in range(200):
            name, arguments, options = random_call(rng)
            ours, expected = [
                roughly(await getattr(it, name)(*arguments, **options)) for it in (store, theirs)
            ]
            assert ours == expected, name
        for collection in COLLECTIONS:
            keys = await theirs.keys(collection)
            assert sorted(await store.keys(collection)) == sorted(keys)
            assert len(await store.keys(collection, limit=2)) == len(keys[:2])
        assert await store.destroy()
        assert not any([await store.keys(collection) for collection in COLLECTIONS])
    finally:
        if isinstance(theirs, RedisStore):
            await theirs.close()


@pytest.mark.asyncio
async def test_a_collection_is_destroyed_alone(store, monkeypatch):
    monkeypatch.setattr(clearing, "SMALL_KEYS", 4)
    for collection in ("a", "a/", "ab"):
        await store.put_many(KEYS, [{}] * len(KEYS), collection=collection)
    assert await store.destroy_collection("a")
    assert not await store.destroy_collection("a")
    assert [len(await store.keys(it)) for it in ("a", "a/", "ab")] == [0, len(KEYS), len(KEYS)]


@pytest.mark.asyncio
async def test_entries_expire_in_the_ring(simulated):
    store = DynamoKVStore(client=simulated.client())
    await store.put("one", {}, ttl=3)
    await store.put_many(["many", "kept"], [{}, {}], ttl=3)
    await store.put("kept", {})
    await store.put("at once", {}, ttl=1e-6)
    simulated.advance(4)
    assert await store.keys() == ["kept"]
    assert not await store.delete("one")


@pytest.mark.asyncio
async def test_a_refused_value_changes_nothing(store):
    await store.put("key", {"n": 1})
    with pytest.raises(SerializationError):
        await store.put_many(["key", "other"], [{"n": 2}, {"n": object()}])
    with pytest.raises(InvalidTTLError):
        await store.put("key", {"n": 2}, ttl=-1)
    with pytest.raises(dynamokv.ValueTooLarge):
        await store.put("key", {"n": "x" * 2**20})
    assert await store.get_many(["key", "other"]) == [{"n": 1}, None]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_without_a_majority_no_key_looks_missing(simulated):
    store = DynamoKVStore(client=simulated.client())
    simulated.crash(0)
    simulated.crash(1)
    for call in (
        lambda: store.get("a"),
        lambda: store.get_many(["a"]),
        lambda: store.put_many(["a"], [{}]),
        lambda: store.delete_many(["a"]),
        lambda: store.destroy_collection("a"),
        store.keys,
    ):
        with pytest.raises(dynamokv.QuorumError):
            await call()


@pytest.mark.asyncio
async def test_adapters_and_wrappers_of_the_library_work(store):
    class User(pydantic.BaseModel):
        name: str

    users = PydanticAdapter(PrefixCollectionsWrapper(store, prefix="shop"), User)
    await users.put("ada", User(name="Ada"), collection="users")
    assert await users.get("ada", collection="users") == User(name="Ada")


@pytest.mark.asyncio
async def test_one_of_many_deletes_succeeds(store):
    await store.put("code", {})
    assert sum(await asyncio.gather(*(store.delete("code") for _ in range(20)))) == 1


def test_a_store_of_a_url_outlives_loops_forks_and_closing(node):
    store = DynamoKVStore(url=f"dynamokv://{node.address}", bucket=uuid4().hex, request_timeout=30)

    async def put_and_close():
        async with store:
            await store.put("closed", {})

    asyncio.run(put_and_close())
    asyncio.run(store.put("parent", {}))
    fork = multiprocessing.get_context("fork")
    child = fork.Process(target=lambda: asyncio.run(store.put("child", {})), daemon=True)
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        child.start()
    child.join()
    assert sorted(asyncio.run(store.keys())) == ["child", "closed", "parent"]
    asyncio.run(store.close())


@pytest.mark.asyncio
async def test_a_client_that_was_passed_stays_open(node):
    async with dynamokv.DistributedKVStore([node.address]) as kv:
        async with DynamoKVStore(client=kv) as store:
            await store.put("ada", {"n": 1}, collection="a/b")
        document = json.loads(await kv.atomic("key-value").get("a%2Fb/:ada"))
    assert (document["collection"], document["key"], document["value"]) == ("a/b", "ada", {"n": 1})


def test_it_needs_exactly_one_ring(node):
    url = f"dynamokv://{node.address}"
    for wrong in ({}, {"url": url, "client": node}, {"client": url}, {"client": node, "db": 1}):
        with pytest.raises(dynamokv.ConfigError, match="either url="):
            DynamoKVStore(**wrong)
    with pytest.raises(dynamokv.ConfigError, match="db"):
        DynamoKVStore(url=url, db=1)


@pytest.mark.asyncio
async def test_a_bucket_is_refused_as_the_client(simulated):
    """The stores of two buckets had the same keys."""
    with pytest.raises(dynamokv.UsageError, match="member or client"):
        DynamoKVStore(client=simulated.client().bucket("app"))
