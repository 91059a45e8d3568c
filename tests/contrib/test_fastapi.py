"""The FastAPI dependencies, with the application of docs/libraries/fastapi.md."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Annotated

import pytest

import dynamokv
from dynamokv.contrib.asgi import lifespan, using
from dynamokv.testing import Ring
from tests import waiting
from tests.documents import ROOT, python_blocks
from tests.support.ports import free_addresses

pytest.importorskip("fastapi")

import httpx2
import uvicorn
from fastapi import APIRouter, Depends, FastAPI, WebSocket
from fastapi.testclient import TestClient
from starlette.applications import Starlette

from dynamokv.contrib.fastapi import KV, BlockingKV


@pytest.fixture
def page():
    """The names that the page defines for its application and its test."""
    first, *_, last = python_blocks((ROOT / "docs" / "libraries" / "fastapi.md").read_text("utf-8"))
    names = {}
    exec(first.code + last.code, names)  # noqa: S102
    return names


@pytest.fixture
def simulated():
    with Ring(1) as ring:
        yield ring[0]


def counting(**settings):
    app = FastAPI(**settings)

    @app.post("/async")
    async def awaited(kv: KV):
        return await kv.atomic().incr("n")

    @app.post("/def")
    def blocking(kv: BlockingKV):
        return kv.atomic().incr("n")

    @app.post("/mistake")
    async def mistake(kv: BlockingKV):
        return kv.atomic().incr("n")

    @app.websocket("/socket")
    async def socket(socket: WebSocket, kv: KV):
        await socket.accept()
        await socket.send_json(await kv.atomic().incr("n"))
        await socket.close()

    return app


def check_counts(http, prefix=""):
    assert [http.post(prefix + path).json() for path in ("/async", "/def")] == [1, 2]
    with http.websocket_connect(f"{prefix}/socket") as socket:
        assert socket.receive_json() == 3
    with pytest.raises(dynamokv.UsageError, match="await the same call"):
        http.post(f"{prefix}/mistake")


@pytest.mark.slow
def test_the_test_of_the_page_passes(page, simulated):
    page["test_report"](simulated)


def test_both_kinds_of_handlers_and_websockets_get_the_member():
    with TestClient(counting(lifespan=lifespan(startup_wait=None))) as http:
        check_counts(http)


@pytest.mark.parametrize("kind", [FastAPI, Starlette])
def test_a_mounted_application_gets_the_store_of_the_outer_one(kind):
    outer, inner = kind(lifespan=lifespan(startup_wait=None)), counting()
    outer.mount("/inner", inner)
    if kind is Starlette:
        inner.state = outer.state
    with TestClient(outer) as http:
        check_counts(http, "/inner")


def test_a_lifespan_may_yield_the_store(simulated):
    @asynccontextmanager
    async def yielding(_):
        yield {"kv": simulated.asynchronous}

    with TestClient(counting(lifespan=yielding)) as http:
        check_counts(http)


def test_without_a_lifespan_only_using_gives_a_store(simulated):
    http = TestClient(counting(lifespan=lifespan()))
    with pytest.raises(dynamokv.UsageError, match="has no store"):
        http.post("/def")
    with using(simulated):
        check_counts(http)


def test_a_blocking_handle_serves_only_def_handlers(simulated):
    app = counting()
    app.state.kv = simulated
    assert TestClient(app).post("/def").json() == 1
    with pytest.raises(dynamokv.UsageError, match="cannot be awaited"):
        TestClient(app).post("/async")


def test_a_def_handler_that_takes_the_asyncio_store_is_refused(simulated):
    app, router = FastAPI(), APIRouter()

    @app.post("/lost")
    @router.post("/lost")
    def lost(kv: KV):
        kv.put("k", 1)

    app.include_router(router, prefix="/included")
    for path in ("/lost", "/included/lost"):
        with using(simulated), pytest.raises(dynamokv.UsageError, match=r"lost\(\).*BlockingKV"):
            TestClient(app).post(path)


def test_dependencies_may_take_the_asyncio_store_for_any_handler(simulated):
    app = FastAPI()

    def counters(kv: KV):
        return kv.atomic()

    async def count(bucket: Annotated[object, Depends(counters)]):
        return await bucket.incr("n")

    @app.post("/")
    def handler(number: Annotated[int, Depends(count)]):
        return number

    with using(simulated):
        assert TestClient(app).post("/").json() == 1


def test_a_def_handler_gets_unavailable_while_the_member_joins():
    seeds = free_addresses(2)
    app = counting(lifespan=lifespan(seeds[0], seeds=seeds, expect_members=2, startup_wait=0.01))
    with TestClient(app) as http, pytest.raises(dynamokv.Unavailable, match="still joining"):
        http.post("/def")


@pytest.mark.slow
def test_concurrent_requests_under_uvicorn_lose_nothing(page, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    server = uvicorn.Server(uvicorn.Config(page["app"], port=0, log_config=None, ws="none"))
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        waiting.until(lambda: server.started, "the server listens")
        url = f"http://127.0.0.1:{server.servers[0].sockets[0].getsockname()[1]}"
        with (
            httpx2.Client(base_url=url, timeout=waiting.SECONDS, trust_env=False) as http,
            ThreadPoolExecutor(4) as pool,
        ):
            waiting.until(lambda: http.get("/ring/readyz").is_success, "the member serves")
            answers = pool.map(http.post, ["/hits", "/hits", "/report"] * 8)
            assert {answer.status_code for answer in answers} == {200}
            assert http.post("/report").json() == "hits: 16"
    finally:
        server.should_exit = True
        thread.join()
