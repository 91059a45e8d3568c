"""An application answers its probes while its member joins, and says truthfully how far it is."""

from __future__ import annotations

import asyncio
import contextvars
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx2
import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

import dynamokv
from dynamokv.contrib import asgi, wsgi
from dynamokv.runtime.shared.worker import WorkerRuntime
from tests.support.handles import session_of
from tests.support.ports import free_addresses
from tests.waiting import POLL_SECONDS, SECONDS, pass_time, until, until_async

QUICK = {"startup_wait": 0.01, "durability": "os"}


@pytest.fixture
def seed() -> str:
    """An address at which no member runs yet."""
    return free_addresses(1)[0]


@asynccontextmanager
async def served(
    *address, **settings
) -> AsyncIterator[tuple[dynamokv.AsyncNode, httpx2.AsyncClient]]:
    app = FastAPI(lifespan=asgi.lifespan(*address, **settings))
    app.mount("/ring", asgi.Monitor(details=True))
    transport = httpx2.ASGITransport(app=app)
    async with (
        app.router.lifespan_context(app),
        httpx2.AsyncClient(transport=transport, base_url="http://app/ring") as http,
    ):
        yield app.state.kv, http


def as_handler(call):
    """Run a call as a server runs a request handler: outside the context of the lifespan."""
    return asyncio.create_task(call, context=contextvars.Context())


async def answer(http: httpx2.AsyncClient, path: str, text: str) -> httpx2.Response:
    """The first answer that contains the text."""
    async with asyncio.timeout(SECONDS):
        while True:
            found = await http.get(path)
            if text in found.text:
                return found
            await asyncio.to_thread(pass_time, POLL_SECONDS)


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.asyncio
async def test_probes_answer_until_the_ring_comes(seed: str, shared: bool, tmp_path: Path) -> None:
    settings = {"seeds": [seed], "shared": shared, "data_dir": tmp_path, **QUICK}
    async with served(**settings) as (kv, http):
        assert (await http.get("/livez")).status_code == 200
        ready = await answer(http, "/readyz", seed)
        assert ready.status_code == 503
        assert ready.json()["reason"].startswith("joining: this process has not joined a ring")
        assert "dynamokv_ready 0.0" in (await http.get("/metrics")).text
        assert (await http.get("/status.json")).json()["status"]["state"] == "joining"
        for call in (kv.put("k", 1), kv.atomic("a").incr("n"), kv.lock("l").acquire()):
            with pytest.raises(dynamokv.Unavailable, match="still joining"):
                await as_handler(call)
        async with dynamokv.AsyncNode(seed, durability="os"):
            await kv.start()
            await kv.put("k", 1)
            await answer(http, "/readyz", '"ready": true')


@pytest.mark.asyncio
async def test_start_up_code_waits_for_the_join(seed: str) -> None:
    async def found_ring_later(http):
        await answer(http, "/readyz", seed)
        return await dynamokv.join_async(seed, durability="os")

    async with served(seeds=[seed], **QUICK) as (kv, http):
        founder = asyncio.create_task(found_ring_later(http))
        await kv.put("k", 1)
        async with await founder as other:
            assert await other.get("k") == 1


def test_tasks_of_the_lifespan_wait_for_the_join_and_request_handlers_do_not(seed: str) -> None:
    @asynccontextmanager
    async def lifespan(app):
        async with asgi.lifespan(seeds=[seed], **QUICK)(app):
            kv = app.state.kv
            app.state.work = asyncio.gather(kv.atomic().incr("n"), kv.lock("l").acquire())
            yield

    app = FastAPI(lifespan=lifespan)

    @app.get("/")
    async def handler():
        return await app.state.kv.get("k")

    with TestClient(app) as http:
        with pytest.raises(dynamokv.Unavailable, match="still joining"):
            http.get("/")
        with dynamokv.join(seed, durability="os"):
            until(app.state.work.done, "the tasks have their results")
            assert app.state.work.result() == [1, True]


