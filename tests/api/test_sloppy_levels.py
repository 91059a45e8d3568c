"""The calls at ``SLOPPY_QUORUM`` and ``ANY``, on a side of a split that lacks a key's owners."""

import asyncio
from itertools import count, islice

import pytest

import dynamokv
from dynamokv.api.plumbing import calls, drivers
from dynamokv.api.sets.changes import RETRIES_MAX, SetChange
from dynamokv.testing.ring import Ring
from dynamokv.wire import messages as m
from tests.advice.following import refusal, said
from tests.support.handles import scope_of, session_of

NUMBERS = count()
LOST = m.Failed.because(0, m.FailedCode.INDETERMINATE, "lost")
NO_COPY = m.Failed.because(0, m.FailedCode.NO_COPY, "unknown")


@pytest.fixture(params=["SLOPPY_QUORUM", "ANY"])
def level(request):
    return request.param


@pytest.mark.slow
@pytest.mark.parametrize("strict", ["QUORUM", "LOCAL_QUORUM", "EACH_QUORUM", 2])
def test_only_a_sloppy_level_writes_without_a_quorum_of_owners(strict):
    """The put succeeded with a fallback member, and a quorum read on the other side missed it."""
    with Ring(5, partitions=8, consistency=strict) as ring:
        first, *others = ring.owners("bob")
        first.put("bob", "granted", consistency="ALL")
        ring.partition(others)
        ring.advance(3)
        with pytest.raises(dynamokv.Unavailable):
            first.put("bob", "revoked")
        cure = said(refusal(first.put, "bob", "revoked", sloppy=True), r'consistency="(\w+)"')
        assert first.put("bob", "revoked", consistency=cure).sloppy


def test_a_strict_put_tells_members_of_the_previous_release_to_count_only_owners():
    with Ring(1, partitions=8) as ring:
        requests = [
            calls.put_request(calls.writing(scope_of(ring[0]), consistency=level), "k", 1, None)
            for level in ("QUORUM", "ONE", "SLOPPY_QUORUM", "ANY")
        ]
    assert [it.sloppy for it in requests] == [False, False, True, True]


class Split:
    """Five members. ``kv`` is one of the two that do not own the ``keys`` of the bucket "b"."""

    def __init__(self, ring):
        self.ring, self.owners = ring, ring.owners("first", bucket="b")
        self.others = [it for it in ring if it not in self.owners]
        self.kv = self.others[0]

    def keys(self, number):
        keys, owners = map(str, NUMBERS), {*self.owners}
        return [*islice((k for k in keys if {*self.ring.owners(k, bucket="b")} == owners), number)]

    def cut(self, owners_left=0):
        self.ring.partition(self.others + self.owners[:owners_left], self.owners[owners_left:])
        self.ring.advance(5)

    def heal(self):
        self.ring.heal()
        self.ring.advance(20)


@pytest.fixture(scope="module")
def apart():
    with Ring(5, partitions=8) as ring:
        split = Split(ring)
        split.cut()
        yield split


@pytest.fixture
def split():
    with Ring(5, partitions=8) as ring:
        yield Split(ring)


def test_a_receipt_says_that_a_read_was_sloppy(apart, level):
    bucket, [key] = apart.kv.bucket("b", consistency=level), apart.keys(1)
    with pytest.raises(dynamokv.Unavailable):
        bucket.update(key, str.upper, resolver="latest", default="")
    bucket.put(key, "tea")
    assert bucket.update(key, str.upper, resolver="latest").sloppy
    entry = bucket.read(key)
    assert (entry.values, entry.receipt.sloppy) == (["TEA"], True)
    assert {*entry.receipt.replicas} == {it.node_id for it in apart.others}


@pytest.mark.sampled
def test_a_put_without_an_owner_can_keep_what_it_cannot_read(split, level):
    bucket = split.kv.bucket("b", consistency=level, resolver="union")
    one, other = keys = split.keys(2)
    bucket.batch_put({key: {"bread"} for key in keys}, consistency="ALL").raise_for_errors()
    split.cut()
    with pytest.raises(dynamokv.Unavailable, match="owner"):
        bucket.get(one)
    for item in ("tea", "milk"):
        assert bucket.put(one, {item}, context=dynamokv.REPLACE_NOTHING).sloppy
        assert bucket.batch_put({other: {item}}, contexts=dynamokv.REPLACE_NOTHING).ok
    split.heal()
    cart = {"bread", "tea", "milk"}
    assert bucket.batch_get(keys, consistency="ALL") == {one: cart, other: cart}


