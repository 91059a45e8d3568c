"""A ring whose members and clients run in distant places, each of them a network namespace."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any, Final

from benchmarks.harness import stores, wan
from benchmarks.harness.wan import WideAreaNetwork
from dynamokv import AsyncNode, ClientConfig, DistributedKVStore
from dynamokv.bench.child import Child, Processes

PLACES: Final = {"zones": ("eu", "asia", "us"), "regions": ("eu", "us")}
"""Of each layout. The first founds the ring, and the callers are in the last."""

COPIES: Final = 3
FIRST_PORT: Final = 7401
POLL_SECONDS: Final = 0.1
PATIENCE_SECONDS: Final = 300.0
"""For a join, which may copy hundreds of megabytes on a busy machine."""


class World(Processes):
    """The places of a layout, ``round_trip`` seconds apart, after ``connect``.

    Attributes:
        network: the child whose subject is the ``WideAreaNetwork``.
        hosts, namespaces: of each place.
        members: those of each place. Their subject is an ``AsyncNode``.
    """

    network: Child

    def __init__(self, layout: str, round_trip: float) -> None:
        super().__init__()
        self.layout = layout
        self.round_trip = round_trip
        self.places = PLACES[layout]
        self.hosts = {place: f"10.77.{number}.1" for number, place in enumerate(self.places)}
        self.namespaces: dict[str, str] = {}
        self.members: dict[str, list[Child]] = {place: [] for place in self.places}
        self._setting = layout.removesuffix("s")
        self._ports = itertools.count(FIRST_PORT)
        self._seeds: tuple[str, ...] = ()

    async def connect(self) -> None:
        pairs = dict.fromkeys(itertools.combinations(self.places, 2), self.round_trip)
        self.network = await self.spawn(_network, pairs)
        for place, host in self.hosts.items():
            self.namespaces[place] = await self.network.run(WideAreaNetwork.attach, host, place)
        await self.network.run(_forward)

    async def found(self) -> None:
        """Start a member in each zone, or three in the first region."""
        places = self.places if self.layout == "zones" else self.places[:1] * COPIES
        self._seeds = tuple(map(self._new_address, places))
        founders = zip(places, self._seeds, strict=True)
        await asyncio.gather(*(self._start(*one, expect_members=COPIES) for one in founders))

    async def join(self, place: str, count: int = 1) -> None:
        await asyncio.gather(*(self._start(place, self._new_address(place)) for _ in range(count)))

    async def client(self, place: str) -> Child:
        """Its subject is a ``DistributedKVStore``."""
        settings = {"nodes": self._seeds, self._setting: place}
        return await self.spawn(_client, self.namespaces[place], settings)

    async def size(self) -> int:
        """The number of members, as the first one knows it."""
        return await self.members[self.places[0]][0].run(_size)

    async def is_settled(self) -> bool:
        """Whether all members are ready, and no partition moves."""
        for member in itertools.chain(*self.members.values()):
            if not await member.run(_is_settled):
                return False
        return True

    async def settle(self) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not await self.is_settled():  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS)

    def _new_address(self, place: str) -> str:
        return f"{self.hosts[place]}:{next(self._ports)}"

    async def _start(self, place: str, address: str, **more: Any) -> None:
        own = {"address": address, "data_dir": self.folder / address, self._setting: place}
        settings = {"seeds": self._seeds, "insecure": True, **own, **more}
        self.members[place].append(await self.spawn(_member, self.namespaces[place], settings))


@contextlib.asynccontextmanager
async def founded(layout: str, round_trip: float) -> AsyncIterator[World]:
    """A world whose ring has its founders."""
    async with World(layout, round_trip) as world:
        await world.connect()
        await world.found()
        yield world


# Subjects and jobs of the children.


@contextlib.contextmanager
def _network(round_trips: Mapping[tuple[str, str], float]) -> Iterator[WideAreaNetwork]:
    yield WideAreaNetwork(round_trips)


def _forward(network: WideAreaNetwork) -> None:
    threading.Thread(target=network.run, daemon=True).start()


@contextlib.asynccontextmanager
async def _member(namespace: str, settings: Mapping[str, Any]) -> AsyncIterator[AsyncNode]:
    wan.enter(namespace)
    async with AsyncNode(config=stores.node_config(settings), timeout=PATIENCE_SECONDS) as node:
        yield node


@contextlib.asynccontextmanager
async def _client(namespace: str, settings: Mapping[str, Any]) -> AsyncIterator[DistributedKVStore]:
    wan.enter(namespace)
    async with DistributedKVStore(config=ClientConfig(**settings)) as client:
        yield client


def _size(node: AsyncNode) -> int:
    return len(node.status()["members"])


def _is_settled(node: AsyncNode) -> bool:
    status = node.status()
    return bool(status["ready"]) and not status["changes"]
