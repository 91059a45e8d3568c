"""Caches are cleared key by key while they are small, and by a mark beyond that."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.api.large import clearing
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.large.heads import PARTS_BUCKET
from dynamokv.api.plumbing.calls import Scope
from dynamokv.errors import Indeterminate
from dynamokv.records.registers import latest
from dynamokv.testing import Ring
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.schedule import SECOND, Schedule
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.clears import ClearReply
from tests.support.handles import runtime_of, scope_of


@pytest.fixture
def ring(monkeypatch):
    monkeypatch.setattr(clearing, "SMALL_KEYS", 3)
    with Ring(1, partitions=2) as made:
        yield made


def marks(ring):
    return len(runtime_of(ring[0]).state.ring.clears)


def filled(ring, count, name="cache"):
    bucket = LargeBucket(ring[0].atomic(name))
    bucket.batch_put({f"key {number}": number for number in range(count)}).raise_for_errors()
    return bucket


@pytest.mark.parametrize(("count", "room", "made"), [(3, 1, 0), (4, 1, 1), (4, 0, 0)])
def test_only_a_large_cache_gets_a_mark_if_it_can(ring, monkeypatch, count, room, made):
    monkeypatch.setattr(limits, "CLEAR_MARKS_MAX", room)
    cache, other = filled(ring, count), filled(ring, 5, "cache2")
    cache.clear_cache()
    assert (marks(ring), list(cache.keys()), cache.get("key 1")) == (made, [], None)
    assert (cache.clear(), other.clear()) == (0, 5)


def test_a_cache_of_many_deleted_keys_gets_a_mark_before_all_are_read(ring, monkeypatch):
    """The pages of a listing leave these keys out."""
    monkeypatch.setattr(clearing, "SMALL_ROWS", 100)
    monkeypatch.setattr(limits, "SCAN_PAGE_BYTES", 100)
    cache = filled(ring, 20)
    cache.clear()
    ring.advance(2)
    cache.clear_cache()
    assert marks(ring) == 1


def test_a_watcher_sees_its_key_go(ring):
    cache = filled(ring, 4)
    with cache.watch("key 1") as watch:
        assert next(watch).exists
        cache.clear_cache()
        assert not next(watch).exists


def test_a_function_spares_one_whose_name_begins_with_its_own(ring):
    computed = []
    short, longer = (
        ring[0].cached(ttl=60, name=name)(lambda number, name=name: computed.append(name))
        for name in ("price", "price:net")
    )
    for _ in range(2):
        for number in range(4):
            short(number), longer(number)
        short.invalidate_all()
    assert (computed.count("price"), computed.count("price:net"), marks(ring)) == (8, 4, 1)


@pytest.mark.parametrize("count", [1, 4])
def test_the_parts_of_large_entries_go_in_the_background(ring, monkeypatch, count):
    monkeypatch.setattr(clearing, "TIDYING_STEPS", 1)
    cache, parts = filled(ring, count), ring[0].atomic(PARTS_BUCKET)
    cache.put("large", bytes(2 * limits.VALUE_BYTES_MAX))
    assert list(parts.keys())
    cache.clear_cache()
    ring.advance(1)
    assert (list(parts.keys()), cache.get("large")) == ([], None)


def test_the_members_delete_the_parts_if_the_caller_has_exited(ring, monkeypatch):
    monkeypatch.setattr(clearing, "FEW_LARGE", 1)
    monkeypatch.setattr(clearing.Task, "start", bool)
    cache, value = filled(ring, 0), bytes(2 * limits.VALUE_BYTES_MAX)
    for key in ("gone", "written again"):
        cache.put(key, value)
    cache.clear_cache()
    assert marks(ring) == 1
    cache.put("written again", value)
    ring.advance(2)
    assert len(list(ring[0].atomic(PARTS_BUCKET).keys("part:"))) == 1
    assert cache.get("written again") == value


def test_a_call_does_not_rely_on_the_mark_of_another(ring):
    """That one may still wait for a coordinator, which would then increment the old value."""
    cache, state = filled(ring, 3), runtime_of(ring[0]).state
    cache._run(clearing.mark_cleared(scope_of(cache)))
    rows = [state.ring.locate(scope_of(cache).name(f"key {number}"))[0] for number in range(3)]
    assert all(latest(state.store.peek(row)).content for row in rows)
    cache.clear_cache()
    assert not any(latest(state.store.peek(row)).content for row in rows)


def test_a_call_that_has_asked_for_a_mark_does_not_fall_back():
    schedule = Schedule()
    call = clearing.mark_cleared(Scope(budget_ms=100, clock=NodeClock(schedule), copies={}))
    next(call)
    assert call.send(ClearReply(0, False, 7)).after == 7
    call.send(Failed.because(0, FailedCode.UNSUPPORTED, "no room for a mark"))
    schedule.run_until(SECOND)
    with pytest.raises(Indeterminate):
        next(call)


MINUTES_MS = 300_000

CLEARS = {
    "cache": (lambda kv: LargeBucket(kv.atomic("b")), "put", "clear_cache"),
    "atomic": (lambda kv: kv.atomic("b"), "put", "clear"),
    "ordinary": (lambda kv: kv.bucket("b"), "put", "clear"),
    "sets": (lambda kv: kv.sets("b"), "add", "clear"),
}


@pytest.mark.parametrize("kind", CLEARS)
@pytest.mark.parametrize("offset_ms", [MINUTES_MS, -MINUTES_MS])
def test_a_clear_spares_nothing_whatever_the_callers_clock_says(ring, kind, offset_ms):
    """It skipped the entries that had expired by its own clock, which the site still read."""
    bucket_of, write, clear = CLEARS[kind]
    job, site = ring.client(), bucket_of(ring[0])
    job._scope.clock.jump(offset_ms)
    getattr(site, write)("price", "old", ttl=120)
    assert site.get("price")
    getattr(bucket_of(job), clear)()
    assert not site.get("price")


def test_a_member_whose_clock_is_ahead_hides_no_key_from_a_clear():
    with Ring(3, partitions=2) as ring:
        site = ring[0].atomic("b")
        site.put("price", "old", ttl=4)
        ring.advance(0.5)
        ring[1]._scope.clock.jump(8000)
        ring[1].atomic("b").clear()
        assert site.get("price") is None


def test_a_clear_counts_no_expired_key_and_deletes_no_key_twice(ring):
    bucket, sets, cache = ring[0].bucket("b"), ring[0].sets("s"), filled(ring, 3)
    for key, ttl in (("expired", 1), ("live", 60)):
        bucket.put(key, 1, ttl=ttl), sets.add(key, 1, ttl=ttl), cache.put(key, 1, ttl=ttl)
    ring.advance(1.5)
    assert sorted(cache.keys_to_delete())[0] == "expired"
    assert (bucket.clear(), sets.clear(), cache.clear()) == (1, 1, 4)
    assert list(cache.keys_to_delete()) == []
    cache.clear_cache()
    assert marks(ring) == 0


def test_a_clock_that_is_behind_lists_no_deleted_key(ring):
    filled(ring, 2).delete("key 0")
    job = ring.client()
    job._scope.clock.jump(-MINUTES_MS)
    assert list(job.atomic("cache").keys()) == ["key 1"]
