"""Simulated hosts for the platform: machines, their servers, and one DNS name for all of them."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from random import Random
from typing import Any, NamedTuple

from dynamokv import limits
from dynamokv.config import parsing
from dynamokv.ring.record import USUAL_VOTERS, MemberState
from dynamokv.runtime.process.seeds import SeedLookUps
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND, nanoseconds
from dynamokv.wire import messages as m
from dynamokv.wire.messages.loans import LoanGranted
from tests.platform.controller import Stuck
from tests.platform.manifest import Manifest, Probe
from tests.simulation.campaign.borrowers import WANTED_KEYS, make_eager
from tests.simulation.campaign.trees import differing_owners
from tests.simulation.platform.plan import Plan
from tests.simulation.platform.server import NO_TIMEOUT_MS, Server
from tests.simulation.platform.trace import STRANGE_CLUSTER, Trace

PORT = 7401
BLOCK_BYTES = 20_000
"""Of streams. As on a real link, a block delays the requests behind it only for a moment."""
TAKEOVER_SECONDS = 0.25
"""A worker that runs opens the member within this time."""


class FormerRing(NamedTuple):
    """The files ``ADDRESSES`` and ``HOME`` of a store that was set aside."""

    addresses: tuple[str, ...] = ()
    home: str = ""


class SimulatedHosts:
    """``tests.platform.controller.Hosts`` in virtual time."""

    def __init__(self, plan: Plan, manifest: Manifest) -> None:
        self.plan, self.manifest = plan, manifest
        self.cluster = Cluster(plan.seed, memory=not (plan.files or plan.heavy))
        self.cluster.network.latency.set(MILLISECOND // 10, 5 * MILLISECOND, tail=3)
        self.cluster.network.connect_ns = 50 * MILLISECOND
        self.trace = Trace(self.cluster)
        self.random = Random(f"{plan.seed} hosts")
        self.happened: Counter[str] = Counter()
        self.servers: dict[str, Server] = {}
        self.strangers: dict[str, Server] = {}
        self._hidden: Collection[str] = ()
        self._why_not_ready: dict[str, str] = {}
        self._free_numbers = self.random.sample(range(1, 255), 254)
        self.cluster.watchers.append(self._count_loans)
        self._wanted: deque[bytes] = deque(maxlen=WANTED_KEYS)
        self._former_rings: dict[Machine, FormerRing] = {}
        self._gone: set[str] = set()  # the addresses of discarded disks

    def now(self) -> float:
        return self.cluster.now_ns / SECOND

    def wait(self, seconds: float) -> None:
        self.cluster.run(seconds)

    def start(self, name: str, image: Any = None) -> None:
        address = self._new_address()
        if (machine := self.cluster.machines.get(name)) is None:
            machine = self.cluster.machine(name, address=address)
            machine.commit_latency.set(MILLISECOND // 5, 10 * MILLISECOND, tail=3)
        elif self.plan.new_addresses:
            machine.address = address
        if image is not None:
            disk, self._former_rings[machine] = image
            machine.restore(disk)
        self.servers[name] = Server(self, machine)

    def terminate(self, name: str) -> None:
        self.servers[name].terminate()

    def kill(self, name: str) -> None:
        self._server(name).kill()
        self.wait(self.cluster.network.notice_ns / SECOND)  # until its connections have closed

    def runs(self, name: str) -> bool:
        return self._server(name).runs

    def discard(self, name: str) -> None:
        (machine := self._server(name).machine).wipe()
        self._gone.add(machine.address)

    def probe(self, name: str, probe: Probe) -> bool:
        if probe is not self.manifest.readiness:
            return self.runs(name)
        self.trace.advice_in(status := self._server(name).why_not_ready())
        why = status.split(". ")[0]
        if why and why != self._why_not_ready.get(name):
            self.trace.note(f"{name}: fails {probe.path}: {why}")
        self._why_not_ready[name] = why
        if self.plan.new_addresses:
            self._remove_if_awaited(status)
        return not why

    def _remove_if_awaited(self, status: str) -> None:
        """A ring that has moved as a whole cannot tell a discarded member from its own original. So
        it admits nobody, until an operator follows its advice."""
        for address in sorted(self._gone):
            if f"may be a copy of the one at {address}," in status:
                self.happened["removals after a move of all hosts"] += 1
                request = m.ManageRequest(0, 0, NO_TIMEOUT_MS, m.Management.REMOVE, [address])
                for server in self.servers.values():
                    if server.runs and server.member and not server.why_not_ready():
                        server.member.request(request, together=True)
                        return

    def recycle(self, name: str) -> None:
        if self.plan.one_worker:
            self.reload(name)
        else:
            self.servers[name].replace_worker(TAKEOVER_SECONDS * self.random.random())

    def reload(self, name: str) -> None:
        self.servers[name].replace_worker(self.plan.load_seconds)

    def take_image(self, name: str) -> object:
        machine = self.servers[name].machine
        return machine.snapshot(), self._former_rings.get(machine, FormerRing())

    def hide(self, names: Collection[str]) -> None:
        self._hidden = names

    def start_stranger(self, name: str, at: str) -> None:
        former = self.servers[at].machine
        address, former.address = former.address, self._new_address()
        self.strangers[name] = Server(self, self.cluster.machine(name, address=address))

    def open_stream(self, name: str) -> None:
        self.servers[name].has_stream = True

    def has_member(self, name: str) -> bool:
        return not self.runs(name) or self.servers[name].member is not None

    def is_whole(self, names: Collection[str]) -> bool:
        return not self.why_not_whole()

    def recover(self, name: str, lost: Collection[str]) -> Callable[[], bool]:
        member = self.servers[name].member
        assert member is not None
        addresses = [self.servers[each].machine.address for each in lost]
        request = m.ManageRequest(0, 0, NO_TIMEOUT_MS, m.Management.RECOVER, addresses, 0, True)
        ticket = member.request(request, together=True)

        def is_done() -> bool:
            if type(reply := member.replies.get(ticket)) is m.Failed:
                raise Stuck(f"recover has failed: {reply.detail}")
            return reply is not None

        return is_done

    def why_not_whole(self) -> str:
        """What the ring lacks, in the eyes of the checker; empty if nothing."""
        servers, record = [each for each in self.servers.values() if each.runs], self.trace.latest
        members = [each.member for each in servers if each.member and not each.why_not_ready()]
        assert record is not None
        if len(members) < len(servers) or any(it.state.ring.epoch < record.epoch for it in members):
            return "a host is not ready, or has an old record"
        wanted = sorted((member.state.node_id, MemberState.UP) for member in members)
        if wanted != sorted((member.node_id, member.state) for member in record.members):
            return "its members are not those of the hosts"
        if any(record.moves) or record.replicas < min(record.n, len(members)):
            return "partitions move, or lack owners"
        if len(record.voters) < min(USUAL_VOTERS, (len(members) - 1) | 1):
            return "it has too few voters"
        return next(differing_owners(members), "")

    def has_majority_without(self, name: str) -> bool:
        """Whether all groups of owners and voters with this host have three members or more."""
        record = self.trace.latest
        assert record is not None
        groups = [record.voters, *record.owners, *(it.next_owners for it in record.moves if it)]
        small = {member for group in groups if len(group) < 3 for member in group}
        return all(self.trace.host_of(member) != name for member in small)

    def is_only_owner(self, name: str) -> bool:
        assert self.trace.latest is not None
        alone = (owners[0] for owners in self.trace.latest.owners if len(owners) == 1)
        return name in map(self.trace.host_of, alone)

    def _server(self, name: str) -> Server:
        return self.strangers.get(name) or self.servers[name]

    def _new_address(self) -> str:
        return f"10.0.0.{self._free_numbers.pop()}:{PORT}"

    # --- for servers ------------------------------------------------------------------------------

    def open_member(self, machine: Machine) -> Process:
        """Start a member with the example's URL, or a stranger, who is its own seed."""
        if machine.name in self.strangers:
            return self.cluster.start(machine, seeds=(machine.address,), cluster=STRANGE_CLUSTER)
        options, (former, home) = (
            self.manifest.options,
            self._former_rings.get(machine, FormerRing()),
        )
        if former and home != machine.address:
            former = (machine.address,)
        if former:
            engine, known = machine.open()
            machine.close(engine)
            former = () if known.topology else former
        member = self.cluster.start(
            machine,
            seeds=(f"{options['seeds']}:{PORT}",),
            former_ring=former,
            wait=not former,
            finds_address=True,
            remove_after=parsing.seconds(options["remove_after"]),
            leave_on_exit=self.plan.leaves,
            read_lease=limits.READ_LEASE_SECONDS,
            read_loans=True,
            **({"lease_reads_min": 1} if self.plan.borrows else {}),
            partitions=self.plan.partitions,
            stream_rows_min=1,
            grace_period=self.manifest.grace_period,
            stream_block_bytes=BLOCK_BYTES,
        )
        if self.plan.borrows:
            make_eager(member, self._wanted, lambda: True)
        member.state.load.queue_delay.more_waits = lambda: bool(member.waiting)
        resolver: Any = _Resolver(self, member)
        SeedLookUps(member.state, resolver, member.feed).start(resolver)
        return member

    def look_up(self) -> tuple[str, ...]:
        """What DNS lists: the hosts that run, ready or not."""
        servers = (self.servers | self.strangers).values()
        listed = [each.machine for each in servers if each.runs and each.name not in self._hidden]
        return tuple(machine.address.removesuffix(f":{PORT}") for machine in listed)

    def _count_loans(self, _: Process, event: object, effects: object) -> None:
        if type(grant := getattr(event, "message", None)) is LoanGranted:
            self.happened["lent copies"] += len(grant.names)

    def set_aside(self, machine: Machine, former_ring: Iterable[str]) -> None:
        self.happened["members that joined again"] += 1
        machine.wipe()
        self._former_rings[machine] = FormerRing(tuple(former_ring), machine.address)


class _Resolver:
    """What ``SeedLookUps`` needs of a runtime. While DNS fails, it keeps the last answer."""

    def __init__(self, hosts: SimulatedHosts, member: Process) -> None:
        self._hosts, self._member = hosts, member
        self._known: dict[str, tuple[str, ...]] = {}

    @property
    def known(self) -> dict[str, tuple[str, ...]]:
        if numbers := self._hosts.look_up():
            self._known[self._hosts.manifest.options["seeds"]] = numbers
        return self._known

    def ask(self, name: str, then: Callable[[], None]) -> None:
        self._member.later(MILLISECOND, then)

    def every(self, name: str, seconds: float, action: Callable[[], None]) -> None:
        def repeat() -> None:
            action()
            self.every(name, seconds, action)

        self._member.later(nanoseconds(seconds), repeat)
