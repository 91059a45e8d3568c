"""The rows about calls."""

import asyncio
import pickle
from base64 import b64decode
from contextlib import suppress

import dynamokv
from dynamokv.testing import Ring
from tests.documents import ROOT
from tests.upgrade.programs.breaks.rows import expect, gets, member, row


@row("BatchError")
def batch_errors(app, stepped):
    app.bucket().batch_put({"good": 1, "bad": "no number"})
    numbers, keys = app.bucket(type=int), ["good", "bad"]
    found = numbers.batch_get(keys, partial=True) if stepped else numbers.batch_get(keys)
    expect((found["good"], [*found.errors]), (1, ["bad"]))


@row("Unavailable")
def quorum_write(_, stepped):
    with Ring(5, partitions=4) as ring:
        last, *others = ring.owners("cart")
        for owner in others:
            ring.crash(owner)
        ring.advance(3)
        last.put("cart", "tea", consistency="SLOPPY_QUORUM" if stepped else "QUORUM")
        expect(last.get("cart", consistency="ONE"), "tea")


@row("UsageError", "sloppy")
def sloppy_option(app, stepped):
    carts = app.bucket()
    carts.put("ada", "tea", **{"consistency": "SLOPPY_QUORUM"} if stepped else {"sloppy": True})
    expect(carts["ada"], "tea")


@row("UsageError", "resolver", stored=lambda app: app.bucket().put("ada", {"tea"}))
def update_resolver(app, stepped):
    carts = app.bucket(resolver="union") if stepped else app.bucket()
    carts.update("ada", lambda cart: cart | {"milk"})
    expect(carts["ada"], {"tea", "milk"})


PRICES = {"tea": 3}


def price(item):
    return PRICES[item]


@row("UsageError", "bucket", stored=lambda app: app.kv.cached(ttl=3600)(price)("tea"))
def cached_bucket(app, stepped):
    cached = (app.bucket() if stepped else app.kv).cached(ttl=3600)(price)
    expect(cached("tea"), 3)
    PRICES["tea"] = 4
    expect(cached("tea"), 3)
    cached.invalidate_all()
    expect(cached("tea"), 4)
    PRICES["tea"] = 3
    cached.invalidate_all()


@row("UsageError", stored=lambda app: app.kv.bucket("shop").bucket(app.name).put("ada", "tea"))
def nested_buckets(app, stepped):
    parent = app.kv if stepped else app.kv.bucket("shop")
    expect(parent.bucket(app.name)["ada"], "tea")


@row("UsageError", "partition key")
def clear_prefix(app, stepped):
    orders = app.bucket()
    for customer in ("old:ada", "old:bob", "new:eve"):
        orders.ordered(customer).put("1", "tea")
    if stepped:
        for customer in orders.partition_keys("old:"):
            orders.ordered(customer).clear()
    else:
        orders.clear("old:")
    expect([*orders.partition_keys()], ["new:eve"])


def store_a_set(app):
    app.kv.sets(app.name).add("ada", "tea")


@row("UsageError", "set", stored=store_a_set)
def put_over_set(app, stepped):
    if stepped:
        app.kv.sets(app.name).delete("ada")
    app.bucket().put("ada", "closed")
    expect(app.bucket()["ada"], "closed")


@row(gets({"tea"}), stored=store_a_set)
def delete_of_set(app, stepped):
    carts = app.kv.sets(app.name)
    (carts if stepped else app.bucket()).delete("ada")
    expect({*carts.get("ada")}, set())


@row("UsageError", "timeout")
def set_timeout(app, stepped):
    carts = app.kv.sets(app.name)
    carts.add("ada", "tea", timeout=60 if stepped else 120)
    expect({*carts.get("ada")}, {"tea"})


@row("QuorumError")
def lock_in_outage(_, stepped):
    with Ring(3, partitions=4) as ring:
        lock, ran = ring[0].lock("report"), False
        ring.partition([0], [1, 2])
        with suppress(*[dynamokv.QuorumError, dynamokv.Overloaded] if stepped else []):
            ran = lock.acquire(timeout=2)
        expect(ran, False)