@pytest.mark.sampled
def test_each_key_of_a_batch_has_its_own_outcome(split, level):
    bucket, keys = split.kv.bucket("b", consistency=level), split.keys(3)
    known, blind, unknown = keys
    contexts = {known: bucket.put(known, 0).context, blind: None}
    split.cut()
    assert bucket.batch_put({known: 1, blind: 2}, contexts=contexts).ok
    found = bucket.batch_get(keys, partial=True)
    assert (found, type(found.errors[unknown])) == ({known: 1, blind: 2}, dynamokv.Unavailable)
    contexts = {known: bucket.read(known).context, blind: None}
    assert [*bucket.batch_delete(contexts, contexts=contexts, partial=True).errors] == [blind]
    assert bucket.batch_get(contexts) == {known: None, blind: 2}


@pytest.mark.slow
def test_a_set_removes_only_what_it_shows_without_an_owner(split, level):
    carts, [key] = split.kv.sets("b", consistency=level), split.keys(1)
    carts.add(key, "bread", consistency="ALL")
    split.cut()
    for item in ("tea", "milk"):
        with pytest.raises(dynamokv.Unavailable):
            carts.discard(key, "bread")
        with pytest.raises(dynamokv.Unavailable):
            carts.delete(key)
        carts.add(key, item)
    carts.discard(key, "tea", "milk")
    assert carts.get(key) == set()
    carts.add(key, "eggs")
    split.heal()
    assert carts.get(key, consistency="ALL") == {"bread", "eggs"}


@pytest.mark.sampled
def test_the_read_of_a_set_tells_a_partial_one_from_a_whole_one(split, level):
    carts, [key] = split.kv.sets("b", consistency=level), split.keys(1)

    def reads():
        entries = [carts.read(key) for _ in range(5)]  # enough for a read lease
        entries.append(asyncio.run(carts.asyncio.read(key)))
        return {(frozenset(it.value), it.receipt.sloppy) for it in entries}

    carts.add(key, "bread", consistency="ALL")
    assert reads() == {(frozenset({"bread"}), False)}
    split.cut()
    split.ring.advance(30)
    carts.add(key, "tea")
    assert reads() == {(frozenset({"tea"}), True)}
    split.heal()
    assert reads() == {(frozenset({"bread", "tea"}), False)}


@pytest.mark.sampled
def test_the_read_of_a_set_at_a_lone_owner_is_sloppy_as_that_of_a_value(split, level):
    owner, [key, plain] = split.owners[0], split.keys(2)
    carts, bucket = owner.sets("b", consistency=level), owner.bucket("b", consistency=level)
    split.cut(owners_left=1)
    assert carts.read(key).receipt.sloppy == bucket.read(plain).receipt.sloppy == (level != "ANY")


def change_of(split, key, level, added=(), removed=()):
    return SetChange(scope_of(split.kv.sets("b")), key, added, removed, None, level, None)


def test_an_add_does_not_share_its_write_with_a_refused_discard(apart, level):
    [key], session = apart.keys(1), session_of(apart.kv)
    add, later = (change_of(apart, key, level, [item]) for item in ("tea", "milk"))
    discard = change_of(apart, key, level, removed=["bread"])
    drivers.run(session, add.run(lambda: [discard]))
    with pytest.raises(dynamokv.Unavailable), discard:
        drivers.run(session, discard.run(lambda: [later]))
    drivers.run(session, later.run())
    assert apart.kv.sets("b").get(key, consistency=level) == {"tea", "milk"}


@pytest.mark.parametrize("replies", [[LOST] * RETRIES_MAX, [NO_COPY]])
def test_an_add_is_repeated_with_its_id_and_stays_in_doubt(apart, level, replies):
    change = change_of(apart, "key", level, ["tea"])
    call = change.run()
    next(call)
    first = call.send(NO_COPY)
    for reply in [LOST, *replies[:-1]]:
        assert type(call.send(reply)) is m.GetRequest
        assert call.send(NO_COPY) == first
    with pytest.raises(dynamokv.Indeterminate), change:
        call.send(replies[-1])


