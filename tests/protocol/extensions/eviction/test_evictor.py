"""A ring near its bound removes expired values, then the least useful of the marked ones."""

import pytest

from dynamokv.protocol.base.effects import Received
from dynamokv.protocol.extensions.eviction import dispatch, evictor
from dynamokv.wire.messages.uses import AskUses, Reads
from tests.protocol.extensions.eviction.caching import BYTES_MAX, FITTING, PAGE_BYTES, Cache
from tests.protocol.extensions.paxos.requests import commit, hold

both_kinds = pytest.mark.parametrize("is_atomic", [False, True])


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("is_one_down", [False, True])
def test_a_cache_takes_more_than_fits_and_keeps_the_newest_and_all_that_is_unmarked(
    is_atomic, is_one_down
):
    cache, keys, sessions = Cache(is_atomic=is_atomic), range(2 * FITTING), ["a", "b", "c"]
    cache.fill(sessions, evict=False, ttl_ms=1_000_000)
    if is_one_down:
        cache.cluster.kill(cache.members[2])
        cache.run(0.1)
    for key in keys:
        cache.put(key, via=cache.members[key % 2])
        assert cache.share() < 1
    cache.run(0.1)
    kept = cache.kept(keys)
    assert kept == list(keys[-len(kept) :]) == cache.kept(keys, cache.members[1])
    assert len(kept) >= FITTING // 2
    assert cache.kept(sessions) == sessions
    assert cache.get(0) is None
    assert cache.count("evicted") >= len(keys) - len(kept)
    assert not cache.count("overloaded")


@pytest.mark.slow
@pytest.mark.sampled
@both_kinds
@pytest.mark.parametrize("reader", ["the evictor", "another owner", "a client", "a table"])
def test_a_read_counts_as_use(is_atomic, reader):
    leases = {"read_lease": 1.0, "lease_reads_min": 1} if reader == "a table" else {}
    cache = Cache(is_atomic=is_atomic, bounds=(BYTES_MAX, None, None), **leases)
    via = cache.first if reader == "the evictor" else cache.members[1]
    if reader == "a client":
        via = cache.cluster.client("client", via.address)
    old = cache.fill_to_start()
    cache.run(2.5)
    if reader == "a table":
        while not all(via.table.get(cache.name(key)) for key in old[:2]):
            cache.get(old[0], via), cache.get(old[1], via), cache.run(0.01)
        # All others are used after the last read that any core has seen.
        for key in old[2:]:
            cache.get(key, via)
        for _ in range(3):
            cache.run(0.04)
            assert all(via.table.get(cache.name(key)) for key in old[:2])
    else:
        cache.get(old[0], via), cache.get(old[1], via)
    cache.push()
    assert cache.kept(old[:2]) == old[:2]
    assert cache.kept(old) != old


def test_a_read_of_the_own_replica_counts_as_use():
    cache = Cache(is_atomic=False, bounds=(BYTES_MAX,), n=1)
    old = cache.fill_to_start()
    assert cache.first.state.read_here(cache.name(old[0]))
    cache.push()
    assert cache.kept(old[:2]) == old[:1]


@pytest.mark.slow
def test_a_value_that_is_read_or_written_after_the_sample_is_spared():
    cache = Cache(bounds=(BYTES_MAX,), n=1)
    old = cache.fill_to_start()
    cache.push()
    read, written, next_one = cache.kept(old)[:3]
    cache.get(read), cache.put(written), cache.push("newer")
    assert cache.kept([read, written, next_one]) == [read, written]


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("evict", [False, True])
def test_expired_values_go_first(is_atomic, evict):
    cache = Cache(is_atomic=is_atomic)
    cache.fill(range(10))
    expiring = cache.fill_to_start(evict=evict, ttl_ms=1000)
    cache.run(3.0)
    cache.fill(range(10, 20))
    assert cache.kept(range(20)) == list(range(20))
    assert len(cache.kept(expiring)) <= len(expiring) - 8
    assert (cache.count("expired_freed") >= 8, cache.count("evicted")) == (True, 0)