@pytest.mark.asyncio
async def test_a_wrong_setting_fails_the_start() -> None:
    async with dynamokv.AsyncNode(durability="os") as ring:
        with pytest.raises(dynamokv.ClusterMismatch):
            async with served(seeds=[ring.address], partitions=64, startup_wait=20):
                pytest.fail("it has started")
    with pytest.raises(dynamokv.UsageError, match="startup_wait"):
        async with served(startup_wait="long"):
            pytest.fail("it has started")


@pytest.mark.asyncio
@pytest.mark.slow
async def test_a_late_timeout_is_tried_again_and_a_late_refusal_fails_liveness(
    seed: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with served(seeds=[seed], partitions=64, timeout=0.5, **QUICK) as (kv, http):
        await until_async(lambda: "and retries" in caplog.text, "a second attempt")
        assert (await http.get("/livez")).status_code == 200
        async with dynamokv.AsyncNode(seed, durability="os"):
            live = await answer(http, "/livez", "partitions")
        assert live.status_code == (await http.get("/readyz")).status_code == 503
        with pytest.raises(dynamokv.Unavailable, match=r"could not join.*partitions"):
            await as_handler(kv.get("k"))


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_shutdown_ends_the_join_and_frees_the_directory(seed: str, tmp_path: Path) -> None:
    async with served(seeds=[seed], data_dir=tmp_path, timeout=3600, **QUICK) as (kv, http):
        await answer(http, "/readyz", seed)
    with pytest.raises(dynamokv.ClosedError):
        await kv.get("k")
    async with dynamokv.AsyncNode(data_dir=tmp_path, durability="os"):
        pass


def reason(kv: dynamokv.Node) -> str:
    """What ``/readyz`` says over WSGI."""
    with httpx2.Client(transport=httpx2.WSGITransport(app=wsgi.Monitor(kv, details=True))) as http:
        assert http.get("http://app/livez").status_code == 200
        return http.get("http://app/readyz").json()["reason"]


@pytest.mark.slow
def test_a_wsgi_worker_that_is_forked_during_the_join_serves_after_it(
    seed: str, tmp_path: Path
) -> None:
    """As under ``gunicorn --preload``."""
    with wsgi.join_in_background(seeds=[seed], shared=True, data_dir=tmp_path, **QUICK) as kv:
        until(lambda: seed in reason(kv), "the member asks its seed")
        with pytest.raises(dynamokv.Unavailable, match="still joining"):
            kv.put("k", 1)
        reading, writing = os.pipe()
        if (child := os.fork()) == 0:
            try:
                os.write(writing, reason(kv).encode())
                until(lambda: not reason(kv), "the child is ready")
                kv.put("from", "the child")
                kv.close()
            finally:
                os._exit(0)
        os.close(writing)
        with os.fdopen(reading, "rb", buffering=0) as said:
            assert said.read(8) == b"joining:"
        with dynamokv.join(seed, durability="os"):
            os.waitpid(child, 0)
            until(lambda: not reason(kv), "the parent is ready")
            assert kv.get("from") == "the child"


@pytest.mark.parametrize("in_thread", [False, True])
@pytest.mark.asyncio
async def test_a_call_waits_for_its_worker_if_the_shared_member_serves_already(
    in_thread: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One worker passed the host's readiness probe, and the next one refused its requests."""
    reached, may_go_on = asyncio.Event(), asyncio.Event()
    refresh = WorkerRuntime.refresh

    async def late(worker: WorkerRuntime) -> None:
        reached.set()
        await may_go_on.wait()
        await refresh(worker)

    async with dynamokv.AsyncNode(shared=True, data_dir=tmp_path, durability="os") as first:
        await first.put("k", 1)
        monkeypatch.setattr(WorkerRuntime, "refresh", late)
        async with served(shared=True, data_dir=tmp_path, **QUICK) as (kv, _):
            await reached.wait()
            call = as_handler(asyncio.to_thread(kv.blocking.get, "k") if in_thread else kv.get("k"))
            await until_async(lambda: call.done() or session_of(kv).lifecycle._waiters, "the call")
            may_go_on.set()
            assert await call == 1
