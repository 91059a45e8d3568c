"""Under ``leave_on_exit``, a member leaves when its server shuts down, and only then."""

import os
import signal
from contextlib import contextmanager

import pytest

import dynamokv
from dynamokv.runtime.shutdown.leaving import POLL_SECONDS
from tests.servers.server import SECONDS, has_ended, serving
from tests.support import needs
from tests.support.half_joins import HALF_WAY, await_alone, await_owners
from tests.support.ports import free_addresses
from tests.waiting import pass_time, until

pytestmark = [pytest.mark.program, needs.proc]

WEB = """
import asyncio, os
import dynamokv

kv = dynamokv.from_url({url!r})
kv.start()

async def app(scope, receive, send):
    assert scope["type"] == "http"  # as Django, it has no lifespan that could close the store
    await send(dict(type="http.response.start", status=200, headers=[]))
    await send(dict(type="http.response.body", body=str(os.getpid()).encode()))
    if scope["path"] == "/stuck":
        await asyncio.Event().wait()
"""


GUNICORN = "gunicorn --worker-class=uvicorn.workers.UvicornWorker"


@contextmanager
def leaving_at_the_end(folder, command, web=WEB):
    """The server, and a function that returns the members."""
    [address] = free_addresses(1)
    with dynamokv.join(data_dir=folder / "first", durability="os", n=1) as first:
        url = f"dynamokv://{folder}/host?address={address}&seeds={first.address}&n=1"
        with serving(folder, web.format(url=f"{url}&leave_on_exit=on"), command) as server:
            until(server.get, "the server answers", SECONDS)
            assert len(first.status()["members"]) == 2
            yield server, lambda: set(first.status()["members"])
            until(lambda: list(first.status()["members"]) == [first.node_id], "it left", SECONDS)


@pytest.mark.parametrize(
    "command",
    ["uvicorn --lifespan=off", "granian --interface=asginl", "hypercorn", f"{GUNICORN} --preload"],
)
def test_the_member_leaves_at_sigterm(command, tmp_path):
    """It stayed, and counted as away: no worker closed its store."""
    with leaving_at_the_end(tmp_path, command) as (server, _):
        server.answers_of(2)
        server.process.terminate()
        server.process.wait(SECONDS)


@pytest.mark.parametrize("command", [GUNICORN, "gunicorn -k asgi"], ids=["uvicorn", "asgi"])
def test_the_member_stays_when_the_only_worker_is_replaced(command, tmp_path):
    """It left when a watchdog or the limit of requests ended that worker."""
    with leaving_at_the_end(tmp_path, f"{command} --workers=1 --max-requests=4") as found:
        server, members = found
        before, [killed] = members(), server.get()
        os.kill(int(killed), signal.SIGTERM)
        until(lambda: has_ended(killed), "the worker ends", SECONDS)
        [recycled] = {server.get()[0] for _ in range(4)}
        until(lambda: has_ended(recycled), "the next one ends", SECONDS)
        assert server.get()
        assert members() == before
        os.killpg(server.process.pid, signal.SIGTERM)  # as systemd does


def test_a_worker_that_is_stuck_in_a_request_does_not_keep_the_member(tmp_path):
    with leaving_at_the_end(tmp_path, f"{GUNICORN} --graceful-timeout=600") as (server, _):
        server.answers_of(2)
        server.get("/stuck")
        server.process.terminate()


STREAMS = """
import asyncio, os, pathlib
import dynamokv

kv = dynamokv.from_url({url!r})
kv.start()

async def app(scope, receive, send):
    assert scope["type"] == "http"
    await send(dict(type="http.response.start", status=200, headers=[]))
    is_stuck, body = scope["path"] == "/stuck", str(os.getpid()).encode()
    await send(dict(type="http.response.body", body=body, more_body=is_stuck))
    while is_stuck:
        if pathlib.Path("left").exists():
            kv["served"] = True
        await asyncio.sleep(0.1)
"""


@pytest.mark.parametrize(
    ("program", "workers"),
    [
        ("uvicorn --lifespan=off", 1),
        ("uvicorn --lifespan=off", 2),
        (f"{GUNICORN} --preload --graceful-timeout=600", 1),
        (f"{GUNICORN} --preload --graceful-timeout=600 --reuse-port", 1),
        ("granian --interface=asginl", 1),
    ],
)
def test_the_member_leaves_during_a_request_which_it_still_serves(program, workers, tmp_path):
    """uvicorn waited for the request until it was killed, and only a close handed over."""
    command = f"{program} --workers={workers}"
    with dynamokv.join(data_dir=tmp_path / "first", durability="os") as first:
        url = f"dynamokv://{tmp_path}/host?address={free_addresses(1)[0]}&seeds={first.address}"
        with serving(tmp_path, STREAMS.format(url=f"{url}&leave_on_exit=on"), command) as server:
            server.answers_of(workers)
            with server.open("/stuck"):
                pass_time(2 * POLL_SECONDS)  # the member has to see granian's listener first
                server.process.terminate()
                await_alone(first)
                (tmp_path / "left").touch()
                until(lambda: first.get("served"), "the request writes", SECONDS)
            assert list(first.status()["members"]) == [first.node_id]


