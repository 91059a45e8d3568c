"""Keys can be secrets, as session ids are: nothing that monitors a ring may show one."""

import os
from contextlib import ExitStack, suppress

import httpx2
import limits
import pytest
from prometheus_client import CollectorRegistry, generate_latest

import dynamokv
from dynamokv.contrib import web, wsgi
from dynamokv.contrib.limits import DynamoKVStorage
from dynamokv.contrib.prometheus import Collector
from tests.waiting import until

MARK = "s3cret"
SETTINGS = {"partitions": 8, "memory_bytes_max": "2MiB"}

pytestmark = pytest.mark.slow


def assert_unmarked(*handles):
    for kv in handles:
        registry = CollectorRegistry()
        registry.register(Collector(kv))
        shown = {name: repr(getattr(kv, name)()) for name in ("status", "metrics", "ring")}
        shown["collector"] = generate_latest(registry).decode()
        transport = httpx2.WSGITransport(app=wsgi.Monitor(kv, details=True))
        with httpx2.Client(transport=transport, base_url="http://ring") as browser:
            shown |= {path: browser.get(path).text for path in web.SHOWN}
        assert "dynamokv_requests_total" in shown["/metrics"]
        assert "counters" in shown["/status.json"]
        for form in (MARK, MARK.encode().hex()):
            assert not [name for name, text in shown.items() if form in text]


def use(kv, key, held):
    """Locks, watches and subscriptions stay open until ``held`` is closed."""
    seen = kv.put(key, MARK).context
    for value in ("a", "b"):
        kv.put(key, MARK + value, context=seen)
    assert len(kv.read(key).values) == 2
    kv.atomic().put(key, MARK)
    kv.sets("sets").add(key, MARK)
    cached = kv.cached(60, name=key)(lambda text: text)
    for _ in range(200):
        kv.get(key), kv.atomic().get(key), kv.bucket("copied", max_stale=5).get(key), cached(key)
    assert list(kv.keys(key)) == [key]

    held.enter_context(kv.lock(key))
    assert not kv.lock(key).acquire(blocking=False)
    held.enter_context(kv.elect(f"{key}-leader"))
    assert held.enter_context(kv.watch(key)).get().exists
    messages = held.enter_context(kv.subscribe(key))
    kv.publish(key, MARK)
    assert messages.get().value == MARK

    for mistake in (
        lambda: kv.put(key * 200, MARK),
        lambda: kv.put(f"{key}-other", MARK, context=seen),
        lambda: kv.atomic().incr(key),
    ):
        with pytest.raises(dynamokv.UsageError):
            mistake()


def exceed_rate_limits(member):
    storage = DynamoKVStorage(f"dynamokv://{member.address}")
    limiter, limit = limits.strategies.MovingWindowRateLimiter(storage), limits.parse("1/hour")
    assert [limiter.hit(limit, MARK) for _ in range(2)] == [True, False]
    storage.close()
    member.limit_rate(1, bucket="limited")
    with pytest.raises(dynamokv.RateLimited):
        until(lambda: member.bucket("limited").put(MARK, MARK) is None, "a refusal")


def is_complete(status):
    return status["write_copies"] == 3 and not status["changes"]


def evicts(member):
    with suppress(dynamokv.Overloaded, dynamokv.QuorumError):
        member.atomic("cache", evict=True).put(MARK + os.urandom(8).hex(), os.urandom(50_000))
    return member.metrics()["counters"].get("evicted")


def test_no_use_of_a_key_shows_it_to_monitoring(tmp_path):
    with ExitStack() as ring:
        first = ring.enter_context(dynamokv.join(**SETTINGS))
        second = ring.enter_context(dynamokv.join(seeds=[first.address], **SETTINGS))
        on_disk = {"partitions": 8, "data_dir": tmp_path, "durability": "os"}  # it stays an owner
        third = ring.enter_context(dynamokv.join(seeds=[first.address], **on_disk))
        client = ring.enter_context(dynamokv.connect([first.address]))
        until(lambda: is_complete(first.status()), "three owners")
        with ExitStack() as held:
            use(first, f"{MARK}-of-member", held)
            use(client, f"{MARK}-of-client", held)
            exceed_rate_limits(first)
            until(lambda: evicts(first), "an eviction")
            assert_unmarked(first, second, third, client)

        third.close()
        with pytest.raises(dynamokv.QuorumError):
            first.put(MARK, MARK, consistency="all", timeout=0.5)
        until(lambda: first.put(MARK, MARK) and first.metrics()["hinted_keys"], "a hint")
        assert_unmarked(first, second)


def test_nor_does_a_worker_of_a_shared_member(tmp_path):
    with (
        dynamokv.join(shared=True, data_dir=tmp_path, durability="os") as host,
        dynamokv.join(shared="attach", data_dir=tmp_path) as worker,
        ExitStack() as held,
    ):
        use(worker, MARK, held)
        assert_unmarked(host, worker)