@row("LockLost")
def lost_lock(_, stepped):
    with Ring(3, partitions=4) as ring:
        with suppress(*[dynamokv.LockLost] if stepped else []), ring[0].lock("job", ttl=3) as lock:
            ring.partition([0], [1, 2])
            ring.advance(4)
            ring.heal()
        expect(lock.held, False)


@row("UsageError", "iterator")
def transact_iterator(app, stepped):
    def enter(tx, rows):
        for key, value in rows:
            tx[app.atomic()].put(key, value)

    rows = zip("ab", (1, 2), strict=True)
    app.kv.transact(enter, list(rows) if stepped else rows)
    expect(dict(app.atomic().items()), {"a": 1, "b": 2})


@row("UsageError", "transact")
def nested_transact(app, stepped):
    def count(tx):
        tx[app.atomic()].incr("orders")

    def order(tx):
        tx[app.atomic()].put("order", "tea")
        if stepped:
            count(tx)
        else:
            app.kv.transact(count)

    app.kv.transact(order)
    expect(dict(app.atomic().items()), {"order": "tea", "orders": 1})


@row("UsageError", "await")
def returned_coroutine(app, stepped):
    async def notify():
        return "sent"

    async def order(tx):
        await tx[app.atomic().asyncio].put("order", "tea")
        return None if stepped else notify()

    async def main():
        later = await app.kv.asyncio.transact(order)
        return await (notify() if stepped else later)

    expect((asyncio.run(main()), app.atomic()["order"]), ("sent", "tea"))


@row("UsageError", "request")
def request_id(app, stepped):
    """0.9.0 had forgotten the id by the second call, because other ids came between them."""
    stock = app.atomic()
    stock.put("lamps", 100, request="order 17")
    for order in range(100, 170):
        stock.decr("lamps", request=f"order {order}")
    expect(stock.incr("lamps", 5, request="return 17" if stepped else "order 17"), 35)


@row("Overloaded", "is full")
def request_receipt(_, stepped):
    with member(memory_bytes_max="1MiB") as kv:
        stock = kv.atomic("stock")
        stock.put("lamps", 9)
        for size in (10_000, 100, 0):
            with suppress(dynamokv.Overloaded):
                for number in range(1000):
                    stock.put(f"{size} {number}", bytes(size))
        expect(stock.decr("lamps", request=None if stepped else "order 17"), 8)


@row("TypeError", "anext")
def asyncio_truth(app, stepped):
    async def has_keys(bucket):
        if stepped:
            return await anext(bucket.keys(), None) is not None
        return bool(bucket.keys())

    app.bucket().put("ada", 1)
    expect(asyncio.run(has_keys(app.bucket().asyncio)), True)


@row(gets(("hello", True)))
def long_advance(_, stepped):
    with Ring(1, partitions=1) as ring:
        news = ring[0].subscribe("news")
        ring[0].publish("news", "first")
        news.get(timeout=1)
        for seconds in (480, 480) if stepped else (960,):
            ring.advance(seconds)
        ring[0].publish("news", "hello")
        message = news.get(timeout=1)
        expect((message.value, message.missed), ("hello", False))


@row("AttributeError", "touch")
def touch(app, stepped):
    sessions = app.bucket()
    sessions.put("ada", 1, ttl=60)
    expect(sessions.extend("ada", 3600) if stepped else sessions.touch("ada", 3600), True)


@row("ModuleNotFoundError")
def module_paths(app, stepped):
    """The golden file has an ``Entry`` as 0.8.0 has pickled it. The step empties the cache."""
    lines = (ROOT / "tests/golden/pickles-0.8.0.txt").read_text().splitlines()
    cache = {} if stepped else dict(map(str.split, lines))
    entry = pickle.loads(b64decode(cache["entry"])) if cache else app.bucket().read("ada")  # noqa: S301
    expect(type(entry), dynamokv.Entry)
