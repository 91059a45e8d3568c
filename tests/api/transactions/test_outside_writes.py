"""Writes that a transaction's function makes without ``tx``, and nested transactions."""

import asyncio
import os
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

from dynamokv import Index, Overloaded, UsageError
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.testing import Ring
from tests.support.indexed import indexed

BEFORE = {"a": 10, "b": 10}


@pytest.fixture
def bank(store, key):
    bank = store.atomic(key)
    bank.batch_put(BEFORE).raise_for_errors()
    return bank


WRITES = {
    "put": lambda kv, bank: bank.put("a", 10),
    "decr": lambda kv, bank: bank.decr("a"),
    "pop": lambda kv, bank: bank.pop("a"),
    "expire": lambda kv, bank: bank.expire("a", 100),
    "add": lambda kv, bank: bank.add("missing", 1),
    "batch": lambda kv, bank: bank.batch_put({"b": 0, "a": 0}),
    "clear": lambda kv, bank: bank.clear(),
    "indexed": lambda kv, bank: kv.atomic(bank._scope.bucket, indexes=[Index("i", int)]).decr("a"),
    "task": lambda kv, bank: asyncio.run(bank.asyncio.decr("a")),
}


@pytest.mark.parametrize("name", WRITES)
def test_a_write_of_a_key_that_was_read_is_not_made(store, bank, name):
    """It made each attempt lose, and was repeated until the timeout."""

    def function(tx):
        tx[bank].batch_get(["a", "missing"])
        tx[bank].put("order", 1)
        WRITES[name](store, bank)

    with pytest.raises(UsageError, match=r"use tx\[bucket\]"):
        store.transact(function)
    assert dict(bank.items()) == BEFORE
    assert bank.batch_get(["0", "a"], timeout=0.05).ok, "nothing is held"


@pytest.mark.parametrize("how", ["asyncio", "thread"])
@pytest.mark.asyncio
async def test_an_awaited_function_is_guarded_too(node, key, how):
    bank = node.asyncio.atomic(key)

    async def function(tx):
        await tx[bank].get("a")
        await (bank.incr("a") if how == "asyncio" else asyncio.to_thread(bank.blocking.incr, "a"))

    with pytest.raises(UsageError, match="without tx"):
        await node.asyncio.transact(function)
    assert await bank.incr("a") == 1


@pytest.mark.parametrize(
    "write",
    [
        lambda kv, bank: bank.incr("b"),
        lambda kv, bank: bank.add("a", 0),
        lambda kv, bank: bank.delete("missing"),
        lambda kv, bank: bank.expire("a"),
        lambda kv, bank: bank.put("a", 10, request="once"),
        lambda kv, bank: kv.atomic(bank._scope.bucket, indexes=[Index("i", int)]).incr("b"),
        lambda kv, bank: Internals(kv).transact(lambda tx: tx[bank].incr("b")),
    ],
)
def test_other_writes_are_made(store, bank, write):
    def function(tx):
        tx[bank].get("missing")
        tx[bank].decr("a")
        write(store, bank)

    store.transact(function)
    assert bank["a"] == 9


def test_another_handle_may_cause_one_conflict(simulated, store, bank, key):
    rival = simulated[1].atomic(key)
    store.transact(lambda tx: tx[bank].incr("a") == 11 and rival.incr("a"))
    assert bank["a"] == 12
    with pytest.raises(UsageError, match="without tx"):
        store.transact(lambda tx: (tx[bank].incr("a", 100), rival.incr("a")))
    assert bank["a"] == 13


def test_the_same_key_of_another_ring_may_be_written(simulated, store, bank, key):
    def copy(tx):
        other[0].atomic(key)["a"] = value = tx[bank]["a"]
        if value == 10:
            simulated[1].atomic(key).incr("a")

    with Ring(1, partitions=1, seed=1234) as other:
        store.transact(copy)
        assert other[0].atomic(key)["a"] == 11


