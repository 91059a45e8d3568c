"""Under ``leave_on_exit``, a member leaves also where workers end without ``atexit``."""

import pytest

import dynamokv
from tests.servers.server import SECONDS, serving
from tests.support.ports import free_addresses
from tests.waiting import until

pytestmark = pytest.mark.program

WEB = """
import os
import dynamokv

kv = dynamokv.from_url({url!r})
kv.start()

async def app(scope, receive, send):
    assert scope["type"] == "http"  # as Django, it has no lifespan that could close the store
    await send(dict(type="http.response.start", status=200, headers=[]))
    await send(dict(type="http.response.body", body=str(os.getpid()).encode()))
"""


@pytest.mark.parametrize("command", ["uvicorn --lifespan=off", "granian --interface=asginl"])
def test_the_member_leaves_at_sigterm(command, tmp_path):
    """It stayed, and counted as away: no worker closed its store."""
    [address] = free_addresses(1)
    with dynamokv.join(data_dir=tmp_path / "first", durability="os", n=1) as first:
        url = f"dynamokv://{tmp_path}/host?address={address}&seeds={first.address}&n=1"
        with serving(tmp_path, WEB.format(url=f"{url}&leave_on_exit=on"), command) as server:
            server.answers_of(2)
            assert len(first.status()["members"]) == 2
            server.process.terminate()
            server.process.wait(SECONDS)
        until(lambda: list(first.status()["members"]) == [first.node_id], "it has left")
