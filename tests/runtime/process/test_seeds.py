"""The names of seeds are looked up again and again, and the core hears of each change."""

from __future__ import annotations

import asyncio
import socket
import time
from collections import defaultdict
from unittest.mock import Mock

import pytest

import dynamokv
from dynamokv.protocol.base.effects import SeedResolved
from dynamokv.protocol.base.peers import Peers
from dynamokv.protocol.base.process_state import Settings
from dynamokv.runtime.process import seeds
from dynamokv.runtime.process.seeds import SeedLookUps, processes
from dynamokv.runtime.startup.client import worker_state
from dynamokv.runtime.threads.timers import Background
from dynamokv.transport.host_names import HostNames
from tests.waiting import until_async


@pytest.mark.parametrize(
    ("numbers", "found"),
    [
        ((), ()),
        (("10.0.0.2", "10.0.0.1"), ("10.0.0.1:7401", "10.0.0.2:7401")),
        (("10.0.0.1", "fd00::1"), ("10.0.0.1:7401",)),
        (("fd00::1", "10.0.0.1", "fd00::2"), ("[fd00::1]:7401", "[fd00::2]:7401")),
        (("fd00::1", "fd00::2", "10.0.0.2", "10.0.0.1"), ("10.0.0.1:7401", "10.0.0.2:7401")),
        (("FD00:0::1", "fd00::3"), ("[fd00::1]:7401", "[fd00::3]:7401")),
    ],
)
def test_a_process_has_one_address_in_each_family(
    numbers: tuple[str, ...], found: tuple[str, ...]
) -> None:
    assert processes("service.test:7401", numbers) == found


class Process:
    """What the look-ups need of a process's state."""

    def __init__(self, *names: str, finds_address: bool = False) -> None:
        self.loop = asyncio.get_running_loop()
        self.background = Background(self.loop)
        self.names: dict[str, list[str]] = {}
        self.asked: dict[str, int] = defaultdict(int)
        self.told: list[SeedResolved] = []
        self.node_id = b"me"
        self.peers = Peers(b"me")
        self.clock = time
        self.settings = Settings(seeds=names, finds_address=finds_address)
        self.seeds = dict.fromkeys(names)
        host_names = HostNames(self.loop, self.look_up)
        look_ups = SeedLookUps(self, host_names, self.told.append)
        look_ups.start(self.background)

    def look_up(self, host: str) -> list[str]:
        self.asked[host] += 1
        if host not in self.names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.names[host]

    async def asked_again(self, host: str) -> None:
        """Return after a look-up that began now."""
        before = self.asked[host]
        await until_async(lambda: self.asked[host] >= before + 2, "two look-ups")


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(seeds, "SEEKING_SECONDS", 0.01)


@pytest.mark.asyncio
async def test_the_core_hears_of_each_change_once() -> None:
    process = Process("service.test:1", "10.0.0.9:1")
    await process.asked_again("service.test")
    assert process.told == [], "the name server does not know it yet"
    for numbers in (["10.0.0.1"], ["10.0.0.2", "10.0.0.1"], ["10.0.0.1", "10.0.0.2"]):
        process.names["service.test"] = numbers
        await process.asked_again("service.test")
    both = SeedResolved("service.test:1", ("10.0.0.1:1", "10.0.0.2:1"))
    assert process.told == [both], "one address is that of the seed itself"
    process.names["service.test"] = ["10.0.0.2"]
    await process.asked_again("service.test")
    assert process.told[1:] == [SeedResolved("service.test:1", ("10.0.0.2:1",))]
    process.names.clear()
    await process.asked_again("service.test")
    assert len(process.told) == 2, "the last known addresses serve"
    assert set(process.asked) == {"service.test"}
    process.background.stop()


@pytest.mark.asyncio
async def test_the_only_seed_of_equal_hosts_is_followed_closely() -> None:
    process = Process("service.test:1", finds_address=True)
    process.peers.up.add(b"member")
    for number in ("10.0.0.1", "10.0.0.2"):
        process.names["service.test"] = [number]
        await process.asked_again("service.test")
    assert [told.addresses for told in process.told] == [("10.0.0.1:1",), ("10.0.0.2:1",)]
    process.background.stop()


@pytest.mark.asyncio
async def test_look_ups_continue_while_a_member_is_reachable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(seeds, "SETTLED_SECONDS", 0.05)
    process = Process("service.test:1")
    process.peers.up.add(b"member")
    await process.asked_again("service.test")
    process.names["service.test"] = ["10.0.0.1", "10.0.0.2"]
    await until_async(lambda: process.told, "the addresses")
    process.background.stop()


@pytest.mark.parametrize("node_id", [b"", b"me"], ids=["client", "member"])
def test_losing_the_last_member_ends_the_long_pause_between_look_ups(node_id: bytes) -> None:
    """After all members had moved, a client called their old addresses for up to 30 seconds."""
    settings = Settings(seeds=("service.test:1",))
    state = Mock(node_id=node_id, peers=Peers(node_id), settings=settings)
    names, background, asked_at = Mock(known={}), Mock(), []

    def ask(host, then):
        asked_at.append(state.clock.monotonic())
        then()

    names.ask, state.clock.monotonic.return_value = ask, 0
    SeedLookUps(state, names, Mock()).start(background)
    *_, job = background.every.call_args.args
    for second in range(1, 60):
        state.clock.monotonic.return_value = second
        if 10 <= second < 13:
            state.peers.up.discard(b"member")
        else:
            state.peers.up.add(b"member")
        job()
    assert asked_at == [0, 1, 10, 11, 12, 13, 13 + seeds.SETTLED_SECONDS]


def test_a_worker_leaves_the_look_ups_to_its_member() -> None:
    assert not worker_state(dynamokv.NodeConfig(seeds=("service.test:1",))).seeds