@pytest.mark.asyncio
async def test_other_tasks_and_those_that_outlive_the_function_are_free(store, bank):
    kv, bank, has_read, has_ended = store.asyncio, bank.asyncio, asyncio.Event(), asyncio.Event()

    async def after(event):
        await event.wait()
        await bank.incr("a")

    async def function(tx):
        await tx[bank].incr("a")
        has_read.set()
        await rival
        return asyncio.create_task(after(has_ended))

    rival = asyncio.create_task(after(has_read))
    await kv.transact(function)
    has_ended.set()
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
    assert await bank.get("a") == 14


NESTED = {
    "same handle": lambda kv, other, pay: kv.transact(pay),
    "other handle": lambda kv, other, pay: other.transact(pay),
    "task": lambda kv, other, pay: asyncio.run(kv.asyncio.transact(pay)),
}


@pytest.mark.parametrize("how", NESTED)
def test_a_nested_transaction_is_refused(simulated, key, how):
    """It paid at each attempt of the outer one, and also if that failed."""
    kv, bank = simulated[0], simulated[0].atomic(key)

    def pay(tx):
        tx[bank].incr("paid")

    with pytest.raises(UsageError, match="outer tx"):
        kv.transact(lambda tx: (tx[bank].put("order", 1), NESTED[how](kv, simulated[1], pay)))
    assert [*bank] == []
    kv.transact(lambda tx: pay(tx))
    assert bank["paid"] == 1


@pytest.mark.asyncio
async def test_only_the_running_function_may_not_transact(store, bank):
    kv, has_ended = store.asyncio, asyncio.Event()

    async def pay(tx):
        await tx[bank].incr("a")

    async def pay_later():
        await has_ended.wait()
        await kv.transact(pay)

    async def order(tx):
        with pytest.raises(UsageError, match="outer tx"):
            await kv.transact(pay)
        return asyncio.create_task(pay_later())

    later = await kv.transact(order)
    has_ended.set()
    await later
    assert await bank.asyncio.get("a") == 11


def test_the_refusal_names_no_entry_of_an_index(store, key):
    """It named the key ' ' of a reserved bucket, which the function has never used."""
    users = indexed(store, key, [Index("email", str, unique=True)])
    with pytest.raises(UsageError, match="unique index"):
        store.transact(lambda tx: (tx[users].put("ada", "same"), users.put("bob", "same")))
    assert [*users] == []


@pytest.mark.parametrize("how", NESTED)
@pytest.mark.parametrize("kind", ["ordinary", "atomic"])
def test_a_transaction_in_the_function_of_an_update_is_refused(simulated, key, how, kind):
    """It paid at each attempt of the update."""
    kv, bank = simulated[0], simulated[0].atomic(key)
    orders = bank if kind == "atomic" else kv.bucket(key, resolver="latest")

    def pay(tx):
        tx[bank].incr("paid")

    with pytest.raises(UsageError, match="update"):
        orders.update("order", lambda _: NESTED[how](kv, simulated[1], pay) or 1)
    assert [*bank, *orders] == []
    kv.transact(pay)
    assert bank["paid"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("caller", ["transact", "update"])
def test_a_child_that_a_function_forks_can_write(store, bank, caller):
    """The workers of a pool that was started there could never commit a transaction."""

    def work():
        with Ring(1, partitions=4) as ring:
            own = ring[0].atomic("bank")
            own["a"] = 1
            return ring[0].transact(lambda tx: tx[own].incr("a"))

    def fork(_):
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            child = os.fork()
        if not child:
            status = 0
            try:
                status = work()
            finally:
                os._exit(status)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    assert (store.transact(fork) if caller == "transact" else bank.update("a", fork)) == 2


@pytest.mark.parametrize("late_call", ["read", "commit"])
def test_a_timeout_within_an_attempt_names_the_writes_of_threads(simulated, store, bank, late_call):
    """It only advised a longer timeout, which repeated the thread's write even more often."""

    def function(tx):
        if tx[bank].incr("a") == 11:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(bank.incr, "a").result()
        else:
            simulated.advance(2)
            if late_call == "read":
                tx[bank].get("b")

    with pytest.raises(Overloaded, match="threads"):
        store.transact(function, timeout=1)
