"""A simulated ring for the tests of an application: real members in virtual time, with faults on
demand.

    with Ring(3) as ring:
        ring.partition(["n1"], ["n2", "n3"])
        ring["n1"].put("cart", ["tea"], consistency="ONE")
        ring["n2"].put("cart", ["milk"], consistency="ONE")
        ring.heal()

Knows: the public API, the simulated cluster, and common mistakes of tests. Must not know: how a
call is made, or how a fault is simulated.

Rules:
    - The same seed gives the same run. Nothing depends on the clock or the load of this machine.
    - Time passes only during a wait: for a call, or in ``advance``, ``heal`` and ``restart``.
    - A mistake of a test is a ``UsageError`` that says what to write.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeAlias

from dynamokv.api import calls
from dynamokv.api.handles import Closing
from dynamokv.config import ClientConfig
from dynamokv.errors import JoinTimeout, UsageError
from dynamokv.runtime.startup.readiness import LINKS_GRACE_SECONDS
from dynamokv.testing.participants import Participants, Which
from dynamokv.testing.ring_nodes import SimulatedClient, SimulatedNode
from dynamokv.testing.ring_run import Run
from dynamokv.testing.ring_session import SimulatedSession
from dynamokv.testing.ring_settings import (
    LATENCY_NS,
    checked_count,
    checked_seconds,
    checked_seed,
    client_settings,
    config_of,
    machine_of,
    member_settings,
)
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine

HEAL_SECONDS: Final = 60.0
"""Timeout in virtual time. A member that is not up by then never will be."""


class Ring(Closing):
    """Members ``n1``, ``n2``, ... of one ring, each on a machine of its own.

    Args:
        members: number of members.
        seed: seed of all random choices.
        settings: settings of all members, as for ``dynamokv.join``, for example
            ``durability="interval"``. The environment and configuration files have no effect.

    Attributes:
        seed: as given.
        cluster: the underlying simulation, for faults that this class does not offer. It may change
            with any version.
    """

    def __init__(self, members: int = 3, *, seed: int = 0, **settings: Any) -> None:
        config = config_of(settings)
        names = [f"n{number + 1}" for number in range(checked_count(members))]
        self.seed = checked_seed(seed)
        self.cluster = cluster = Cluster(seed)
        cluster.network.latency.set(*LATENCY_NS)
        self._run = run = Run(cluster)
        self._sides: list[list[str]] = []
        self._config = config
        machines = [machine_of(cluster, name, config) for name in names]
        seeds = [machine.address for machine in machines]
        # Start all before any is ready, so that they found the ring together.
        self._participants = Participants([self._start(machine, seeds) for machine in machines])
        self._wait_until_linked()
        run.note("ring", f"founded by {', '.join(names)}")

    # --- who is there -----------------------------------------------------------------------------

    @property
    def nodes(self) -> tuple[SimulatedNode, ...]:
        """The members. One that has left, or was removed, is none any more."""
        return self._participants.nodes

    def __getitem__(self, which: int | str) -> SimulatedNode:
        """A member by its number, from 0, or by its name. Raises ``UsageError`` if there is
        none."""
        return self._participants.node(which)

    def __iter__(self) -> Iterator[SimulatedNode]:
        return iter(self.nodes)

    def __len__(self) -> int:
        return len(self.nodes)

    def client(
        self, nodes: Iterable[Which] | None = None, *, timeout: float = 10.0, **settings: Any
    ) -> SimulatedClient:
        """A connected client, as from ``dynamokv.connect`` or ``DistributedKVStore``. The first one
        is named ``c1``.

        Args:
            nodes: the members that it connects to first; by default all.
            timeout: seconds of virtual time to find the ring.
            settings: any other field of ``ClientConfig``.

        Raises:
            JoinTimeout: none of these members answered.
        """
        seconds = calls.milliseconds("timeout", timeout) / 1000
        known = [
            self._participants.place(which) for which in (self.nodes if nodes is None else nodes)
        ]
        config = ClientConfig.load(
            ClientConfig(
                nodes=tuple(place.address for place in known),
                cluster=self.nodes[0].config.cluster,
            ),
            **settings,
        )
        with self._run.busy():
            name = f"c{len(self._participants.clients) + 1}"
            process = self.cluster.client(name, *config.nodes, **client_settings(config))
            session = SimulatedSession(self._run, process)
            client = SimulatedClient(session, calls.scope_of(config, process.clock), config)
            self._participants.clients.append(client)
            session.serve(seconds)
        return client

    def add(self) -> SimulatedNode:
        """Let a new member join, with the settings of the others. Return it when it serves, with
        its share of the data. To let one go, call its ``leave()``.

        Raises:
            JoinTimeout: the ring did not take it within ``HEAL_SECONDS``.
        """
        with self._run.busy():
            participants = self._participants
            checked_count(len(self) + 1)
            name = f"n{len(participants.started) + 1}"
            seeds = [node.address for node in self.nodes]
            node = self._start(machine_of(self.cluster, name, self._config), seeds)
            participants.started.append(node)
            self._run.note(name, "joins")
            node.session.serve(HEAL_SECONDS)
            self._run.until(participants.all_linked, LINKS_GRACE_SECONDS)
        return node

    # --- faults -----------------------------------------------------------------------------------

    def partition(self, *groups: Iterable[Which]) -> None:
        """Partition the network: no message gets from one group to another. This replaces the last
        partition. Members and clients in no group reach all others. A single group is cut off from
        all other members.

        Members need about a second to notice (``advance(2)``). Until then they wait for answers
        that never arrive.
        """
        sides = self._participants.sides(groups)
        with self._run.busy():
            network = self.cluster.network
            self._sides = sides
            with self._run.silently():
                network.cuts.clear()
                network.partition(
                    *([self._participants.place(n).address for n in s] for s in sides)
                )
            self._run.note("ring", f"partition {_shown(sides)}")

    def crash(self, node: Which, *, power: bool = True) -> None:
        """Cut the power of a member's machine: writes that its ``durability`` had not made safe are
        lost. With ``power=False`` only the process is killed, which loses no acknowledged write."""
        session = self._participants.member(node)
        with self._run.busy():
            if session.state == "down":
                raise UsageError(f"{session.name} is down already: ring.restart() starts it")
            if power:
                with self._run.silently():
                    self.cluster.power_cut(session.process)
            else:
                self.cluster.kill(session.process)
            session.end_leases()
            self._run.note(session.name, "lost its power" if power else "was killed")

    def restart(self, node: Which) -> None:
        """Start a member on the contents of its disk, and wait until it serves. A running one is
        first stopped cleanly."""
        session = self._participants.member(node)
        with self._run.busy():
            session.stop()
            session.start()
            session.serve(HEAL_SECONDS)
            self._run.until(self._participants.all_linked, LINKS_GRACE_SECONDS)

    def pause(self, node: Which) -> None:
        """Suspend a process, as by SIGSTOP or on a swapping machine. Its messages wait. After about
        a second the other members count it as down."""
        session = self._participants.member(node)
        with self._run.busy():
            session.running()
            self.cluster.pause(session.process)
            self._run.note(session.name, "paused")

    def resume(self, node: Which) -> None:
        """Continue a paused process, which then handles all waiting messages."""
        session = self._participants.member(node)
        with self._run.busy():
            if session.state != "paused":
                raise UsageError(f"{session.name} is not paused, it is {session.state}")
            self.cluster.resume(session.process)
            self._run.note(session.name, "resumed")

    def heal(self) -> None:
        """End all faults: no partition, no pause, every member started. Then wait until all
        processes reach each other. From then on reads see what their level promises. Replicas that
        missed writes are repaired as in production, not by this method.

        Raises:
            JoinTimeout: not all were up within ``HEAL_SECONDS``.
        """
        with self._run.busy():
            self._run.note("ring", "heal")
            self._sides = []
            self.cluster.network.heal()
            for session in self._participants.sessions:
                if session.state == "paused":
                    self.cluster.resume(session.process)
            for node in self.nodes:
                if node.session.state == "down":
                    node.session.start()
            self._wait_until_linked()

    # --- time -------------------------------------------------------------------------------------

    @property
    def seconds(self) -> float:
        """Virtual time since the start of the members."""
        return self._run.seconds

    def advance(self, seconds: float) -> None:
        """Let virtual time pass, with all its events: links break, values expire, disks sync."""
        with self._run.busy():
            self.cluster.run(checked_seconds(seconds))

    # --- what it looks like -----------------------------------------------------------------------

    def status(self) -> dict[str, Any]:
        """The seed, the time, and the state of all members and clients, as plain data."""
        return {
            "seed": self.seed,
            "seconds": self.seconds,
            "partition": [list(side) for side in self._sides],
            "nodes": {node.name: self._participants.phase_of(node) for node in self.nodes},
            "clients": {
                client.name: self._participants.phase_of(client)
                for client in self._participants.clients
            },
        }

    def story(self) -> list[str]:
        """The state of all members and clients, and the last events, as text. Each event is a line
        that begins with its time in seconds."""
        places = self._participants.members_and_clients
        states = [f"{place.name} {place.session.state}" for place in places]
        if self._sides:
            states.append(f"partition {_shown(self._sides)}")
        head = f"seed {self.seed}, {self.seconds:.4f} s of virtual time: {', '.join(states)}"
        return [head, *self._run.log]

    def close(self) -> None:
        """Stop all processes. The ring, its members and its clients cannot be used any more."""
        with self._run.lock:
            for session in self._participants.sessions:
                session.stop()
            self._run.closed = True

    # --- inside -----------------------------------------------------------------------------------

    def _start(self, machine: Machine, seeds: list[str]) -> SimulatedNode:
        """Start a member on a new machine."""
        process = self.cluster.start(machine, **member_settings(self._config, seeds))
        scope = calls.scope_of(self._config, machine.clock)
        return SimulatedNode(SimulatedSession(self._run, process), scope, self._config)

    def _wait_until_linked(self) -> None:
        if not self._run.until(self._participants.all_linked, HEAL_SECONDS):
            raise JoinTimeout(f"not all are up after {HEAL_SECONDS} s: {self.status()['nodes']}")


RingFactory: TypeAlias = Callable[..., Ring]
"""The fixture ``dynamokv_ring``. It takes the arguments of ``Ring``, and uses the test's seed."""


def _shown(sides: list[list[str]]) -> str:
    return " | ".join(", ".join(side) for side in sides)
