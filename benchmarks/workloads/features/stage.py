"""The processes of the stores, and the turns in which they play a case."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any, Final, NamedTuple

from benchmarks.harness import servers
from benchmarks.harness.calls import MICROSECONDS
from benchmarks.harness.cluster import free_ports
from benchmarks.workloads.features import caller, meter
from benchmarks.workloads.features.caller import Caller, Failure, perform
from benchmarks.workloads.features.outcome import OTHER, OURS, REDIS, Outcome, redis_interface
from benchmarks.workloads.features.scene import Case
from dynamokv.bench.child import Child, Processes

SETTLE_SECONDS: Final = 0.015
"""In this time after a turn, the last replica finishes its work."""

LONG_PREPARATION_SECONDS: Final = 0.5
"""A longer one writes enough to start flushes and compactions, which are no cost of the turn."""

BORROWING_TURNS: Final = 10
"""A loan takes a few turns to begin. Without this lead, chance would decide whether it counts."""

SET_UP_ATTEMPTS: Final = 3
COST_MIN: Final = 0.1
"""In microseconds. Less the idle rate, a very short turn could cost nothing."""


class Pace(NamedTuple):
    """The fields of ``Counts`` with these names."""

    rounds: int
    turn: float
    seconds: float
    watches: int


@dataclass(frozen=True, slots=True)
class Store:
    """``servers``: the processes that work for every caller."""

    folder: Path
    servers: Sequence[int]
    callers: Mapping[str, Child]


async def start_ring(processes: Processes, interfaces: Sequence[str]) -> Store:
    """Three members, of which two are callers, and the clients."""
    nodes = tuple(f"{servers.HOST}:{port}" for port in free_ports(3))
    common = {"seeds": nodes, "durability": "fsync"}
    hosts = [
        common | {"address": address, "data_dir": processes.folder / f"member-{number}"}
        for number, address in enumerate(nodes)
    ]
    members = await asyncio.gather(
        processes.spawn(caller.member, hosts[0]),
        processes.spawn(caller.async_member, hosts[1]),
        processes.spawn(caller.member, hosts[2]),
    )
    callers = {"member": members[0], "member-aio": members[1]}
    if "client" in interfaces:
        callers["client"] = await processes.spawn(caller.client, nodes)
    if "client-aio" in interfaces:
        callers["client-aio"] = await processes.spawn(caller.async_client, nodes)
    chosen = {it: callers[it] for it in interfaces}
    return Store(processes.folder, [member.pid for member in members], chosen)


async def start_redis(processes: Processes, interfaces: Sequence[str]) -> Store:
    ports = free_ports(3)
    parent = await processes.spawn(servers.durable_redis, processes.folder, ports, ports[0])
    address, wanted = f"{servers.HOST}:{ports[0]}", set(map(redis_interface, interfaces))
    openers: dict[str, Callable[[str], object]] = {
        "client": caller.redis_client,
        "client-aio": caller.async_redis_client,
    }
    callers = {it: await processes.spawn(openers[it], address) for it in sorted(wanted)}
    return Store(processes.folder, [parent.pid], callers)


class Stage:
    """Plays cases.

    Attributes:
        failures: each failed step, with its store and a line about it.
    """

    def __init__(self, stores: Mapping[str, Store], pace: Pace, seed: int) -> None:
        self.failures: list[tuple[str, Failure]] = []
        self._stores, self._pace, self._seed = stores, pace, seed
        callers = {child.pid for it in stores.values() for child in it.callers.values()}
        self._meter = meter.Meter(
            callers.union(*(it.servers for it in stores.values())), pace.watches
        )

    async def play(self, case: Case) -> Outcome:
        ready = await asyncio.gather(*(self._set_up(store, case) for store in self._stores))
        players = {player: prepares for it in ready for player, prepares in it.items()}
        # The two revisions take their turns through one interface right after each other.
        order = sorted(players, key=lambda player: player[1])
        turns = defaultdict[tuple[str, str], list[float]](list)
        await self._meter.wait_until_quiet()
        if case.rereads:
            await self._borrow(order, case)
        deadline = time.monotonic() + self._pace.seconds
        for _ in range(self._pace.rounds):
            for player in order:
                if (cost := await self._turn(*player, case, players[player])) is not None:
                    turns[player].append(cost)
            if time.monotonic() > deadline:
                break
        for player in order:
            await self._perform(*player, case, Caller.end)
        costs: dict[str, dict[str, float]] = {OURS: {}, OTHER: {}, REDIS: {}}
        for (store, interface), taken in turns.items():
            costs[store][interface] = max(COST_MIN, median(taken[1:] or taken))
        return Outcome(case, costs)

    async def _set_up(self, store: str, case: Case) -> dict[tuple[str, str], bool]:
        """The callers that are ready, and whether their turns have to be prepared."""
        ready, folder = {}, self._stores[store].folder
        for interface in self._stores[store].callers:
            for _ in range(SET_UP_ATTEMPTS if interface in case.interfaces else 0):
                arguments = (folder, case, self._seed, self._pace.rounds)
                result = await self._perform(store, interface, case, Caller.set_up, *arguments)
                if not isinstance(result, Failure):
                    ready[store, interface] = result
                    break
                if result.is_lacking:
                    return {}
        return ready

    async def _borrow(self, players: Sequence[tuple[str, str]], case: Case) -> None:
        """Let the rings' clients read until they have their loans."""
        clients = (it for it in players if it[0] != REDIS and it[1].startswith("client"))
        seconds = BORROWING_TURNS * self._pace.turn
        await asyncio.gather(*(self._perform(*it, case, Caller.turn, seconds) for it in clients))

    async def _turn(self, store: str, interface: str, case: Case, prepares: bool) -> float | None:
        """The microseconds of CPU time of one call, unless it has failed."""
        if prepares:
            began = time.monotonic()
            if isinstance(await self._perform(store, interface, case, Caller.prepare), Failure):
                return None
            await asyncio.sleep(3 * SETTLE_SECONDS)
            if time.monotonic() - began > LONG_PREPARATION_SECONDS:
                await self._meter.wait_until_quiet()
        pids = {self._stores[store].callers[interface].pid, *self._stores[store].servers}
        before = meter.read(pids)
        count = await self._perform(store, interface, case, Caller.turn, self._pace.turn)
        if isinstance(count, Failure):
            return None
        await asyncio.sleep(SETTLE_SECONDS)
        return float(self._meter.spent(before, meter.read(pids)) * MICROSECONDS / count)

    async def _perform(self, store: str, interface: str, case: Case, *job: Any) -> Any:
        result = await self._stores[store].callers[interface].run(perform, *job)
        if isinstance(result, Failure):
            text = f"{case.name}, in {job[0].__name__} of {interface}: {result.text:.200}"
            self.failures.append(
                (store, result._replace(text=case.name if result.is_lacking else text))
            )
        return result