JOINS_AT_IMPORT = """
import dynamokv

kv = dynamokv.join({url!r})

def app(environ, start):
    pass
"""

JOINS_IN_LIFESPAN = """
from dynamokv.contrib.asgi import lifespan
from starlette.applications import Starlette

app = Starlette(lifespan=lifespan({url!r}, startup_wait=None))
"""

JOINS_FOR_DJANGO = """
from django.conf import settings
from django.core.asgi import get_asgi_application

cache = dict(BACKEND="dynamokv.contrib.django.cache.DynamoCache", LOCATION={url!r})
settings.configure(INSTALLED_APPS=["dynamokv.contrib.django"], CACHES=dict(default=cache))
app = get_asgi_application()
"""


@pytest.mark.parametrize(
    ("command", "web"),
    [
        ("gunicorn", JOINS_AT_IMPORT),
        ("uvicorn --workers=1", JOINS_FOR_DJANGO),
        ("uvicorn", JOINS_IN_LIFESPAN),
        ("hypercorn", JOINS_IN_LIFESPAN),
        ("granian --interface=asgi --workers=1", JOINS_IN_LIFESPAN.replace("=None", "=1")),
        ("granian --interface=wsgi --workers=1 --workers-kill-timeout=5", JOINS_AT_IMPORT),
    ],
    ids=["gunicorn", "django", "uvicorn", "hypercorn", "granian", "granian loads"],
)
def test_a_server_that_is_stopped_while_it_joins_leaves_and_ends(command, web, tmp_path):
    """It waited for the join until it was killed, and took its partitions with it."""
    with dynamokv.join(data_dir=tmp_path / "first", durability="os") as first:
        url = f"dynamokv://{tmp_path}/host?address={free_addresses(1)[0]}&seeds={first.address}"
        web = HALF_WAY + web.format(url=f"{url}&leave_on_exit=on&timeout=600")
        with serving(tmp_path, web, command) as server:
            await_owners(first, 2)
            server.process.terminate()
            await_alone(first)
            server.process.wait(SECONDS)


LOADS_UNTIL_STOPPED = """
import os, pathlib, time
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.runtime.servers.gunicorn import worker

while os.path.exists("slow") and worker().alive:
    pathlib.Path("loading").touch()
    time.sleep(0.01)
cache = DynamoKVCache({url!r})

def app(environ, start):
    cache.get("any")
    start("200 OK", [])
    return [b"ok"]
"""


def test_a_worker_that_is_stopped_while_it_loads_hands_over(tmp_path):
    """The member stayed, because its opening was aborted and no other worker ran."""
    command = "gunicorn --workers=1 --max-requests=2"
    with leaving_at_the_end(tmp_path, command, LOADS_UNTIL_STOPPED) as (server, _):
        (tmp_path / "slow").touch()
        server.get()
        until((tmp_path / "loading").exists, "the next worker loads", SECONDS)
        server.process.terminate()


LOADS_FOR_EVER = """
import pathlib, threading, dynamokv
from dynamokv.contrib.cachelib import DynamoKVCache

kv = {opening}({url!r})
kv.get("any")
pathlib.Path("loading").touch()
threading.Event().wait()
"""


@pytest.mark.parametrize("opening", ["dynamokv.join", "DynamoKVCache"])
def test_a_worker_of_granian_that_is_stopped_while_it_loads_hands_over(opening, tmp_path):
    """granian 3 spawns its workers, which had no handler yet, so SIGTERM killed the member."""
    with dynamokv.join(data_dir=tmp_path / "first", durability="os") as first:
        url = f"dynamokv://{tmp_path}/host?address={free_addresses(1)[0]}&seeds={first.address}"
        web = LOADS_FOR_EVER.format(opening=opening, url=f"{url}&leave_on_exit=on")
        with serving(tmp_path, web, "granian --interface=wsgi --workers=1") as server:
            until((tmp_path / "loading").exists, "the worker has joined", SECONDS)
            await_owners(first, 2)
            server.process.terminate()
            await_alone(first)


def test_a_client_returns_its_loans_at_sigterm(tmp_path):
    """uvicorn skips ``atexit``, so writes waited as for a client that was killed."""
    spy = """
from pathlib import Path
from dynamokv.protocol.extensions.leases.borrower.borrower import Borrower

Borrower.close = lambda _: Path("returned").touch() or []
"""
    with dynamokv.join("127.0.0.1:0") as member:
        web = spy + WEB.format(url=f"dynamokv://{member.address}")
        with serving(tmp_path, web, "uvicorn --lifespan=off --workers=1") as server:
            until(server.get, "the server answers", SECONDS)
            server.process.terminate()
            server.process.wait(SECONDS)
    assert (tmp_path / "returned").exists()
