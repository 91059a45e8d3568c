"""What the cache takes over from django-redis: ignored errors, ``ttl``, patterns and locks. The
expected results are those of django-redis with a Redis server."""

import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv.api.locks.releases import Releases
from dynamokv.contrib.django import DynamoCache, LockError, LockNotOwnedError
from dynamokv.contrib.django import cache as backend
from dynamokv.contrib.django.patterns import Pattern, escaped
from tests import waiting

IGNORE = {"IGNORE_EXCEPTIONS": True}


@pytest.fixture
def cache(node, request):
    return DynamoCache([node.address], {"KEY_PREFIX": request.node.name})


# --- ignored errors -------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def closed():
    """A cache that ignores errors, and whose every call fails."""
    with dynamokv.join(partitions=8) as node:
        pass
    return DynamoCache("", {"OPTIONS": {"store": node, **IGNORE}})


def test_a_cache_that_ignores_errors_acts_as_if_empty(closed, caplog, monkeypatch):
    monkeypatch.setattr(backend, "_next_warning", {})
    assert (closed.get("a", 7), closed.get_many("ab"), closed.get_or_set("a", 8)) == (7, {}, 8)
    assert closed.set_many({"a": 1, "b": 2}) == ["a", "b"]
    assert closed.keys("*") == []
    of_a_key = [closed.delete, closed.touch, closed.has_key, closed.incr, closed.decr, closed.ttl]
    for call in (*of_a_key, closed.delete_pattern, closed.delete_many):
        assert call("a") is None
    assert (closed.add("a", 1), closed.set("a", 1), closed.clear()) == (None, None, None)
    assert caplog.text.count("the cache ignores ClosedError") == 1


def test_a_lock_raises_although_errors_are_ignored(closed):
    with pytest.raises(dynamokv.ClosedError):
        closed.lock("a").acquire(blocking=False)


def test_wrong_calls_raise_although_errors_are_ignored(node):
    cache = DynamoCache([node.address], {"OPTIONS": IGNORE})
    with pytest.raises(ValueError, match="not found"):
        cache.incr("missing")
    with pytest.raises(dynamokv.UsageError, match="ttl"):
        cache.set("a", 1, True)


# --- ttl and patterns -----------------------------------------------------------------------------


def test_ttl_is_whole_seconds_none_or_zero(cache):
    cache.set("brief", 1, 600)
    cache.set("lasting", 1, None)
    assert cache.ttl("brief") in range(500, 601)
    assert (cache.ttl("lasting"), cache.ttl("missing"), cache.ttl("brief", 2)) == (None, 0, 0)


def test_keys_lists_the_matches_of_its_version_as_they_were_written(node):
    cache = DynamoCache([node.address], {"KEY_PREFIX": "keys:[1]"})
    cache.set_many(dict.fromkeys(["user:1", "user:2", "user:3", "users"], 0))
    cache.set("user:4", 0, version=2)
    cache.delete("user:3")
    assert sorted(cache.keys("user:*")) == ["user:1", "user:2"]
    assert list(cache.iter_keys("*", version=2)) == ["user:4"]


def test_delete_pattern_keeps_to_its_version_and_prefix(node):
    ours, other = (DynamoCache([node.address], {"KEY_PREFIX": it}) for it in ("p[1]*", "p1"))
    for cache in (ours, other):
        cache.set_many(dict.fromkeys(["user:1", "user:2", "user:10", "users"], 0))
        cache.set("user:1", 0, version=2)
    assert ours.delete_pattern("user:?", itersize=1) == 2
    assert (ours.delete_pattern("*:*"), ours.delete_pattern("*:*")) == (1, 0)
    assert (ours.get("users"), ours.get("user:1", version=2)) == (0, 0)
    assert ours.delete_pattern("*", version=2) == 1
    assert ours.delete_pattern("user*", prefix="p1") == 4


