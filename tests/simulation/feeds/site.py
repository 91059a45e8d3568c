"""The ring of a run, and what happens to its hosts."""

from __future__ import annotations

from itertools import count
from random import Random
from typing import Final
from unittest.mock import patch

from dynamokv.api.scopes import scope_of
from dynamokv.config import ClientConfig
from dynamokv.limits import MiB
from dynamokv.protocol.base.effects import Effect, Event, Ready
from dynamokv.testing import Ring, SimulatedClient, SimulatedNode
from dynamokv.testing.session import SimulatedSession
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from tests.simulation.catalogs import site
from tests.simulation.local_socket import LocalSocket, start_worker

LAYOUTS: Final = (
    *({"members": 1}, {"members": 2, "n": 1}, {"members": 3, "n": 2}),
    *({"members": 3}, {"members": 3, "read_lease": 0.5}),
    {"members": 4, "n": 2, "regions": ["eu", "eu", "us", "us"], "round_trip": 0.02},
)

VOLUME_BYTES: Final = 128 * MiB


class Site(site.Site):
    """A ring with one copy has real stores, whose blocks can be damaged. Any other has stores of
    rows, on volumes that can be filled."""

    def __init__(self, seed: int, random: Random) -> None:
        layout = random.choice(LAYOUTS)
        self._n, self.has_regions = min(layout["members"], layout.get("n", 3)), "regions" in layout
        self.has_volumes = self._n > 1
        cluster = _ClusterWithVolumes if self.has_volumes else Cluster
        with patch("dynamokv.testing.ring.Cluster", cluster):
            self.ring = Ring(seed=seed, partitions=site.PARTITIONS, **layout)
        self._random, self._worker_numbers = random, count(1)
        for it in self.ring:
            self._share(it.session.process)
        self.ring.cluster.watchers.append(self._share_once_ready)

    @property
    def _hosts(self):
        return self.ring.nodes

    def _share(self, member: Process) -> None:
        member.local_endpoint = LocalSocket(self.ring.cluster.local, member).endpoint

    def _share_once_ready(self, process: Process, _: Event | None, effects: list[Effect]) -> None:
        if not process.ready and process.committer and Ready in map(type, effects):
            self._share(process)

    def worker_of(self, member: SimulatedNode) -> SimulatedClient:
        """A new process that shares this member, as the worker of a web server does. It survives
        the member's restarts."""
        name, config = f"w{next(self._worker_numbers)}", ClientConfig(nodes=(member.address,))
        process = start_worker(self.ring.cluster, name, member.session.machine)
        session = SimulatedSession(member.session.run, process)
        self.ring.cluster.run_until(lambda: process.ready)
        return SimulatedClient(session, scope_of(config, process.clock), config)

    def abandon(self) -> bool:
        return not self.has_volumes and super().abandon()

    def fill(self, *, is_full: bool) -> None:
        """Other programs take all space of each volume, or give it back."""
        for it in self.ring:
            it.session.machine.other_bytes = VOLUME_BYTES * is_full
            it.session.process.later(0, it.session.process.bounded.measure)
        self.ring.advance(0.5)


class _ClusterWithVolumes(Cluster):
    def __init__(self, seed: int) -> None:
        super().__init__(seed, memory=True)

    def machine(self, name, **options):
        machine = super().machine(name, **options)
        machine.bytes_max, machine.other_bytes = VOLUME_BYTES // 2, 0
        return machine
