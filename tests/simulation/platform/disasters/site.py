"""The hosts of all regions, each with a supervisor that restarts its member."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from dynamokv.protocol.membership.health.judgement import MemberHealth, judge
from dynamokv.protocol.membership.phase import ENDED
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.types import Consistency
from tests.simulation.campaign.trees import differing_owners
from tests.simulation.platform.disasters.plan import REGIONS, DisasterPlan
from tests.simulation.platform.trace import Journal

PARTITIONS = 2
"""Few are enough, because each host owns all of them."""
RESTART_SECONDS = 3.0
"""The supervisor's pause after a start that was refused."""


@dataclass(eq=False)
class Host:
    """A machine and its data directory.

    Attributes:
        member: the latest, which may have ended.
        start_at: when the supervisor starts the next one.
        kept: the stores that were set aside in the directory, with a file ``KEEP``.
        messages: those that the operator has not read yet.
    """

    machine: Machine
    region: str
    member: Process | None = None
    start_at: float | None = None
    former_ring: tuple[str, ...] = ()
    kept: list[MemoryDisk] = field(default_factory=list)
    messages: list[str] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.machine.name

    @property
    def runs(self) -> bool:
        return self.member is not None and self.member.alive

    @property
    def record(self) -> RingRecord | None:
        return self.member and self.member.state.ring.topology

    @property
    def ring(self) -> bytes:
        return self.record.cluster_id if self.record else b""


class Site:
    """Production, and the copies of a drill.

    Attributes:
        ring: the id of the ring that was deployed.
        given_up: the ids of the members that the operator takes for lost.
        saved: the stores that the operator has put in a safe place.
    """

    def __init__(self, plan: DisasterPlan) -> None:
        self.plan = plan
        self.level = Consistency.LOCAL_QUORUM if plan.local else Consistency.QUORUM
        self.cluster = Cluster(plan.seed, memory=True)
        self.network = self.cluster.network
        self.network.latency.set(MILLISECOND // 10, 5 * MILLISECOND, tail=3)
        self.network.set_round_trip(plan.round_trip)
        self.journal = Journal(self.cluster)
        self.happened: Counter[str] = Counter()
        self.ring = b""
        self.given_up: set[bytes] = set()
        self.saved: list[MemoryDisk] = []
        self.copies: list[Host] = []
        self._skipped_ms = 0
        regions = REGIONS[: plan.regions]
        self.hosts = [self._host(f"{it}{k + 1}", it) for it in regions for k in range(plan.n)]
        # As in the guide: two seeds of the first region, and one of each other. Some seed survives
        # each disaster, because seeds that are all empty cannot tell that from a first deploy.
        named = self.hosts[:2] + self.hosts[:: plan.n] if plan.regions > 1 else self.hosts
        seeds = {host.machine.address for host in named}
        for host in self.hosts:
            host.machine.settings["seeds"] = tuple(sorted(seeds))

    def now(self) -> float:
        return self.cluster.now_ns / SECOND

    def skip_hours(self, hours: int) -> None:
        """Move all wall clocks. Timers do not notice, so ``remove_after`` is short."""
        self.journal.note(f"{hours} hours pass")
        self.happened["hours"] += hours
        self._skipped_ms += hours * 3_600_000
        for machine in self.cluster.machines.values():
            machine.clock.offset_ms = self._skipped_ms

    def copy(self, host: Host) -> Host:
        """A new machine with a snapshot of this one's disk, and without seeds."""
        copy = self._host(f"copy{len(self.cluster.machines)}", host.region)
        copy.machine.restore(host.machine.snapshot())
        self.journal.note(f"{copy.name} has a snapshot of {host.name}")
        self.copies.append(copy)
        return copy

    def start(self, hosts: list[Host]) -> None:
        spread = self.cluster.random.choice((0, 0, 3))
        for host in hosts:
            host.start_at = self.now() + spread * self.cluster.random.random()

    def stop(self, hosts: list[Host], *, cleanly: bool = False) -> None:
        for host in hosts:
            host.start_at = None
            if host.runs:
                self.journal.note(f"{host.name}: {'stops' if cleanly else 'loses power'}")
                (self.cluster.stop if cleanly else self.cluster.power_cut)(host.member)

    def erase(self, host: Host) -> None:
        """Delete the whole data directory of a host that is down."""
        self.journal.note(f"{host.name}: its directory is empty")
        host.machine.wipe()
        host.member, host.former_ring, host.kept, host.messages = None, (), [], []

    def health(self, host: Host) -> MemberHealth:
        return judge(host.member.core.life, self.level) if host.runs else MemberHealth("it is down")

    def why_not_whole(self) -> str:
        """What the ring lacks; empty if nothing."""
        if starting := [it.name for it in self.hosts if not (it.runs and it.member.ready)]:
            return f"{', '.join(starting)} cannot start"
        wanted = {host.member.state.node_id: MemberState.UP for host in self.hosts}
        for record in (host.record for host in self.hosts):
            if wanted != {member.node_id: member.state for member in record.members}:
                return "its members are not those of the hosts"
            if any(record.moves) or any(len(owners) < len(wanted) for owners in record.owners):
                return "partitions move, or lack owners"
        for host in self.hosts:
            if reason := self.health(host).reason:
                return f"{host.name}: {reason}"
        return next(differing_owners([host.member for host in self.hosts]), "")

    def supervise(self) -> None:
        """Collect the messages, and do what the runtime does about a refusal."""
        for host in self.hosts + self.copies:
            if member := host.member:
                host.messages += self.journal.take_log(member)
                if member.refused:
                    self._on_refusal(host, member)
            if host.start_at is not None and host.start_at <= self.now():
                self._open(host)

    def _host(self, name: str, region: str) -> Host:
        machine = self.cluster.machine(name, offset_ms=self._skipped_ms)
        self.network.place(machine.address, region=region)
        return Host(machine, region)

    def _open(self, host: Host) -> None:
        self.journal.note(f"{host.name}: starts")
        _, known = host.machine.open()
        former_ring = () if known.topology else host.former_ring
        host.start_at = None
        host.member = self.cluster.start(
            host.machine,
            region=host.region if self.plan.regions > 1 else "",
            n=self.plan.n,
            partitions=PARTITIONS,
            remove_after=self.plan.remove_after,
            finds_address=self.plan.finds_address,
            former_ring=former_ring,
            wait=not former_ring,
        )

    def _on_refusal(self, host: Host, member: Process) -> None:
        life, text = member.core.life, member.refused[0]
        self.stop([host], cleanly=True)
        member.refused.clear()
        if not (life.phase in ENDED and life.rejoins):
            self.journal.note(f"{host.name}: is refused: {text}")
            host.messages.append(text)
            host.start_at = self.now() + RESTART_SECONDS
            return
        # The manual calls a folder without KEEP safe to delete, so it is deleted at once.
        keep = not life.has_handed_over
        self.journal.note(
            f"{host.name}: sets its store aside, {'with' if keep else 'without'} KEEP"
        )
        self.happened["stores that were set aside"] += 1
        if keep:
            host.kept.append(host.machine.snapshot())
        host.machine.wipe()
        host.former_ring, host.start_at = life.ring_addresses, self.now()
