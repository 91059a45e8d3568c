"""Under ``leave_on_exit``, a member leaves when uWSGI shuts down, and only then."""

import json
import signal
import socket
from contextlib import contextmanager

import pytest

import dynamokv
from tests.servers.server import SECONDS, has_ended, serving
from tests.support import needs
from tests.waiting import until

pytestmark = [pytest.mark.program, needs.proc]

APPLICATION = """
import os
import dynamokv

kv = dynamokv.join(shared=True, data_dir="ring", seeds=[{seed!r}], n=1, leave_on_exit=True)
kv.put("loaded", True, timeout=30)

def app(environ, start):
    start("200 OK", [])
    return [f"{{os.getpid()}} {{kv.node_id}}".encode()]
"""

GRACEFULLY = "'--hook-master-start=unix_signal:15 gracefully_kill_them_all'"

TRACED = "--env=PYTHONPATH=tracer"
"""A tracer imports dynamokv as Python starts, before uWSGI has made its module."""


@pytest.fixture
def first(tmp_path):
    with dynamokv.join(data_dir=tmp_path / "first", durability="os", n=1) as kv:
        yield kv


@contextmanager
def uwsgi(first, folder, options):
    """The server, its workers, and the id of its member."""
    (folder / "tracer").mkdir()
    (folder / "tracer" / "sitecustomize.py").write_text("import dynamokv.runtime.threads.thread")
    command = f"uwsgi {options}" + " --stats=stats.sock" * ("--master" in options)
    with serving(folder, APPLICATION.format(seed=first.address), command) as server:
        answers = server.answers_of(1 if "--processes=1" in options else 2)
        [member] = {member for _, member in answers}
        yield server, {pid for pid, _ in answers}, member


def is_idle(folder):
    with socket.socket(socket.AF_UNIX) as stats:
        stats.connect(str(folder / "stats.sock"))
        with stats.makefile() as text:
            return all(worker["status"] == "idle" for worker in json.load(text)["workers"])


@pytest.mark.parametrize(
    ("options", "stop"),
    [
        ("--master", "SIGTERM"),
        ("--master --lazy-apps --threads=2", "SIGTERM"),
        ("--master --lazy-apps", "SIGINT"),
        (f"--master {GRACEFULLY}", "SIGTERM"),
        (f"--master --lazy-apps --threads=2 {GRACEFULLY}", "SIGTERM"),
        (f"--master {GRACEFULLY} {TRACED}", "SIGTERM"),
        ("--processes=1", "SIGHUP"),  # without a master, that ends it after its request
    ],
)
def test_the_member_leaves_at_a_shutdown(options, stop, first, tmp_path):
    with uwsgi(first, tmp_path, options) as (server, _, member):
        assert first.batch_put({f"key {number}": number for number in range(50)}).ok
        if "--master" in options:
            until(lambda: is_idle(tmp_path), "no worker is in a request, where it would just exit")
        server.process.send_signal(signal.Signals[stop])
        server.process.wait(SECONDS)
    until(lambda: member not in first.status()["members"], "it has left")
    assert [first.get(f"key {number}") for number in range(50)] == list(range(50))


@pytest.mark.parametrize(
    ("options", "reload"),
    [
        ("--master", "SIGHUP"),
        ("--master --lazy-apps", "SIGHUP"),
        ("--master", "SIGQUIT"),  # the brutal reload, under --die-on-term
    ],
)
def test_the_member_stays_at_a_reload(options, reload, first, tmp_path):
    with uwsgi(first, tmp_path, options) as (server, workers, member):
        server.process.send_signal(signal.Signals[reload])
        until(lambda: all(map(has_ended, workers)), "the old workers end", SECONDS)
        assert server.answers_of(1)[0][1] == member


@pytest.mark.parametrize("option", ["--max-requests=5 --min-worker-lifetime=0", "--idle=1"])
def test_the_member_stays_when_the_only_worker_is_replaced(option, first, tmp_path):
    """The first look at the server makes five requests."""
    with uwsgi(first, tmp_path, f"--master --processes=1 {option}") as (server, workers, member):
        until(lambda: all(map(has_ended, workers)), "the worker ends", SECONDS)
        assert server.answers_of(1)[0][1] == member
