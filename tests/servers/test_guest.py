"""Under a real server, only uvicorn's ``shutdown`` is wrapped, and only while a handle is open."""

import json
import subprocess
import sys

import pytest

from tests.servers.server import SECONDS, serving
from tests.support.small_rings import small_environment
from tests.waiting import until

pytestmark = pytest.mark.program

PROBE = """
import asyncio, json, os, pathlib, threading, time
from tests.support.guest import Snapshot

at_load = Snapshot()
import dynamokv
imported = sorted(at_load.replaced())

def join():
    return dynamokv.join(data_dir="ring", shared=True)

first = join()
if {forks}:
    first = dynamokv.from_url("dynamokv://" + os.path.abspath("ring"))

def compare():
    '''The server has changed its process since the loading, so settings count from here.'''
    first.put("a", 1)
    time.sleep(0.6)  # for the member's polls
    loaded = sorted(Snapshot().replaced())
    first.close()
    before = Snapshot()
    with join() as kv:
        kv.put("a", 2)
        opened = before.changes()
    found = json.dumps([imported, loaded, opened, before.changes()])
    pathlib.Path("part").write_text(found)
    os.rename("part", "found")
"""

WSGI = """
def app(environ, start):
    compare()
    start("200 OK", [])
    return [b"ok"]
"""

ASGI = """
async def app(scope, receive, send):
    assert scope["type"] == "http"
    compare()
    await send(dict(type="http.response.start", status=200, headers=[]))
    await send(dict(type="http.response.body", body=b"ok"))
"""

CELERY = """
import celery

app = celery.Celery(broker="memory://")
celery.signals.worker_ready.connect(lambda **_: compare(), weak=False)
"""

UVICORN = ["the running uvicorn.server.Server.shutdown"]
PUBLIC_HOOKS = {"uwsgi.post_fork_hook"}


def assert_nothing_changes(folder, *, but):
    until((folder / "found").exists, "the application has compared", SECONDS)
    found = json.loads((folder / "found").read_text())
    imported, loaded, opened, closed = (set(it) - PUBLIC_HOOKS for it in found)
    assert imported == closed == set()
    assert loaded == opened - {"switch interval"} == set(but)


@pytest.mark.parametrize(
    ("command", "application", "wrapped"),
    [
        ("gunicorn --workers=1", WSGI, []),
        ("gunicorn --workers=1 --preload", WSGI, []),
        ("gunicorn --workers=1 --worker-class=uvicorn.workers.UvicornWorker", ASGI, UVICORN),
        ("uvicorn --workers=1 --lifespan=off", ASGI, UVICORN),
        ("hypercorn --workers=1", ASGI, []),
        ("granian --workers=1 --interface=asginl", ASGI, []),
        ("granian --workers=1 --interface=wsgi", WSGI, []),
        ("uwsgi --master --processes=1 --lazy-apps", WSGI, []),
        ("uwsgi --master --processes=1", WSGI, []),
    ],
    ids=lambda it: it if it not in (WSGI, ASGI) and isinstance(it, str) else "",
)
def test_a_web_server_stays_as_it_is(command, application, wrapped, tmp_path):
    """Its class, or a closure of its signal handler, was changed for good."""
    probe = PROBE.format(forks=command.endswith(("--preload", "--processes=1")))
    with serving(tmp_path, probe + application, command) as server:
        until(server.get, "the server answers", SECONDS)
        assert_nothing_changes(tmp_path, but=wrapped)


def test_a_worker_of_celery_stays_as_it_is(tmp_path):
    (tmp_path / "web.py").write_text(PROBE.format(forks=False) + CELERY)
    command = [sys.executable, "-m", "celery", "--app=web", "worker", "--pool=solo"]
    environment = small_environment(DYNAMOKV_DURABILITY="os")
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as worker:
        try:
            assert_nothing_changes(tmp_path, but=[])
        finally:
            worker.kill()
