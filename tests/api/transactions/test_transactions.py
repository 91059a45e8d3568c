"""``transact``, as its function sees it."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from dynamokv import Index, Overloaded, UsageError, ValueTooLarge
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.wire.messages.atomic import Action
from tests.api.atomic.callers import elsewhere
from tests.support.indexed import indexed

CALLS = (
    lambda b, k: b.get(k),
    lambda b, k: k in b,
    lambda b, k: b.put(k, 5) > 0,
    lambda b, k: b.put(k, 6, ttl=3000) > 0,
    lambda b, k: b.add(k, 7),
    lambda b, k: b.compare_and_set(k, 8, b.read(k).version),
    lambda b, k: b.delete(k),
    lambda b, k: b.pop(k),
    lambda b, k: b.incr(k, ttl=2000),
    lambda b, k: b.expire(k, 1000),
    lambda b, k: b.expire(k),
    lambda b, k: b.update(k, lambda n: n * 2, default=1),
    lambda b, k: b.batch_get([k, "a"]),
    lambda b, k: b.batch_delete([k, "b"]),
)


def state_of(bucket):
    return [(it.value, it.ttl and round(it.ttl, -3)) for it in map(bucket.read, "abc")]


def test_calls_do_the_same_as_outside(store, key):
    inside, outside, random = store.atomic(key), store.atomic(key + "-plain"), Random(key)

    def play(bucket, script):
        return [call(bucket, name) for call, name in script]

    for _ in range(30):
        script = [(random.choice(CALLS), random.choice("abc")) for _ in range(3)]
        assert store.transact(lambda tx, it: play(tx[inside], it), script) == play(outside, script)
        assert state_of(inside) == state_of(outside)


def test_an_exception_writes_nothing(store, key):
    bucket = store.atomic(key)

    def fail(tx):
        tx[bucket]["a"] = tx[bucket].ordered("p")["b"] = 1
        raise LookupError("taken")

    with pytest.raises(LookupError, match="taken"):
        store.transact(fail)
    assert bucket.estimated_count() == 0


@pytest.mark.parametrize("rival", [lambda it: it.incr("a"), lambda it: it.expire("a", 100)])
def test_a_conflict_repeats_the_function(store, key, rival):
    bucket, runs = store.atomic(key), []
    bucket["a"] = 1

    def double(tx):
        runs.append(tx[bucket]["a"])
        if len(runs) == 1:
            elsewhere(rival, bucket)
        tx[bucket]["a"] = tx[bucket]["b"] = 2 * runs[-1]

    store.transact(double)
    assert len(runs) == 2
    assert bucket["a"] == bucket["b"] == 2 * runs[1]


def test_endless_conflicts_end_at_the_timeout(store, key):
    bucket = store.atomic(key)
    with pytest.raises(Overloaded, match="nothing was written"):
        store.transact(
            lambda tx: (tx[bucket].incr("a", 1000), elsewhere(bucket.incr, "a")), timeout=0.2
        )
    assert bucket["a"] < 1000


@pytest.mark.parametrize(
    ("fn", "error"),
    [
        (lambda b: b.batch_put({str(n): n for n in range(101)}), UsageError),
        (lambda b: [b.get(str(n)) for n in range(1000)], UsageError),
        (lambda b: b.batch_put({str(n): bytes(900_000) for n in range(5)}), ValueTooLarge),
    ],
)
def test_limits_are_refused_before_any_hold(node, key, monkeypatch, fn, error):
    bucket, send, actions = node.atomic(key), HeldKeys.send, set()
    monkeypatch.setattr(
        HeldKeys, "send", lambda *it, **more: actions.add(it[2]) or send(*it, **more)
    )
    with pytest.raises(error, match="nothing was written"):
        node.transact(lambda tx: fn(tx[bucket]))
    assert actions <= {Action.READ}


@pytest.mark.parametrize("count", [1, pytest.param(8, marks=pytest.mark.slow)])
def test_the_limits_leave_index_entries_out(node, key, count):
    indexes = [Index(f"{n}", lambda it: it[0], unique=n == 0) for n in range(count)]
    jobs, names = indexed(node, key, indexes), [f"job-{n}" for n in range(100)]
    for state in ("new", "done"):
        values = {name: [f"{state} {name}", bytes(41_900)] for name in names}
        node.transact(lambda tx, it: tx[jobs].batch_put(it), values, timeout=60)
    assert [it.key for it in jobs.query("0", "done job-7")] == ["job-7"]
    with pytest.raises(UsageError, match="100 keys"):
        node.transact(lambda tx: tx[jobs].batch_delete([*names, "one more"], partial=True).errors)
    assert jobs.estimated_count() == 100


def test_the_names_of_index_entries_leave_room_for_a_large_value(node, key):
    """The first key was always the primary, whose intent also lists all other keys."""
    indexes = [Index(f"{n}", lambda it: it[0]) for n in range(4)]
    files = indexed(node, key, indexes)
    value = ["name" * 200, bytes(2**20 - 3000)]
    node.transact(lambda tx: tx[files].put("a", value))
    assert files["a"] == value


@pytest.mark.slow
def test_a_value_that_can_be_stored_can_be_changed(node, key):
    """Its old and new value had to fit into 1 MiB together."""
    reports = indexed(node, key, [Index("state", lambda it: it[0])])
    for state in ("new", "new", "old"):
        reports["march"] = [state, bytes(2**20 - 11)]
    assert [it.key for it in reports.query("state", "old")] == ["march"]
    assert reports.delete("march")


def test_one_key_takes_one_write(node, key, monkeypatch):
    bucket, send, actions = node.atomic(key), HeldKeys.send, []
    monkeypatch.setattr(
        HeldKeys, "send", lambda *it, **more: actions.append(it[2]) or send(*it, **more)
    )
    assert node.transact(lambda tx: tx[bucket].incr("a")) == bucket["a"] == 1
    assert actions == [Action.READ, Action.HOLD]


async def coroutine(tx, kv):
    pass


@pytest.mark.parametrize(
    ("fn", "text"),
    [
        (lambda tx, kv: tx[kv.bucket("b")], "kv.atomic"),
        (lambda tx, kv: tx["b"], "kv.atomic"),
        (lambda tx, kv: tx[kv.atomic("dynamokv.locks")], "reserved"),
        (lambda tx, kv: [*tx[kv.atomic("b")]], "single keys"),
        (lambda tx, kv: [*tx[kv.atomic("b")].ordered("p")], "single keys"),
        (lambda tx, kv: tx[kv.atomic("b").ordered("p")].clear(), "single keys"),
        (lambda tx, kv: tx[kv.atomic("b")].wait("k", None), "single keys"),
        (lambda tx, kv: tx[kv.atomic("b")].explain("k"), "single keys"),
        (lambda tx, kv: tx[kv.atomic("b")].put("k", 1, request="id"), "no request id"),
        (lambda tx, kv: (yield), "plain function"),
        (coroutine, "plain function"),
        (None, "takes a function"),
    ],
)
def test_mistakes_name_their_cure(node, fn, text):
    with pytest.raises(UsageError, match=text):
        node.transact(fn, node)


def test_a_bucket_must_be_of_this_handle_and_this_attempt(node, client):
    with pytest.raises(UsageError, match="another member"):
        node.transact(lambda tx: tx[client.atomic("b")])
    with pytest.raises(UsageError, match="has ended"):
        node.transact(lambda tx: tx[node.atomic("b")]).put("k", 1)


def test_threads_and_tasks_keep_the_sum(ring, key):
    def in_thread(kv):
        bank = kv.atomic(key)
        for _ in range(8):
            kv.transact(lambda tx: (tx[bank].decr("a"), tx[bank].incr("b")), timeout=60)

    async def move(tx, bank):
        await asyncio.gather(tx[bank].decr("b"), tx[bank].incr("c"))

    async def in_tasks(kv):
        await asyncio.gather(*(kv.transact(move, kv.atomic(key), timeout=60) for _ in range(6)))
        with pytest.raises(UsageError, match="async function"):
            await kv.transact(lambda tx: None)

    with ThreadPoolExecutor() as pool:
        threads = pool.map(in_thread, ring[1:])
        asyncio.run(in_tasks(ring[0].asyncio))
        list(threads)
    assert dict(ring[0].atomic(key).items()) == {"a": -16, "b": 10, "c": 6}


@pytest.mark.asyncio
async def test_a_function_that_returns_a_helper_without_awaiting_it_writes_nothing(store, key):
    """The money left one account, and never reached the other."""
    bank = store.asyncio.atomic(key)

    async def credit(tx):
        await tx[bank].incr("b")

    async def transfer(tx):
        await tx[bank].decr("a")
        return credit(tx)

    with pytest.raises(UsageError, match="await"):
        await store.asyncio.transact(transfer)
    assert await bank.batch_get(["a", "b"]) == {"a": None, "b": None}


@pytest.mark.asyncio
async def test_the_losers_of_one_handle_take_turns(store, key):
    """All of them tried again after each commit, until their timeouts had passed."""
    bucket, attempts = store.asyncio.atomic(key), []

    async def count(tx, name):
        attempts.append(name)
        await tx[bucket].incr(name)
        return await tx[bucket].incr("total")

    totals = await asyncio.gather(*(store.asyncio.transact(count, it) for it in "abcdefghijkl"))
    assert sorted(totals) == [*range(1, 13)]
    assert 12 < len(attempts) <= 2 * 12
