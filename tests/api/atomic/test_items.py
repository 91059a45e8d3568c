"""Ordered atomic items."""

import asyncio

import pytest

from dynamokv.api.atomic import batches, ranges
from dynamokv.testing import Ring
from tests.support.handles import session_of


def test_an_item_has_the_atomic_calls(store, key):
    events = store.atomic(key).ordered("ada")
    assert events.add("1", "born")
    assert not events.add("1", "twice")
    version = events.read("1").version
    assert events.compare_and_set("1", "named", version)
    assert not events.compare_and_set("1", "late", version)
    assert (events.incr("n"), events.pop("1")) == (1, "named")
    assert "n" not in store.atomic(key)
    assert "n" not in store.atomic(key).ordered("bob")
    assert "n" not in store.bucket(key).ordered("ada")


@pytest.mark.parametrize("reverse", [False, True])
def test_pages_equal_those_of_an_ordinary_bucket(store, key, reverse):
    atomic, ordinary = store.atomic(key).ordered("p"), store.bucket(key).ordered("p")
    for bucket in atomic, ordinary:
        bucket.batch_put({f"{n:02}": n for n in range(50)}).raise_for_errors()
        bucket.batch_delete([f"{n:02}" for n in range(3, 40, 2)]).raise_for_errors()
    for options in {}, {"prefix": "1"}, {"start": "08", "stop": "20"}, {"after": "30", "limit": 7}:
        expected = [*ordinary.items(reverse=reverse, **options)]
        assert expected
        assert [*atomic.items(reverse=reverse, **options)] == expected
        assert [*atomic.keys(reverse=reverse, **options)] == [*dict(expected)]


def test_a_parent_counts_and_clears_its_items(store, key):
    parent = store.atomic(key)
    parent["plain"] = parent.ordered("a")["x"] = parent.ordered("b")["x"] = 1
    assert ([*parent], sorted(parent.partition_keys())) == (["plain"], ["a", "b"])
    assert (parent.estimated_count(), parent.ordered("a").estimated_count()) == (3, 1)
    assert (parent.ordered("a").clear(), parent.clear(), parent.estimated_count()) == (1, 2, 0)


def test_an_expired_item_is_not_listed(simulated, key):
    items = simulated[0].atomic(key).ordered("p")
    items.put("a", 1, ttl=0.5)
    simulated.advance(0.6)
    assert [*items] == []


def test_a_page_reads_no_delete_that_a_majority_has_accepted(monkeypatch):
    """Otherwise each poll of an empty outbox would make a round of Paxos for each handled event."""
    with Ring(3, partitions=8) as ring:
        outbox = ring[0].atomic("outbox").ordered("p")
        outbox.batch_put({str(n): n for n in range(40)}).raise_for_errors()
        outbox.batch_delete([str(n) for n in range(39)]).raise_for_errors()
        ring.advance(0.1)
        read, contents_of = [], ranges.contents_of
        monkeypatch.setattr(
            ranges, "contents_of", lambda *it: read.extend(it[2]) or contents_of(*it)
        )
        assert [*outbox] == read == ["39"]


def test_an_update_can_require_its_key(store, key):
    items = store.atomic(key).ordered("p")
    with pytest.raises(KeyError, match="tea"):
        items.update("tea", lambda n: n + 1, default=0, must_exist=True)
    assert items.add("tea", 1)
    assert items.update("tea", lambda n: n + 1, must_exist=True) == 2


@pytest.mark.parametrize("call", ["add", "compare_and_set"])
def test_an_ordinary_bucket_names_the_cure(simulated, call):
    with pytest.raises(AttributeError, match=r"kv.atomic\(name\).ordered"):
        getattr(simulated[0].bucket("b").ordered("p"), call)


def test_the_asyncio_view_is_ordered_too(kv, key):
    async def use(items):
        await asyncio.gather(*(items.put(it, 1) for it in "cab"))
        return [it async for it in items.keys(reverse=True)]

    assert asyncio.run(use(kv.atomic(key).ordered("p").asyncio)) == [*"cba"]


def test_a_page_under_a_read_lease_takes_one_request(monkeypatch):
    items = [(f"{number:02}", {"n": number}) for number in range(30)]
    with Ring(3, partitions=8, read_lease=1) as ring:
        bucket = ring[0].atomic("events").ordered("p")
        bucket.batch_put(items)
        bucket.put("30", "brief", ttl=10)
        for _ in range(100):  # reads make a member ask for leases
            assert [*bucket.items(limit=30)] == items
            ring.advance(0.05)
        with monkeypatch.context() as patch:
            patch.setattr(batches, "ask_all", None)
            patch.setattr(session_of(ring[0]), "copy_of", None)  # nor does the read table serve it
            assert [*bucket.items(start="05")] == [*items[5:], ("30", "brief")]
            assert [*bucket.keys(reverse=True, limit=2)] == ["30", "29"]
        for _ in range(120):
            bucket.get("00")
            ring.advance(0.05)
        assert [*bucket.items(start="29")] == items[29:]
