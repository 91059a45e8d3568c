"""Periodic DNS look-ups of the seeds: they tell the core which processes a name stands for.

The service of an orchestrator has one name, and an address for each process. These change whenever
the orchestrator moves a process.

Rules:
    - A name with one IPv4 and one IPv6 address is one process in both families. So only the family
      with more addresses counts, IPv4 if there are as many of each.
    - A name with one address stands for itself. Its link looks it up (``transport/links.py``).
    - A name that has had several addresses stays shared, also while it has one. The others may be
      starting, and a process that took itself for the only one would found a ring alone.
    - Members stop once they are ready, because the ring's record has all addresses then. Clients
      continue.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dynamokv import limits
from dynamokv.addresses import spelled, split_address
from dynamokv.protocol.effects import SeedResolved
from dynamokv.transport.host_names import literal

if TYPE_CHECKING:
    from dynamokv.runtime.loop import Runtime

SEEKING_SECONDS = 1.0
SETTLED_SECONDS = 30.0
"""Time between two look-ups of a seed: while no member is reached, and while one is."""


class SeedLookUps:
    """The look-ups of one process.

    Attributes:
        told: by seed, the addresses that the core was last told. Only seeds whose hosts are names.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        seeds = runtime.state.settings.seeds
        names = [seed for seed in seeds if not literal(split_address(seed)[0])]
        self.told: dict[str, tuple[str, ...]] = {seed: (seed,) for seed in names}
        self._asked: set[str] = set()
        self._due = 0.0

    def start(self) -> None:
        """Look up all names now, and then periodically."""
        if self.told:
            for seed in self.told:
                self._tell(seed)  # the transport may know the name, and connect at once
            self._look_up()
            self.runtime.background.every("seeds", SEEKING_SECONDS, self._look_up)

    def _look_up(self) -> None:
        runtime = self.runtime
        now, is_member = runtime.loop.time(), runtime.committer is not None
        if now < self._due or (is_member and runtime.startup.done):
            return
        if runtime.state.up - {runtime.state.node_id}:
            self._due = now + SETTLED_SECONDS
        for seed in self.told.keys() - self._asked:
            self._asked.add(seed)
            runtime.transport.names.ask(split_address(seed)[0], partial(self._answered, seed))

    def _answered(self, seed: str) -> None:
        self._asked.discard(seed)
        if not self.runtime.closed:
            self._tell(seed)

    def _tell(self, seed: str) -> None:
        """Tell the core if the seed stands for other processes than before."""
        runtime = self.runtime
        found = processes(seed, runtime.transport.names.known.get(split_address(seed)[0], ()))
        is_shared = len(found) > 1 or self.told[seed] != (seed,)
        if found and is_shared and found != self.told[seed]:
            self.told[seed] = found
            runtime.executor.step(SeedResolved(seed, found))
            runtime.flush()


def processes(seed: str, numbers: tuple[str, ...]) -> tuple[str, ...]:
    """The addresses of the processes behind a seed whose host has these IP addresses."""
    port = split_address(seed)[1]
    families: tuple[list[str], list[str]] = ([], [])
    for number in numbers:
        families[":" in number].append(number)
    found = [f"[{n}]:{port}" if ":" in n else f"{n}:{port}" for n in max(families, key=len)]
    return tuple(sorted(map(spelled, found)))[: limits.MEMBERS_MAX]