@pytest.mark.parametrize(
    ("pattern", "matching"),
    [
        ("h?llo", "hallo hello h*llo h!llo"),
        ("h[ae]llo", "hallo hello"),
        ("h[^e]llo", "hallo h*llo h!llo"),
        ("h[!e]llo", "hello h!llo"),
        ("h[b-a]llo", "hallo"),
        ("h\\*llo", "h*llo"),
        ("h*e*o", "hello heeello"),
        ("h[]llo", ""),
        ("hllo", "hllo"),
    ],
)
def test_patterns_match_as_in_redis(pattern, matching):
    keys = ["hallo", "hello", "hllo", "heeello", "h*llo", "h!llo"]
    assert list(filter(Pattern(pattern).matches, keys)) == matching.split()


@pytest.mark.slow
def test_any_text_is_a_pattern_and_matches_itself_when_escaped():
    chance, matched = random.Random(1), 0
    for _ in range(2000):
        text, key = ("".join(chance.choices("ab*?[]^-\\é\n", k=chance.randrange(6))) for _ in "12")
        assert not Pattern(text).matches(key) or key.startswith(Pattern(text).prefix)
        assert Pattern(escaped(text)).matches(text)
        assert Pattern(escaped(text)).matches(key) == (key == text)
        stars, word = re.sub("[^ab]", "*", text), re.sub("[^a]", "b", key)
        matched += (expected := bool(re.fullmatch(stars.replace("*", ".*"), word)))
        assert Pattern(stars).matches(word) == expected
    assert matched > 100


def test_a_pattern_with_many_stars_does_not_backtrack():
    assert not Pattern("*a" * 50 + "b").matches("a" * 1000)


# --- locks ----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_lock_has_one_holder(cache):
    cache.set("count", 0)

    def count(_):
        with cache.lock("lock", sleep=0.001):
            cache.set("count", cache.get("count") + 1)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, range(20)))
    assert cache.get("count") == 20


def test_a_held_lock_refuses_others_until_its_key_is_deleted(cache):
    with cache.lock("lock", timeout=0) as first:  # as None: it does not expire
        second = cache.lock("lock", blocking_timeout=0.01)
        assert (first.owned(), second.owned(), second.locked()) == (True, False, True)
        assert not second.acquire(blocking=False)
        with pytest.raises(LockError, match="timed out waiting for the lock"), second:
            pass
        with pytest.raises(LockError, match="it was not acquired"):
            second.release()
        with pytest.raises(LockError, match="no timeout"):
            first.extend(1)
    assert second.acquire()
    assert cache.delete("lock")
    assert not second.locked()


def test_a_release_wakes_a_waiter_before_its_sleep_is_over(cache, monkeypatch):
    asleep, sleep = threading.Semaphore(0), Releases.sleep
    monkeypatch.setattr(Releases, "sleep", lambda *it: (asleep.release(), sleep(*it)))
    waiter = cache.lock("lock", sleep=2 * waiting.SECONDS)
    with ThreadPoolExecutor(1) as pool:
        with cache.lock("lock"):
            acquired = pool.submit(waiter.acquire)
            assert asleep.acquire(timeout=waiting.SECONDS)
        assert acquired.result(waiting.SECONDS)


def test_an_expired_holder_cannot_change_the_lock_of_the_next(cache):
    first, second = cache.lock("lock", timeout=0.05), cache.lock("lock")
    assert first.acquire()
    assert second.acquire(blocking_timeout=waiting.SECONDS)
    for call in (first.reacquire, lambda: first.extend(1), first.release):
        with pytest.raises(LockNotOwnedError):
            call()
    assert second.owned()


def test_a_lock_can_be_extended(cache):
    with cache.lock("lock", timeout=100) as lock:
        assert lock.extend(100)
        assert 150 < cache.ttl("lock") <= 200
        assert lock.extend(1000, replace_ttl=True)
        assert 950 < cache.ttl("lock") <= 1000
        assert lock.reacquire()
        assert 50 < cache.ttl("lock") <= 100


@pytest.mark.parametrize("thread_local", [True, False])
def test_another_thread_owns_a_lock_only_if_it_is_not_thread_local(cache, thread_local):
    with cache.lock("lock", thread_local=thread_local) as lock, ThreadPoolExecutor() as pool:
        assert pool.submit(lock.owned).result() is not thread_local
