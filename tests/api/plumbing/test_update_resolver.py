"""``update`` of an ordinary key needs a resolver that the application has chosen."""

import asyncio

import pytest

from dynamokv import UsageError
from dynamokv.testing import Ring
from tests.api.conftest import siblings
from tests.api.simulated_stores import FACES, face_of

STORES = {
    "store": lambda kv: kv,
    "bucket": lambda kv: kv.bucket("b"),
    "typed": lambda kv: kv.bucket("b", type=int),
    "copied": lambda kv: kv.bucket("b", max_stale=1),
    "ordered": lambda kv: kv.bucket("b").ordered("p"),
}


@pytest.fixture(scope="module")
def ring():
    with Ring(3, partitions=8) as ring:
        yield ring


@pytest.mark.parametrize("face", FACES)
def test_the_first_update_without_a_resolver_is_refused_and_names_the_cures(ring, face):
    with pytest.raises(UsageError, match=r"atomic\(.*counters\(.*union.*merge.*keep_all.*latest"):
        face_of(ring, face).update("missing", pytest.fail)


@pytest.mark.parametrize("kind", STORES)
def test_each_kind_of_bucket_takes_the_resolver_of_the_call(ring, kind):
    store = STORES[kind](ring[0])
    siblings(store, kind, 7, 2)
    with pytest.raises(UsageError, match="resolver"):
        store.update(kind, abs)
    store.update(kind, lambda number: -number, resolver=max)
    assert store.read(kind).values == [-7]


@pytest.mark.parametrize("resolver", ["latest", "union", "merge", "keep_all", max])
def test_the_items_of_an_ordered_bucket_have_its_resolver(ring, resolver):
    assert ring[0].bucket("b", resolver=resolver).ordered("p").update("a", abs, default=1).acks


def test_concurrent_updates_lose_no_item(ring):
    """With the default resolver, the third update erased one of the first two items for good."""

    async def add(member, item):
        carts = member.asynchronous.bucket("carts", resolver="union")
        await carts.update("ada", lambda cart: [*cart, item], default=[])

    async def shop():
        await asyncio.gather(add(ring[0], "tea"), add(ring[1], "milk"))
        await add(ring[2], "jam")

    asyncio.run(shop())
    [cart] = ring[0].bucket("carts").read("ada").values
    assert sorted(cart) == ["jam", "milk", "tea"]
