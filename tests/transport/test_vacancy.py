"""A watch tells a port at which nothing listens any more from one whose process still runs."""

from __future__ import annotations

import asyncio
import socket

import pytest

from dynamokv.transport import vacancy
from dynamokv.wire.messages import VACANT
from tests.transport.ends import ends
from tests.waiting import until_async

pytestmark = pytest.mark.asyncio


@pytest.fixture(autouse=True)
def quick_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vacancy, "ATTEMPT_SECONDS", 0.01)


async def test_the_address_of_a_peer_that_has_ended_is_reported() -> None:
    with ends(2) as (watcher, peer):
        address = peer.transport.bind("127.0.0.1:0")
        watcher.transport.connect(b"peer", address)
        await until_async(lambda: watcher.up.get(b"peer"), "the link")
        watcher.transport.connect(b"watch", VACANT + address)
        await until_async(lambda: peer.transport.handshakes_failed >= 2, "two attempts")
        assert b"watch" not in watcher.up
        peer.transport.close_sockets()
        await until_async(lambda: watcher.up.get(b"watch"), "the refusal")


async def test_an_address_that_never_worked_proves_nothing() -> None:
    with ends(1) as (watcher,), socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{bound.getsockname()[1]}"
        watcher.transport.connect(b"peer", address)
        watcher.transport.connect(b"watch", VACANT + address)
        refused = asyncio.Event()
        vacancy.VacancyWatch(asyncio.get_running_loop(), bound.getsockname(), refused.set)
        await until_async(refused.is_set, "the refusal of a later watch")
        assert b"watch" not in watcher.up
