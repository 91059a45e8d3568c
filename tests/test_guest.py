"""dynamokv replaces nothing in its process. ``tests/servers/test_guest.py`` has the servers."""

import sys

import pytest

from tests.documents import run_python

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX")]

PROGRAM = """
import asyncio, faulthandler, pathlib, signal, sys, tempfile, time
from tests.support.guest import Snapshot

signal.signal(signal.SIGINT, lambda *_: sys.exit(1))  # asyncio.run() leaves this one alone
faulthandler.register(signal.SIGINT, chain=True)  # a handler in C, which Python cannot see
before = Snapshot(["uvicorn.server", "gunicorn.arbiter", "celery.signals", *sys.argv[1:]])
assert "dynamokv" not in sys.modules

import dynamokv, dynamokv.testing.plugin
print("imported", before.changes())

async def read_in_a_long_round(seed):
    async def read():
        time.sleep(0.002)
        await kv.get("a")

    async with await dynamokv.join_async("127.0.0.1:0", seeds=[seed], partitions=8) as kv:
        await asyncio.gather(*(read() for _ in range(60)))

folder = tempfile.mkdtemp(dir=".")
with (
    dynamokv.join("127.0.0.1:0", data_dir=folder, durability="os", partitions=8) as member,
    dynamokv.connect([member.address]) as client,
):
    with client.lock("job"):
        client.put("a", 1)
    asyncio.run(read_in_a_long_round(member.address))

    from django.conf import settings
    from django.core import asgi, wsgi

    cache = dict(BACKEND="dynamokv.contrib.django.DynamoCache", OPTIONS=dict(store=client))
    site = dict(INSTALLED_APPS=["dynamokv.contrib.django"], CACHES=dict(default=cache))
    settings.configure(**site, LOGGING_CONFIG=None, TIME_ZONE=None)
    wsgi.get_wsgi_application(), asgi.get_asgi_application()
    print("open", before.changes())
print("closed", before.changes())
print(*(it for it in sys.modules if not it.startswith(("dynamokv", "__"))))
"""


def test_only_the_switch_interval_changes_and_only_while_a_handle_is_open(tmp_path):
    """The import replaced ``Thread.start``, and a handle methods of servers and of Django."""

    def run(*modules):
        ended = run_python("-c", PROGRAM, *modules, cwd=tmp_path)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout.splitlines()

    *changes, _ = run(*run()[-1].split())  # the first run finds the modules to compare
    assert changes == ["imported []", "open ['switch interval']", "closed []"]
