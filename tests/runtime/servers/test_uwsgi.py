"""uWSGI before 2.0.27, which runs no threads by default. ``tests/servers`` has the real server."""

import sys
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
