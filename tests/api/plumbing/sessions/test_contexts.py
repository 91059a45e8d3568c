"""The ring's work belongs to no request, and a callback to the call that gave it."""

import asyncio
import gc
import logging
import queue
import threading
import weakref
from contextlib import AsyncExitStack, contextmanager
from contextvars import ContextVar, copy_context

import pytest

import dynamokv
from dynamokv.util.threads import OwnThread
from tests.support.handles import runtime_of
from tests.waiting import SECONDS, until, until_async

RING = (
    "runtime",
    "transport",
    "protocol",
    "api/plumbing/polls",
    "api/watches",
    "api/channels",
    "api/max_stale",
    "api/locks",
)
"""The folders whose callbacks are the ring's work."""

current = ContextVar("current", default=None)


class Request:
    """What a web framework keeps in a context variable."""


@contextmanager
def callbacks_of_a_request(monkeypatch):
    """Yields the names of dynamokv's callbacks that any loop has scheduled within a request."""
    names, init = set(), asyncio.Handle.__init__

    def note(handle, callback, arguments, loop, context=None):
        init(handle, callback, arguments, loop, context)
        owner = getattr(callback, "__self__", None)
        inner = owner.get_coro() if isinstance(owner, asyncio.Task) else callback
        inner = getattr(inner, "func", inner)
        code = getattr(inner, "cr_code", None) or getattr(inner, "__code__", None)
        is_rings = code and any(f"dynamokv/{it}/" in code.co_filename for it in RING)
        if is_rings and handle._context.get(current) and code.co_name != "_on_next_round":
            names.add(code.co_qualname)

    monkeypatch.setattr(asyncio.Handle, "__init__", note)
    yield names


async def use(kv):
    """A call of each kind that starts work in the background."""
    await asyncio.gather(*[kv.put(f"{number}", number) for number in range(50)])
    for _ in range(40):
        await kv.get("1")
    await kv.bucket("pages", max_stale=5).get("2")
    await kv.atomic("sums").incr("a")
    async with kv.lock("job"), kv.watch("1") as watch:
        await kv.put("1", 2)
        await anext(watch)
    cancelled = asyncio.ensure_future(kv.put("3", 1))
    await asyncio.sleep(0)
    cancelled.cancel()
    for report in (kv.status(), kv.metrics(), kv.ring()):
        if asyncio.iscoroutine(report):
            await report


async def open_handle(kind, seed, folder, stack):
    member = {"address": "127.0.0.1:0", "seeds": [seed], "durability": "os", "data_dir": folder}
    match kind:
        case "lazy client":
            kv = dynamokv.DistributedKVStore([seed])
        case "member" | "worker":
            kv = await dynamokv.join_async(**member, shared=kind == "worker")
        case "blocking client":
            return stack.enter_context(dynamokv.connect([seed])).asyncio
        case "blocking member":
            return stack.enter_context(dynamokv.join(**member)).asyncio
    stack.push_async_callback(kv.aclose)
    return kv


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", ["lazy client", "member", "worker", "blocking client", "blocking member"]
)
@pytest.mark.asyncio
async def test_a_handle_keeps_nothing_of_the_request_that_opened_it(kind, tmp_path, monkeypatch):
    """Its sockets and timers had the first request's context variables for as long as it ran."""

    async def handle_request():
        current.set(request := Request())
        kv = await open_handle(kind, seed.address, tmp_path / "own", stack)
        await use(kv)
        return kv, weakref.ref(request)

    with (
        dynamokv.join("127.0.0.1:0", durability="os", data_dir=tmp_path / "seed") as seed,
        callbacks_of_a_request(monkeypatch) as inherited,
    ):
        async with AsyncExitStack() as stack:
            kv, request = await asyncio.create_task(handle_request())
            await until_async(lambda: gc.collect() < 0 or request() is None, "the request's end")
            assert await kv.get("1") == 2
    assert not inherited


def test_records_of_the_ring_have_no_request(caplog, monkeypatch):
    seen = queue.SimpleQueue()

    def handle_request():
        current.set(Request())
        return dynamokv.join(partitions=8)

    monkeypatch.setattr(caplog.handler, "emit", lambda _: seen.put(current.get()))
    with caplog.at_level(logging.INFO, "dynamokv"), copy_context().run(handle_request):
        assert not seen.empty()
    assert {seen.get() for _ in range(seen.qsize())} == {None}


def test_a_thread_of_the_library_inherits_no_context(monkeypatch):
    """``Thread.start`` may copy the context in which it is called."""

    def start_as_with_inheritance(thread):
        seen.append(current.get())

    def handle_request():
        current.set(Request())
        OwnThread("test", bool).start()

    seen = []
    monkeypatch.setattr(threading.Thread, "start", start_as_with_inheritance)
    copy_context().run(handle_request)
    assert seen == [None]


@pytest.mark.asyncio
async def test_on_lost_of_a_task_has_the_context_of_acquire():
    """It ran as the request that had connected the client, which was another tenant's."""
    seen = asyncio.Queue()

    async def visit():
        current.set("acme")
        await kv.put("visits", 1)

    async def export():
        current.set("globex")
        await kv.lock("export", on_lost=lambda: seen.put_nowait(current.get())).acquire()
        runtime_of(kv).hooks.on_ring_lost()
        return await asyncio.wait_for(seen.get(), SECONDS)

    with dynamokv.join("127.0.0.1:0", partitions=8) as member:
        kv = dynamokv.DistributedKVStore([member.address])
        try:
            await asyncio.create_task(visit())
            assert await asyncio.create_task(export()) == "globex"
        finally:
            await kv.aclose()


def test_on_lost_of_a_thread_has_the_context_of_acquire():
    seen = []

    def export():
        current.set("globex")
        assert lock.acquire()

    with dynamokv.join(partitions=8) as kv:
        lock = kv.lock("export", on_lost=lambda: seen.append(current.get()))
        copy_context().run(export)
        runtime = runtime_of(kv)
        runtime.loop.call_soon_threadsafe(runtime.hooks.on_ring_lost)
        assert until(lambda: seen, "on_lost") == ["globex"]