@pytest.mark.slow
def test_an_add_outlasts_a_split_between_its_read_and_its_write(split, level):
    [key] = split.keys(1)

    def cut_before_the_write():
        call, reply = change_of(split, key, level, ["tea"]).run(), None
        while type(reply) is not m.PutDone:
            if type(request := call.send(reply)) is m.PutRequest:
                split.ring.partition(split.others, split.owners)
            reply = yield request

    drivers.run(session_of(split.kv), cut_before_the_write())
    assert split.kv.sets("b").get(key, consistency=level) == {"tea"}


@pytest.mark.slow
def test_a_delete_is_refused_if_a_missed_sibling_would_show(split):
    plain, [key] = split.kv.bucket("b", consistency="SLOPPY_QUORUM"), split.keys(1)
    merging = split.kv.bucket("b", consistency="SLOPPY_QUORUM", resolver="union")
    split.cut(owners_left=1)
    split.owners[1].bucket("b").put(key, ["bread"])
    merging.put(key, ["tea"])
    for delete in (merging.delete, merging.__delitem__):
        with pytest.raises(dynamokv.Unavailable):
            delete(key)
    assert type(merging.batch_delete([key], partial=True).errors[key]) is dynamokv.Unavailable
    assert plain.delete(key).sloppy
    split.heal()
    assert plain.get(key, consistency="ALL") is None


def test_a_sloppy_answer_is_no_local_copy(apart, level):
    bucket, [key] = apart.kv.bucket("b", consistency=level, max_stale=60), apart.keys(1)
    for value in (1, 2):
        apart.others[1].bucket("b").put(key, value, consistency=level)
        assert bucket.get(key) == value
        assert apart.kv.metrics()["watched_keys"] == 0


def test_healthy_owners_confirm_a_local_copy(apart, level):
    kv, [key] = apart.owners[0], apart.keys(1)
    bucket, hits = kv.bucket("b", consistency=level, max_stale=5), kv.metrics()["local_copy_hits"]
    assert not bucket.put(key, 1).sloppy
    assert not bucket.read(key).receipt.sloppy
    bucket.get(key)
    apart.ring.advance(0.5)
    assert (bucket.get(key), kv.metrics()["local_copy_hits"]) == (1, hits + 1)


def test_metrics_count_siblings_and_sloppy_calls(apart, level):
    def counts():
        found = [it.metrics() for it in apart.others]
        sloppy = [sum(it["counters"][f"sloppy_{x}"] for it in found) for x in ("reads", "writes")]
        return [found[0]["sibling_reads"], *sloppy]

    bucket, [key], before = apart.kv.bucket("b", consistency=level), apart.keys(1), counts()
    bucket.put(key, 0, ttl=60)
    context = bucket.read(key).context
    for value in (1, 2):
        bucket.put(key, value, context=context)
    assert bucket.get(key) == bucket.read(key).value == bucket.batch_get([key])[key] == 2
    assert [now - then for now, then in zip(counts(), before, strict=True)] == [3, 4, 3]


@pytest.mark.slow
def test_a_member_that_restarts_on_the_small_side_is_ready_and_serves(level):
    with Ring(7, partitions=8, consistency=level, durability="interval") as ring:
        kv, client = ring[0], ring.client(consistency=level)
        ring.partition([*ring.nodes[:3], client], ring.nodes[3:])
        ring.crash(kv)
        ring.restart(kv)
        ring.advance(35)
        for store in (kv, client):
            assert store.status()["ready"]
            for key in map(str, range(20)):
                store.sets("b").add(key, "tea")
                ring.advance(0.01)  # at ANY, the read may ask another owner than the write
                assert store.sets("b").get(key) == {"tea"}


@pytest.mark.slow
def test_any_reads_as_locally_as_one_in_a_ring_of_regions():
    with Ring(6, partitions=8, regions=["eu"] * 3 + ["us"] * 3) as ring:
        client = ring.client()
        one, any_ = (client.bucket("b", consistency=it).explain("k") for it in ("ONE", "ANY"))
        assert one["read"] == any_["read"]


def test_the_environment_can_name_the_level(level, monkeypatch):
    monkeypatch.setenv("DYNAMOKV_CONSISTENCY", level.lower())
    assert dynamokv.NodeConfig.load().consistency == dynamokv.Consistency[level]
