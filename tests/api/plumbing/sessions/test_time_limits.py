"""What a signal handler raises arrives as itself at any moment, and the handle goes on."""

import asyncio
import itertools
import logging
import threading
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from json import dumps, loads
from types import SimpleNamespace
from uuid import UUID

import pytest

import dynamokv
from dynamokv.api.plumbing import calls, turns
from dynamokv.util.logs import get_logger
from dynamokv.wire import messages as m
from tests.api.conftest import siblings
from tests.api.shared_workers import sharing
from tests.support.handles import runtime_of, scope_of, session_of
from tests.support.signals import lost_interrupts
from tests.waiting import until

VALUE = [{1}, (2,), UUID(int=3), Decimal(4), datetime.now(UTC)]
JSON = SimpleNamespace(dumps=lambda value: dumps(value).encode(), loads=loads)

_numbers = itertools.count()


def lock_and_release(kv, key):
    lock = kv.lock(f"{key}-{next(_numbers)}")
    assert lock.acquire(timeout=20)
    lock.release()


CALLS = {
    "put": lambda kv, key: kv.put(key, VALUE),
    "get": lambda kv, key: kv.get(key),
    "update": lambda kv, key: kv.update(key, list, resolver="latest"),
    "batch_put": lambda kv, key: kv.batch_put((it, VALUE) for it in [key]),
    "batch_get": lambda kv, key: kv.batch_get([key]),
    "items": lambda kv, key: list(kv.items(prefix=key)),
    "atomic update": lambda kv, key: kv.atomic("a").update(str(next(_numbers)), list, default=[1]),
    "lock": lock_and_release,
    "status": lambda kv, _: kv.status(),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CALLS)
def test_every_moment_of_a_call(kv, key, name, monkeypatch):
    monkeypatch.setattr(turns, "_queues", {})  # an interrupted clean-up leaves its place behind
    kv.put(key, VALUE)
    assert lost_interrupts(lambda: CALLS[name](kv, key)) == {}
    assert kv.get(key) == VALUE
    until(lambda: kv.metrics()["in_flight"] == 0, "nothing is left over")


def test_the_class_that_a_wait_raises_itself(node, key):
    assert lost_interrupts(lambda: node.put(key, 1), TimeoutError) == {}


def test_a_read_of_the_own_disk(tmp_path):
    with dynamokv.join(data_dir=tmp_path, durability="os") as kv:
        kv.put("k", 1)
        kv.sets("s").add("k", 1)
        assert lost_interrupts(lambda: kv.get("k", consistency="ONE")) == {}
        assert lost_interrupts(lambda: kv.sets("s").get("k")) == {}


def test_a_resolver_and_a_serializer_of_the_application(node, key):
    with dynamokv.connect([node.address], serializer=JSON) as kv:
        bucket = kv.bucket("b", resolver=lambda values: max(values))
        siblings(bucket, key, [2], [1])
        assert lost_interrupts(lambda: bucket.batch_get([key]), step=3) == {}
        assert lost_interrupts(lambda: bucket.put(key, [3]), step=3) == {}
        assert bucket.get(key) == [3]


@pytest.mark.slow
def test_the_direct_calls_of_a_worker(tmp_path):
    with (
        sharing(1, data_dir=str(tmp_path)),
        dynamokv.join(data_dir=tmp_path, shared="attach") as kv,
    ):

        def has_direct_connection():
            kv.get("other", consistency="ALL")  # not from the table
            return runtime_of(kv)._pool._idle

        reconnect = partial(until, has_direct_connection, "a direct connection")
        assert lost_interrupts(partial(kv.put, "k", VALUE), after=reconnect) == {}
        assert kv.get("k") == VALUE


@pytest.mark.slow
def test_the_direct_calls_of_a_client(node, key):
    def open_line(runtime):
        peer = bytes.fromhex(node.node_id)
        pool = runtime.transport.pools[peer]
        if not pool.idle:
            runtime.transport._open_line(peer, pool, runtime.loop.time())

    with dynamokv.connect([node.address]) as kv:
        runtime = runtime_of(kv)

        def is_direct():
            session_of(kv).view(open_line)
            return type(runtime.call_directly(request)) is m.GetDone

        request = next(calls.get(scope_of(kv), key, None, None, None))
        kv.put(key, VALUE)
        reconnect = partial(until, is_direct, "a line")
        assert lost_interrupts(partial(kv.get, key), after=reconnect) == {}
        assert kv.get(key) == VALUE


def test_a_log_handler_of_the_application(monkeypatch):
    class Handler(logging.Handler):
        def handle(self, record):  # without the lock, which an interrupt could leave taken
            record.getMessage()

    log = get_logger("dynamokv.test_time_limits")
    monkeypatch.setattr(log, "handlers", [Handler()])
    monkeypatch.setattr(log, "propagate", False)
    assert lost_interrupts(lambda: log.handle(RECORD)) == {}


RECORD = logging.makeLogRecord({"msg": "a warning", "levelno": logging.WARNING})


@pytest.mark.slow
def test_the_wait_for_a_loop_of_the_application(node, key):
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    kv = dynamokv.DistributedKVStore([node.address])
    try:
        asyncio.run_coroutine_threadsafe(kv.start(), loop).result(20)
        lost = lost_interrupts(lambda: kv.blocking.batch_get([key]), TimeoutError)
        # asyncio ignores any OSError while it wakes its loop.
        assert [place for place in lost if not place.startswith("_write_to_self")] == []
    finally:
        asyncio.run_coroutine_threadsafe(kv.aclose(), loop).result(20)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
