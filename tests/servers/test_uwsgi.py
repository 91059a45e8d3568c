"""Applications that uWSGI loads once, before it forks its workers without Python's hooks."""

import signal
from pathlib import Path

import pytest

from dynamokv.runtime.servers.processes import handles
from tests.servers.server import serving
from tests.support import needs
from tests.waiting import until

pytestmark = pytest.mark.program

BUSY_AT_IMPORT = """
import os, sys
import dynamokv, uwsgi

kv = dynamokv.join(shared=True, data_dir="ring")
kv.put("warm", "up")
with dynamokv.join(shared=True, data_dir="closed"):
    pass

hooked = []
uwsgi.post_fork_hook = lambda: hooked.append(kv.get("warm"))

def app(environ, start):
    start("200 OK", [])
    return [f"{os.getpid()} {kv.get('warm')} {hooked} {sys.gettrace()}".encode()]
"""

NOT_SHARED = """
import os
import dynamokv

kv = dynamokv.join()

def app(environ, start):
    start("200 OK", [])
    try:
        kv.put("key", 1)
    except dynamokv.ForkedError as error:
        return [f"{os.getpid()} {error}".encode()]
    return [b"stored"]
"""


@needs.proc
@pytest.mark.parametrize("options", ["--master", "--master --py-call-uwsgi-fork-hooks"])
def test_a_call_at_import_leaves_no_thread_in_the_master(options, tmp_path):
    with serving(tmp_path, BUSY_AT_IMPORT, f"uwsgi {options}") as server:
        assert {tuple(words[1:]) for words in server.answers_of(2)} == {("up", "['up']", "None")}
        assert "Threads:\t1\n" in Path(f"/proc/{server.process.pid}/status").read_text()


@needs.proc
def test_only_the_main_thread_of_a_worker_takes_signals(tmp_path):
    """When systemd signalled all processes, a worker could exit on our thread, and hang there."""

    def takers(number):
        threads = Path(f"/proc/{worker}/task").iterdir()
        return [it.name for it in threads if not handles(f"{worker}/task/{it.name}", number)]

    with serving(tmp_path, BUSY_AT_IMPORT, "uwsgi --master") as server:
        worker = server.answers_of(1)[0][0]
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            until(lambda number=number: takers(number) == [worker], "no other thread takes it")


def test_a_member_that_is_not_shared_refuses_the_calls_of_workers(tmp_path):
    with serving(tmp_path, NOT_SHARED, "uwsgi --master --py-call-uwsgi-fork-hooks") as server:
        assert "--lazy-apps" in " ".join(server.answers_of(1)[0])
