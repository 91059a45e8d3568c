"""Rings whose members change while an application writes, in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.node import MemberNode
from dynamokv.ring.record import MovePhase, RingRecord
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import VACANT, Management
from tests.testing.simulation.clusters import put, values

SECONDS = 60.0
"""Changes of small rings take less."""

KEYS = 30


def record_of(process: Process) -> RingRecord:
    """The topology that a member knows."""
    topology = process.state.ring.topology
    assert topology is not None
    return topology


def core_of(process: Process) -> MemberNode:
    """The core of a member."""
    assert isinstance(process.core, MemberNode)
    return process.core


def phases(process: Process) -> set[MovePhase]:
    """The phases of the moves that a process knows."""
    topology = process.state.ring.topology
    return {move.phase for move in topology.moves if move} if topology is not None else set()


class ChangingRing:
    """A ring of n1, n2 and so on, on disks that are dicts.

    Attributes:
        members: those that run and are ready.
        written: the last acknowledged value of each key.
        rejects_cuts: a cut refuses connections, as a firewall may. Otherwise it is silent.
    """

    def __init__(self, count: int = 3, *, seed: object = 0, **settings: Any) -> None:
        self.cluster = Cluster(seed, memory=True)
        self.settings = {"seeds": ("n1:1", "n2:1", "n3:1"), **settings}
        self.members = self.cluster.ring(count, **settings)
        self.written: dict[str, str] = {}
        self._count = 0
        self._tickets = 0
        self.rejects_cuts = False
        self.cluster.watchers.append(self._refuse_connections)
        self.write(KEYS)

    def _refuse_connections(self, process: Process, _: object, effects: list[e.Effect]) -> None:
        """Play the hosts, which refuse connections where no process listens."""
        network = self.cluster.network
        for effect in effects:
            if type(effect) is e.Connect and effect.address.startswith(VACANT):
                address = effect.address.removeprefix(VACANT)
                is_cut = (process.address, address) in network.cuts
                if self.rejects_cuts if is_cut else not network.is_taken(address):
                    process.later(0, partial(process.feed, e.PeerUp(effect.peer)))

    # --- what the application does ----------------------------------------------------------------

    def write(self, count: int = 1) -> None:
        """Write the next keys at QUORUM, each through another member."""
        for _ in range(count):
            self._count += 1
            key, value = f"key {self._count % KEYS}", f"value {self._count}"
            put(self.cluster, self.members[self._count % len(self.members)], key, value)
            self.written[key] = value

    def until(self, done: Callable[[], bool], seconds: float = SECONDS) -> None:
        """Write until this is so. No write may fail."""
        end_ns = self.cluster.now_ns + round(seconds * 1e9)
        while not done():
            assert self.cluster.now_ns < end_ns, f"not within {seconds} simulated seconds"
            self.write()
            self.cluster.run(0.02)

    def check(self) -> None:
        """Every acknowledged value is read at QUORUM, through whichever member."""
        assert self.written
        for number, (key, value) in enumerate(self.written.items()):
            reader = self.members[number % len(self.members)]
            assert values(self.cluster, reader, key) == [value], (key, reader.name)

    # --- changes ----------------------------------------------------------------------------------

    def start(self, name: str, **settings: Any) -> Process:
        """A process on an empty disk asks for a place."""
        return self.cluster.member(name, **{**self.settings, **settings})

    def join(self, *names: str, **settings: Any) -> list[Process]:
        """These processes join, at once, under writes."""
        newcomers = [self.start(name, **settings) for name in names]
        self.until(lambda: all(newcomer.ready for newcomer in newcomers))
        self.members += newcomers
        return newcomers

    def call(
        self, process: Process, action: Management, *members: str, accept_loss: bool = False
    ) -> int:
        """Begin a management call at this member."""
        self._tickets += 1
        ticket = 10**6 + self._tickets
        request = m.ManageRequest(0, 0, 0, action, list(members), 0, accept_loss)
        process.feed(e.Manage(ticket, request))
        return ticket

    def result(self, process: Process, ticket: int, seconds: float = SECONDS) -> Any:
        """What a management call returns, or the text of its error."""
        self.cluster.run_until(lambda: ticket in process.replies, seconds)
        reply = process.replies.pop(ticket)
        if type(reply) is m.Failed:
            return reply.detail
        assert type(reply) is m.StatusReply
        return codec.decode(reply.document)

    def leave(self, *leaving: Process) -> None:
        """These members leave, at once, under writes through the others."""
        self.members = [member for member in self.members if member not in leaving]
        tickets = [self.call(one, Management.LEAVE, one.address) for one in leaving]
        pairs = list(zip(leaving, tickets, strict=True))
        self.until(lambda: all(ticket in process.replies for process, ticket in pairs))
        for process, ticket in pairs:
            assert self.result(process, ticket) == {}
            self.cluster.stop(process)

    def kill(self, *processes: Process) -> None:
        """These processes end; their disks stay."""
        for process in processes:
            self.cluster.kill(process)
        self.members = [member for member in self.members if member not in processes]

    def back(self, process: Process, **settings: Any) -> Process:
        """Start a process again, on its disk."""
        return self.cluster.start(process.machine, **settings)

    # --- looking ----------------------------------------------------------------------------------

    def leader(self) -> Process:
        """The member that proposes changes, as the others see it."""
        ids = {member.state.leader() for member in self.members}
        (leader,) = [member for member in self.members if {member.state.node_id} == ids]
        return leader

    def settled(self, members: Iterable[Process] | None = None) -> bool:
        """Whether the running members agree on a topology in which nothing moves."""
        records = {record_of(member) for member in members or self.members}
        return len(records) == 1 and not any(records.pop().moves)


def in_order(ring: ChangingRing) -> list[Process]:
    """The voters in the order in which they lead, then the other members."""
    voters = record_of(ring.members[0]).voters
    return sorted(ring.members, key=lambda m: (m.state.node_id not in voters, m.state.node_id))


def fill(ring: ChangingRing, member: Process, error: str = "no space left") -> None:
    """The application goes on through the other members."""
    assert isinstance(member.machine.disk, MemoryDisk)
    member.machine.disk.failing = error
    ring.members = [other for other in ring.members if other is not member]
