"""uWSGI before 2.0.27, which runs no threads by default. ``tests/servers`` has the real server."""

import subprocess
import sys
from textwrap import dedent
from types import SimpleNamespace

import pytest

import dynamokv


@pytest.mark.parametrize("worker", [0, 1], ids=["preloading", "lazy-apps"])
def test_without_threads_the_error_names_the_option(worker, tmp_path, monkeypatch):
    server = SimpleNamespace(has_threads=0, numproc=2, worker_id=lambda: worker)
    server.mule_id = server.i_am_the_spooler = server.masterpid = lambda: 0
    monkeypatch.setitem(sys.modules, "uwsgi", server)
    with pytest.raises(dynamokv.ConfigError, match="--enable-threads"):
        dynamokv.join(shared=True, data_dir=tmp_path)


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
