"""``explain`` and the census of buckets, in virtual time."""

import asyncio
from math import inf

import pytest

import dynamokv
from dynamokv.api.inspection.census import census
from dynamokv.protocol.repair.hinted_handoff.delivery import HintDelivery
from dynamokv.testing import Ring
from tests.support.handles import runtime_of


@pytest.fixture
def ring():
    with Ring(partitions=16) as ring:
        yield ring


def states(found):
    return sorted(owner["state"] for owner in found["owners"])


def counted(kv, rows=inf, on_progress=lambda *_: None):
    return kv._run(census(kv, rows, 3, on_progress))


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_explain_follows_the_life_of_a_key(ring, kind):
    bucket = getattr(ring.client(), kind)("b", evict=True)
    assert states(bucket.explain("k")) == ["missing"] * 3
    bucket.put("k", "secret" * 100, ttl=1)
    ring.advance(0.1)
    found = bucket.explain("k")
    assert (states(found), found["agree"]) == (["value"] * 3, True)
    owners = ring[0].ring()["owners"][found["partition"]]
    assert [it["node_id"] for it in found["owners"]] == owners
    [version] = found["owners"][0]["versions"]
    assert version["evictable"]
    assert 600 < version["bytes"] < 630
    assert version["expires"] - version["written"] == pytest.approx(1, abs=0.1)
    assert "secret" not in repr(found)
    ring.advance(1)
    assert states(bucket.explain("k")) == ["expired"] * 3
    bucket.put("k", 1)
    bucket.delete("k")
    ring.advance(0.1)
    assert states(asyncio.run(bucket.asyncio.explain("k"))) == ["deleted"] * 3


def test_explain_shows_hints_and_needs_no_majority(ring):
    a, b, c = ring
    absent = [b.address, c.address]
    ring.crash(c)
    ring.advance(3)
    a.sets("s").add("k", 1)
    ring.crash(b)
    ring.advance(3)
    found = a.sets("s").explain("k")
    assert (states(found), found["agree"]) == (["unknown", "unknown", "value"], None)
    assert found["unanswered"] == dict.fromkeys(absent, "down")
    assert [(it["at"], it["for"]) for it in found["hints"]] == [(a.address, absent[1])]
    assert [it["keys"] for it in counted(a)["buckets"]] == [1]


def test_explain_shows_a_difference_and_repairs_nothing(ring):
    ring[0].put("k", 1, consistency="all")
    process = ring[1].session.process
    process.engine.apply([(process.state.ring.locate(b"\0k")[0], None)], sync=True)
    for member in ring:
        found = member.explain("k")
        assert (states(found), found["agree"]) == (["missing", "value", "value"], False)


def test_no_answer_at_all_is_an_error(ring):
    client = ring.client()
    for member in ring:
        ring.crash(member)
    with pytest.raises(dynamokv.ReadFailed):
        client.explain("k")
    with pytest.raises(dynamokv.ReadFailed):
        counted(client)


@pytest.mark.slow
def test_an_idle_client_also_asks_a_new_member():
    with Ring(2, partitions=4) as ring:
        client = ring.client()
        ring.add()
        assert states(client.explain("k")) == ["missing"] * 3


def test_the_census_tells_kinds_prefixes_and_what_may_be_evicted(ring):
    kv = ring[0]
    kv.atomic("c", evict=True).batch_put({f":1:page:{it}:html": "x" * 900 for it in range(9)})
    kv.atomic("c").put(":1:big", "x" * 3000)
    kv.sets("s").add("k", 1)
    kv.delete("gone")
    ring.advance(0.1)
    cache, sets, plain = counted(kv)["buckets"]
    assert [(it["kind"], it["keys"]) for it in (cache, sets, plain)] == [
        *(("atomic", 10), ("sets", 1), ("ordinary", 0))
    ]
    assert cache["evictable_share"] == pytest.approx(0.75, abs=0.02)
    assert cache["largest_keys"][0]["key"] == ":1:big"
    assert [(it["prefix"], it["keys"]) for it in cache["largest_prefixes"]] == [(":1:page:", 9)]
    assert plain["dead_bytes"] > plain["bytes"] == 0


def test_the_census_counts_a_key_with_siblings_until_a_write_replaces_them(ring):
    kv = ring[0]
    context = kv.read("k").context
    for value in "abc":
        kv.put("k", value, context=context, consistency="all")
        kv.put("calm", value, consistency="all")
    assert [(it["keys"], it["keys_with_siblings"]) for it in counted(kv)["buckets"]] == [(2, 1)]
    kv.put("k", "abc", context=kv.read("k").context, consistency="all")
    assert [(it["keys"], it["keys_with_siblings"]) for it in counted(kv)["buckets"]] == [(2, 0)]


@pytest.mark.slow
def test_a_sample_is_called_an_estimate_and_pages_are_paced(ring):
    ring[0].batch_put({f"k{it}": it for it in range(4000)}, consistency="all")
    shares, steps = [], []
    sample = counted(ring[0], 1500, lambda share, _: shares.append(share))
    assert sample["estimate"]
    assert sample["buckets"][0]["keys"] == pytest.approx(4000, rel=0.1)
    assert 0 < shares[0] < shares[-1] == 1

    def noted(call, reply=None):
        try:
            while True:
                steps.append(call.send(reply))
                reply = yield steps[-1]
        except StopIteration as done:
            return done.value

    client = ring.client()
    whole = client._run(noted(census(client, inf, 1, lambda *_: None)))
    assert (whole["estimate"], whole["buckets"][0]["keys"]) == (False, 4000)
    assert sum(type(it) is float and it > 0 for it in steps) >= 32


def test_looking_is_no_use_of_a_key(monkeypatch):
    with dynamokv.join("127.0.0.1:0", memory_bytes_max=1 << 24) as kv:
        cache, used = kv.atomic("c", evict=True), []
        cache.put("k", "v")
        core = runtime_of(kv).core
        monkeypatch.setattr(core.eviction.uses, "note", used.extend)
        monkeypatch.setattr(core.state.store, "note_reads", used.extend)
        monkeypatch.setattr(core.state.leases.copies.table, "get", used.append)
        assert counted(kv)["buckets"][0]["keys"] == len(cache.explain("k")["owners"]) == 1
        assert not used
        cache.get("k")
        assert used


def test_the_census_prefers_owners_that_have_missed_no_writes(ring, monkeypatch):
    """It counted too few keys after a restart, and did not call that an estimate."""
    monkeypatch.setattr(HintDelivery, "deliver", lambda *_: [])
    a, _, c = ring
    ring.crash(c)
    ring.advance(3)
    a.batch_put({f"k{it}": it for it in range(50)})
    ring.restart(c)
    assert counted(c)["buckets"][0]["keys"] == 50


@pytest.mark.sampled
@pytest.mark.parametrize("scope", [{}, {"each_client": True}, {"bucket": "b"}])
def test_explain_counts_against_a_rate_limit(ring, scope):
    bucket = ring.client().bucket("b")
    ring[0].limit_rate(0.1, **scope)
    bucket.explain("k")
    with pytest.raises(dynamokv.RateLimited):
        bucket.explain("k")


def test_the_census_waits_for_a_rate_limit(ring):
    kv = ring[0]
    kv.batch_put({f"k{it}": it for it in range(50)}, consistency="all")
    kv.limit_rate("20/s burst 0.05s")
    found = counted(kv)
    assert (found["buckets"][0]["keys"], found["estimate"], found["unanswered"]) == (50, False, {})
    assert kv.session.process.state.counters["rate_limited"] >= found["partitions"]
