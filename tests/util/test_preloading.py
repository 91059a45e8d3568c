"""A service imports dynamokv as root, and uses it as a user who cannot read its files."""

import os
import shutil
import subprocess
import sys
import tempfile

import pytest

from dynamokv.util import preloading
from tests.support import needs

NOBODY = 65534

SERVICE = f"""
import asyncio, os, sys
import dynamokv

assert dynamokv.__file__.startswith(os.getcwd())
os.chdir(sys.argv[1]), os.setgroups([]), os.setgid({NOBODY}), os.setuid({NOBODY})

def double(number):
    return 2 * number

def use(kv):
    kv.bucket("b", resolver="merge", max_stale=1).update("k", lambda it: [*it, 1], default=[])
    kv.ordered("p").put(dynamokv.sort_key(1), 1)
    kv.atomic("a").incr("k"), kv.sets("s").add("k", 1), kv.counters("c").incr("k")
    with kv.lock("l"):
        assert kv.bucket("shop").cached()(double)(2) == 4
    kv.explain("k"), kv.status(), kv.metrics(), kv.wait("k", None)

async def main():
    async with dynamokv.AsyncNode(partitions=8) as member:
        async with dynamokv.AsyncClient([member.address]) as client:
            await client.put("k", 1)

secret = dynamokv.new_secret()
with dynamokv.join(data_dir="a", data_bytes_max="32MiB", partitions=8, secret=secret) as kv:
    use(kv)
    for number in range(40):  # enough for a flush, whose helper process cannot start
        kv.put(str(number), os.urandom(200_000))
    with dynamokv.connect(kv.address.replace("127.0.0.1", "localhost"), secret=secret) as client:
        use(client)
with dynamokv.from_url(f"dynamokv://{{os.getcwd()}}/b?partitions=8") as shared:
    use(shared)
asyncio.run(main())
"""


@needs.root
@pytest.mark.slow
def test_members_and_clients_work_after_privileges_were_dropped(tmp_path):
    """``join`` raised ``ModuleNotFoundError``."""
    shutil.copytree(preloading.PACKAGE, tmp_path / "dynamokv")
    tmp_path.chmod(0o700)
    with tempfile.TemporaryDirectory(dir="/tmp") as data:
        os.chown(data, NOBODY, NOBODY)
        command = [sys.executable, "-c", SERVICE, data]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
