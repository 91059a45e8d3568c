"""Windows, imitated by hiding what it lacks."""

import pytest

from tests.documents import run_python

WITHOUT_POSIX = """
import asyncio, concurrent.futures.thread, ctypes, importlib, mmap, os, pkgutil, random, select
import functools, signal, socket, sys, time, zmq

sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))
del os.fork, os.register_at_fork, os.getuid, os.geteuid, os.O_CLOEXEC, os.O_DIRECTORY, os.sysconf
del signal.SIGHUP, signal.SIGQUIT, signal.SIGKILL, signal.SIGUSR1, signal.pthread_sigmask
socket.socketpair = functools.partial(socket.socketpair, socket.AF_UNIX)  # for asyncio
del socket.AF_UNIX, select.poll, select.POLLIN, mmap.MAP_PRIVATE, time.clock_gettime
ctypes.PyDLL = None  # there, PyDLL(None) raises TypeError too

import dynamokv, dynamokv.cli, dynamokv.testing
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache

for module in pkgutil.walk_packages(dynamokv.__path__, "dynamokv."):
    if not module.name.startswith(("dynamokv.contrib.", "dynamokv.storage.rocksdb")):
        importlib.import_module(module.name)
with dynamokv.testing.Ring(1) as ring:
    ring[0].put("key", 1)

url = f"dynamokv://{os.getcwd()}/ring"
caches = DynamoKVCache(url), DynamoCache(url, {})
for call in (
    lambda: dynamokv.join(data_dir="ring"),
    lambda: dynamokv.connect(["127.0.0.1:1"]),
    lambda: asyncio.run(dynamokv.join_async()),
    lambda: asyncio.run(dynamokv.join_async(url)),
    lambda: asyncio.run(dynamokv.AsyncClient(["127.0.0.1:1"]).start()),
    lambda: caches[0].get("key"),
    lambda: caches[1].get("key"),
):
    try:
        call()
    except dynamokv.ConfigError as error:
        print(error)
sys.exit(dynamokv.cli.main(["member", url]))
"""


@pytest.mark.slow
def test_without_posix_imports_work_and_opening_says_what_is_supported(tmp_path):
    """The import failed, and with it every run of pytest in that environment."""
    ended = run_python("-c", WITHOUT_POSIX, cwd=tmp_path)
    assert (ended.returncode, (ended.stdout + ended.stderr).count("WSL")) == (2, 8), ended.stderr
    assert not (tmp_path / "ring").exists()
