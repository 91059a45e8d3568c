"""Every write of a bucket adds its change to the bucket's feeds, or is refused."""

import asyncio
from dataclasses import dataclass

import pytest

from dynamokv import Index, InvalidValue, UniqueViolation, UsageError
from tests.api.feeds.following import drained, rows_of, story


def test_each_kind_of_write_gives_its_change(orders):
    first = orders.put("a", 1)
    orders.incr("a", 2)
    orders.update("a", lambda it: it * 2)
    orders.compare_and_set("a", 7, version=orders.read("a").version)
    orders.pop("a")
    orders.add("a", None)
    orders.batch_put({"b": "x", "c": "y"})
    orders.batch_delete(["b", "missing"])
    orders.clear()
    changes = drained(orders)
    assert story(changes) == {
        "a": [(None, 1), (1, 3), (3, 6), (6, 7), (7, None), (None, None), (None, None)],
        "b": [(None, "x"), ("x", None)],
        "c": [(None, "y"), ("y", None)],
    }
    of_a = [it for it in changes if it.key == "a"]
    assert [(it.inserted, it.deleted) for it in of_a[-2:]] == [(True, False), (False, True)]
    assert [it.version for it in of_a] == sorted({it.version for it in of_a})
    assert of_a[0].version == first
    assert drained(orders) == []
    assert len(rows_of(orders)) == 2 * 4 + 1


def test_a_refused_or_repeated_write_gives_none(orders):
    orders.incr("a", request="once")
    orders.incr("a", request="once")
    assert not orders.add("a", 5)
    assert not orders.delete("missing")
    assert not orders.expire("missing", 5)
    assert story(drained(orders)) == {"a": [(None, 1)]}


def test_a_handle_that_has_never_heard_of_the_feed_keeps_it(simulated):
    early = simulated[1].atomic("unheard")
    early["a"] = 0
    simulated[0].atomic("unheard").create_feed("search")
    early["a"] = 1
    with simulated.client() as other:
        other.atomic("unheard").batch_put({"b": 2, "c": 3}).raise_for_errors()
    with simulated.client() as other:
        other.transact(lambda tx: tx[other.atomic("unheard")].put("d", 4))
    assert story(drained(early)) == {
        "a": [(0, 1)],
        "b": [(None, 2)],
        "c": [(None, 3)],
        "d": [(None, 4)],
    }


def test_a_transaction_gives_net_changes_to_the_feeds_of_each_bucket(client, orders):
    stock = client.atomic("stock")
    stock.create_feed("search", queues=1)
    stock.create_feed("audit")

    def order(tx, fails):
        tx[orders].put("o", "draft")
        tx[orders].put("o", "placed")
        tx[orders].put("brief", 1)
        tx[orders].delete("brief")
        tx[stock].incr("tea", -1)
        if fails:
            raise KeyError

    with pytest.raises(KeyError):
        client.transact(order, True)
    client.transact(order, False)
    assert story(drained(orders)) == {"o": [(None, "placed")]}
    assert story(drained(stock)) == story(drained(stock, "audit")) == {"tea": [(None, -1)]}


def test_ordered_items_and_keys_of_bytes_are_told_apart(orders):
    orders.ordered("ada")["1"] = "tea"
    orders["ada"] = "plain"
    orders[b"\xfe"] = "bytes"
    found = {(it.partition_key, it.key): it.new for it in drained(orders)}
    assert found == {("ada", "1"): "tea", (None, "ada"): "plain", (None, b"\xfe"): "bytes"}


def test_a_new_expiry_is_a_change_and_its_end_is_none(simulated, orders):
    orders["a"] = 1
    orders.expire("a", 2)
    now = orders._scope.clock.wall_ms() / 1000
    simulated.advance(3)
    orders["a"] = 2
    changes = drained(orders)
    assert story(changes) == {"a": [(None, 1), (1, 1), (None, 2)]}
    assert [it.expires for it in changes] == [None, pytest.approx(now + 2, abs=0.1), None]
    assert len({it.version for it in changes}) == 3


@pytest.mark.slow
def test_two_values_of_the_largest_size_fit(orders):
    old, new = b"o" * (2**20 - 8), b"n" * (2**20 - 8)
    orders["a"] = old
    orders["a"] = new
    assert story(drained(orders)) == {"a": [(None, old), (old, new)]}
    assert len(rows_of(orders)) == 2 * 4 + 1


@dataclass
class Order:
    item: str
    count: int = 1


def test_a_typed_follower_gets_objects_and_can_skip_a_value_that_does_not_fit(client, orders):
    typed = client.atomic(orders._scope.bucket, type=Order)
    orders["a"] = {"item": "tea"}
    assert typed.rewrite() == 1
    orders["odd"] = "no order"
    changes = drained(typed)
    assert [it.new for it in changes if it.key == "a"] == [Order("tea")] * 2
    with pytest.raises(InvalidValue):
        _ = changes[-1].new


def test_indexes_and_feeds_are_kept_together_and_dropped_alone(orders):
    orders.create_index(Index("search", field="email", unique=True))
    orders["a"] = {"email": "x"}
    with pytest.raises(UniqueViolation):
        orders["b"] = {"email": "x"}
    assert orders.drop_index("search")
    orders["b"] = {"email": "x"}
    assert [it.key for it in drained(orders)] == ["a", "b"]
    orders.create_index(Index("city", field="city"))
    assert orders.drop_feed("search")
    orders["c"] = {"city": "Rome"}
    assert [it.key for it in orders.query("city", "Rome")] == ["c"]


def test_a_value_that_may_be_evicted_is_refused(client, orders):
    cache = client.atomic(orders._scope.bucket, evict=True)
    with pytest.raises(UsageError, match="evict"):
        cache["a"] = "text"
    with pytest.raises(UsageError, match="evict"):
        cache.create_feed("other")
    assert drained(orders) == []


def test_concurrent_writes_of_one_key_give_every_state(orders):
    async def main():
        counts = await asyncio.gather(*(orders.asyncio.incr("hot") for _ in range(20)))
        async with orders.asyncio.changes("search") as follower:
            return counts, await follower.get(0)

    counts, changes = asyncio.run(main())
    assert [it.new for it in changes] == sorted(counts) == [*range(1, 21)]
    assert [it.old for it in changes] == [None, *range(1, 20)]
    assert [it.version for it in changes] == sorted({it.version for it in changes})


@pytest.mark.parametrize("method", ["create_feed", "changes"])
def test_an_ordinary_bucket_names_the_cure(client, method):
    with pytest.raises(AttributeError, match=r"kv\.atomic\(name\)"):
        getattr(client.bucket("notes"), method)
