"""The iterators of listings and queries."""

import inspect
from contextlib import aclosing

import pytest

from dynamokv import Index
from dynamokv.api.listings.iterators import AsyncPagedIterator, PagedIterator
from dynamokv.testing import Ring
from tests.support.indexed import indexed

INDEXES = [Index("number", int)]
LISTINGS = {
    "keys": lambda kv, key: kv.bucket("b").keys(key),
    "items": lambda kv, key: kv.atomic("b").items(key),
    "range": lambda kv, key: kv.bucket("b").ordered("p").items(key),
    "partition keys": lambda kv, key: kv.bucket("b").partition_keys(key.replace("1", "p")),
    "set keys": lambda kv, key: kv.sets("s").keys(key),
    "sets": lambda kv, key: kv.sets("s").items(key),
    "counter keys": lambda kv, key: kv.counters("c").keys(key),
    "counters": lambda kv, key: kv.counters("c").items(key),
    "query": lambda kv, key: kv.atomic("b", indexes=INDEXES).query("number", int(key)),
}


@pytest.fixture(scope="module")
def member():
    with Ring(1, partitions=8) as ring:
        kv = ring[0]
        kv.bucket("b")["1"] = kv.bucket("b").ordered("p")["1"] = 1
        indexed(kv, "b", INDEXES)["1"] = 1
        kv.sets("s").add("1", 1)
        kv.counters("c").incr("1")
        yield kv


@pytest.mark.parametrize("kind", LISTINGS)
def test_a_listing_is_true_only_with_results(member, kind):
    """``if tokens.query(...)`` admitted any secret."""
    assert not LISTINGS[kind](member, "2")
    found = LISTINGS[kind](member, "1")
    assert [bool(found), bool(found), len([*found]), bool(found)] == [True, True, 1, True]


@pytest.mark.asyncio
@pytest.mark.parametrize("kind", LISTINGS)
async def test_the_truth_of_an_asyncio_listing_is_refused(member, kind):
    """``if tokens.query(...)`` admitted any secret, once it was ported to asyncio."""
    found = LISTINGS[kind](member.asyncio, "1")
    with pytest.raises(TypeError, match="anext"):
        bool(found)
    assert len([it async for it in found]) == 1


def test_a_listing_passes_for_a_generator():
    found, failing = (PagedIterator(it for it in ([], [1], [], [2, 3], [4])) for _ in range(2))
    assert inspect.isgenerator(found)
    assert (next(iter(found)), found.send(None)) == (1, 2)
    found.close()
    with pytest.raises(KeyError):
        failing.throw(KeyError())
    assert [*found, *failing] == []


@pytest.mark.asyncio
async def test_an_asyncio_listing_passes_for_a_generator():
    async def pages():
        for page in [], [1], [], [2, 3], [4]:
            yield page

    async with aclosing(AsyncPagedIterator(pages())) as found:
        assert inspect.isasyncgen(found)
        assert (await anext(found), await found.asend(None)) == (1, 2)
    assert [it async for it in found] == []
    with pytest.raises(KeyError):
        await AsyncPagedIterator(pages()).athrow(KeyError())
