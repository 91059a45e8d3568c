"""Under each server, two workers share a member that starts without a request, and outlives one."""

import os
import signal

import pytest

import dynamokv
from tests.servers.server import SECONDS, has_ended, serving
from tests.support import needs
from tests.waiting import until

pytestmark = pytest.mark.program

WSGI = """
import os
import dynamokv

kv = dynamokv.join(shared=True, data_dir="ring")

def app(environ, start):
    hits = kv.atomic("hits").incr("all", timeout=30)
    start("200 OK", [])
    return [f"{os.getpid()} {hits}".encode()]
"""

ASGI = """
import os
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from dynamokv.contrib.asgi import lifespan

async def hit(request):
    hits = await request.app.state.kv.atomic("hits").incr("all", timeout=30)
    return PlainTextResponse(f"{os.getpid()} {hits}")

member = lifespan(shared=True, data_dir="ring", startup_wait=None)
app = Starlette(routes=[Route("/", hit)], lifespan=member)
"""

SERVERS = {
    "granian --interface=asgi": ASGI,
    "granian --interface=wsgi": WSGI,
    "gunicorn": WSGI,
    "gunicorn --preload": WSGI,
    "uvicorn": ASGI,
    "uwsgi": WSGI,
    "uwsgi --lazy-apps": WSGI,
    "uwsgi --master": WSGI,
    "uwsgi --master --lazy-apps": WSGI,
}


@needs.proc
@pytest.mark.parametrize("command", SERVERS)
def test_two_workers_share_a_member(command, tmp_path):
    ring = tmp_path / "ring"
    with serving(tmp_path, SERVERS[command], command) as server:
        until(lambda: [*ring.glob("wal-*")], "the member starts", SECONDS)
        answers = server.answers_of(2)
        assert sorted(int(hits) for _, hits in answers) == list(range(1, len(answers) + 1))

        # The worker that runs the member. With gunicorn's --preload, that is none of them.
        workers = {int(pid) for pid, _ in answers}
        runner = int((ring / "LOCK").read_text().split()[0])
        assert (runner in workers) == (command != "gunicorn --preload")
        victim = runner if runner in workers else min(workers)
        os.kill(victim, signal.SIGKILL)
        until(lambda: has_ended(victim), "the worker ends")
        with dynamokv.join(shared="attach", data_dir=ring) as shell:
            assert shell.atomic("hits").get("all", timeout=SECONDS) == len(answers)
        is_replaced = not command.startswith("uwsgi") or "--master" in command
        later = server.answers_of(2 if is_replaced else 1)
        assert max(int(hits) for _, hits in later) == len(answers) + len(later)

        workers = {int(pid) for pid, _ in later}
        for pid in [server.process.pid] if is_replaced else workers:
            os.kill(pid, signal.SIGTERM)
        until(lambda: all(map(has_ended, [server.process.pid, *workers])), "all end", SECONDS)