@pytest.mark.slow
def test_reads_of_all_values_do_not_keep_a_store_full():
    cache = Cache(bounds=(BYTES_MAX, None, None))
    for member in cache.members[1:]:
        member.core.router.messages[AskUses] = _reading_all
    cache.run(2.0)
    old = cache.fill_to_start()
    cache.run(2.0)
    cache.push()
    assert len(cache.kept(old)) < len(old)
    assert cache.share() < evictor.START + evictor.JITTER


def _reading_all(peer, question):
    count = len(question.keys)
    return [dispatch.Send(peer, Reads(question.id, [0] * count, [1] * count, [0] * count))]


@pytest.mark.slow
def test_an_owner_that_does_not_answer_delays_no_write_for_long():
    cache = Cache(bounds=(BYTES_MAX, None, None))
    cache.fill_to_start()
    cache.run(2.0)
    cache.members[1].core.router.messages[AskUses] = lambda *_: []
    began = cache.cluster.now_ns
    cache.fill(range(10))
    assert cache.count("waited_for_room")
    assert cache.cluster.now_ns - began < evictor.ASK_SECONDS * 1e9


def test_an_answer_that_nobody_waits_for_is_ignored():
    cache = Cache(bounds=(BYTES_MAX, None, None))
    for member in cache.members[:2]:
        member.feed(Received(cache.members[2].state.node_id, Reads(1, [0], [1], [0])))
    assert not cache.count("unexpected_messages")


def test_a_member_far_from_its_bound_notes_nothing_until_it_is_half_full(monkeypatch):
    monkeypatch.setattr(dispatch, "NEAR_BYTES", PAGE_BYTES)
    cache = Cache(bounds=(BYTES_MAX,), n=1)
    cache.fill(range(FITTING // 3))
    cache.run(2.0)
    assert cache.first.state.store.note_reads is None
    cache.fill(range(FITTING * 2 // 3))
    cache.run(2.0)
    assert cache.first.state.store.note_reads is not None
    cache.fill(range(FITTING))
    cache.run(2.0)
    assert cache.share() < evictor.START


@pytest.mark.slow
def test_a_member_that_returns_is_brought_back_below_its_bound():
    cache = Cache()
    old = cache.fill_to_start()
    machine = cache.cluster.stop(cache.members[2])
    cache.fill(range(FITTING))
    returned = cache.cluster.start(machine)
    cache.run(20.0)
    assert not cache.kept(old, returned)
    assert cache.kept(range(FITTING), returned) == cache.kept(range(FITTING))
    assert len(cache.kept(range(FITTING))) > FITTING / 2
    assert cache.share(returned) < 1


@pytest.mark.slow
@both_kinds
def test_a_larger_ring_keeps_every_bound(is_atomic):
    cache = Cache(is_atomic=is_atomic, bounds=(BYTES_MAX // 2,) * 4)
    for key in range(2 * FITTING):
        cache.put(key, via=cache.members[key % 4])
        assert max(map(cache.share, cache.members)) < 1.05
    assert cache.get(key) == cache.value(key)


def test_sampling_goes_on_after_its_rest(monkeypatch):
    monkeypatch.setattr(evictor, "JITTER", 0)
    cache = Cache(bounds=(BYTES_MAX,))
    cache.fill_to_start()
    now = cache.first.state.clock.monotonic()
    cache.first.state.load.background_rate.rest(now, "sampling", now + 0.5)
    cache.fill("ab")
    cache.run(0.1)
    assert not cache.count("evicted")
    cache.run(0.6)
    assert cache.count("evicted")


@pytest.mark.slow
def test_an_intent_is_neither_evicted_nor_expired_nor_collected():
    cache = Cache()
    names, new = [cache.name("held")], cache.value("new")
    cache.put("held", ttl_ms=500)
    assert cache.ask(hold(new)._replace(names=names)).applied
    cache.fill(range(2 * FITTING))
    assert cache.count("evicted") > FITTING
    while any(map(cache.record, set(range(FITTING)) - {*cache.kept(range(FITTING))})):
        cache.run(5.0)
    assert cache.ask(commit(names=names)).applied
    assert cache.get("held") == new
