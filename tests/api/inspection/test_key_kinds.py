"""Ordered items and counters in ``explain``, the census and the search for wide partition keys."""

from math import inf
from random import Random

import pytest

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.inspection.census import census
from dynamokv.api.inspection.partition_keys import WidthSearch
from dynamokv.api.inspection.questions import Inquiry
from dynamokv.records.keys import name_of
from dynamokv.runtime.inspection import stored
from dynamokv.testing import Ring
from dynamokv.wire.messages.inspection import InspectTopic

pytestmark = pytest.mark.slow


@pytest.fixture
def ring(monkeypatch):
    monkeypatch.setattr(stored, "ITEM_PAGE_ROWS", 7)
    with Ring(4, partitions=16) as ring:
        yield ring


def fill(bucket, count):
    bucket.batch_put({str(it): it for it in range(count)}).raise_for_errors()


def counted(kv, rows=inf):
    found = Internals(kv).run(census(kv, rows, 3, lambda *_: None))
    return {(it["bucket"], it["kind"]): it for it in found["buckets"]}


def search_of(member, limit):
    inquiry = Inquiry(state := member.session.process.state)
    Internals(member).run(inquiry.ask_all(InspectTopic.KEY, name_of(b"", b"-")))
    return WidthSearch(inquiry, state, limit)


def widths(found):
    return [(it["items"], it["bucket"], it["partition_key"]) for it in found]


@pytest.mark.parametrize("seed", range(3))
def test_items_are_counted_exactly_among_other_keys(ring, seed):
    kv, random, wanted = ring.client(), Random(seed), []
    for name in ("a", "b", "cc"):
        fill(kv.bucket(name), 100)
        kv.bucket(name).put(b"\xff ordinary", 1)
        kv.atomic(name).put("k", 1)
    for number, count in enumerate(random.sample(range(2, 90), 12)):
        name, key = random.choice("ab"), "p" * (number + 1)
        fill(kv.bucket(name).ordered(key), count)
        kv.bucket(name).ordered(key).delete("0")
        wanted.append((count - 1, name, key))
    ring.advance(1)
    wanted.sort(reverse=True)
    found = counted(kv, rows=100)
    for name in "ab":
        own, items = [it for it in wanted if it[1] == name], found[name, "ordered"]
        assert (items["keys"], items["estimate"]) == (sum(it[0] for it in own), False)
        assert widths(items["widest_partition_keys"]) == own[:3]
        assert found[name, "ordinary"]["estimate"]
        assert 50 < found[name, "ordinary"]["keys"] < 200
    search = search_of(ring[0], 3)
    Internals(ring[0]).run(search.go_on(-inf))
    assert not search.is_complete
    ring.crash(3)
    Internals(ring[0]).run(search.go_on(inf))
    assert (widths(search.widest.summary()), search.is_complete) == (wanted[:3], True)


def test_the_search_skips_ordinary_keys_and_small_partitions(ring, monkeypatch):
    fill(ring[0], 400)
    fill(ring[0].ordered("wide"), 60)
    ring.advance(1)
    pages, real = [], stored._item_rows
    monkeypatch.setattr(stored, "_item_rows", lambda *it: pages.append(it) or real(*it))
    search = search_of(ring[0], 1)
    Internals(ring[0]).run(search.go_on(inf))
    assert (widths(search.widest.summary()), len(pages)) == ([(60, "", "wide")], 9)


def test_the_shares_of_a_counter_are_no_siblings_and_a_deleted_one_is_dead(ring):
    views = ring[0].counters("views")
    for member in ring:
        for key in ("home", "gone"):
            member.counters("views").incr(key)
    views.delete("gone")
    ring[0].counters("views", ttl=0.5).incr("brief")
    ring.advance(1)
    found = counted(ring[0])["views", "counters"]
    assert (found["keys"], found["keys_with_siblings"]) == (1, 0)
    assert [(it["key"], it["counter"]) for it in found["largest_keys"]] == [("home", True)]
    owners = [views.explain(key)["owners"][0] for key in ("home", "gone", "brief", "never")]
    assert [it["state"] for it in owners] == ["value", "deleted", "expired", "missing"]
    assert [it["part"] for it in owners[0]["versions"]] == ["share"] * 3
