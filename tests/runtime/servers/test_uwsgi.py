"""The set-ups of uWSGI that are refused. ``tests/servers`` has the real server."""

import os
import subprocess
import sys
from contextlib import ExitStack
from textwrap import dedent
from types import SimpleNamespace

import pytest

import dynamokv
from dynamokv.runtime.servers import uwsgi
from tests.advice.following import refusal, said
from tests.support.ports import free_addresses


@pytest.mark.parametrize("worker", [0, 1], ids=["preloading", "lazy-apps"])
def test_without_threads_the_error_names_the_option(worker, tmp_path, monkeypatch):
    server = SimpleNamespace(has_threads=0, numproc=2, worker_id=lambda: worker)
    server.mule_id = server.i_am_the_spooler = server.masterpid = lambda: 0
    monkeypatch.setitem(sys.modules, "uwsgi", server)
    with pytest.raises(dynamokv.ConfigError, match="--enable-threads"):
        dynamokv.join(shared=True, data_dir=tmp_path)


@pytest.fixture
def preloading(monkeypatch):
    """uWSGI's module in the master, without the trace function that waits for the loading's end."""
    server = SimpleNamespace(has_threads=1, masterpid=os.getpid, workers=list)
    server.worker_id = server.mule_id = server.i_am_the_spooler = lambda: 0
    monkeypatch.setitem(sys.modules, "uwsgi", server)
    monkeypatch.setattr(uwsgi, "_await_end_of_loading", lambda: None)
    monkeypatch.setattr(uwsgi, "_in_workers", ExitStack())
    return server


def follow_advice(kv, server):
    said(refusal(kv.put, "warm", "up"), "--lazy-apps")
    server.worker_id = lambda: 1  # with that option, a worker loads the application
    kv.put("warm", "up")
    assert kv.get("warm") == "up"


@pytest.mark.parametrize("has_directory", [False, True])
def test_a_member_in_memory_is_used_only_with_lazy_apps(has_directory, preloading, tmp_path):
    """What the import had stored was missing in the workers."""
    [address] = free_addresses(1)
    settings = {"data_dir": tmp_path, "engine": "memory"} if has_directory else {}
    with dynamokv.join(address, shared=True, partitions=8, **settings) as kv:
        follow_advice(kv, preloading)


def test_under_pyuwsgi_the_import_makes_calls_only_with_lazy_apps(
    preloading, tmp_path, monkeypatch
):
    """The master kept the member's threads, and a worker hung after its fork."""
    monkeypatch.setitem(sys.modules, "pyuwsgi", SimpleNamespace())
    with dynamokv.join(shared=True, data_dir=tmp_path, partitions=8) as kv:
        follow_advice(kv, preloading)


@pytest.mark.slow
def test_without_a_master_only_one_worker_may_have_a_store_of_its_own():
    """Each had its own, so that a write was missing in the next request."""
    code = """
        import os, sys, types
        import dynamokv
        from dynamokv.runtime.startup.alone import refuse_second_store

        first = os.getpid()
        server = sys.modules["uwsgi"] = types.SimpleNamespace(has_threads=1, masterpid=lambda: 0)
        server.worker_id = lambda: 1 if os.getpid() == first else 2
        refuse_second_store(dynamokv.NodeConfig())
        if os.fork():
            os.wait()
        else:
            refuse_second_store(dynamokv.NodeConfig())
    """
    done = subprocess.run([sys.executable, "-c", dedent(code)], capture_output=True, check=True)
    assert b"shared=True" in done.stderr
