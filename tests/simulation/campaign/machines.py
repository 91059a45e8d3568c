"""The machines and users of one run, who of them is there, and when something is to happen.

Knows: machines and what runs on them. Must not know: what ends lives, and what begins them.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable
from itertools import combinations
from random import Random

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency, NodeId
from tests.simulation.campaign.borrowers import WANTED_KEYS
from tests.simulation.campaign.history import History
from tests.simulation.campaign.levels import Level
from tests.simulation.campaign.plan import Plan


class Machines:
    """Who is where.

    Attributes:
        machines: those of members that have come.
        coming: names of members that are still to come.
        clients: processes that own nothing.
        workers: processes that share the member of a machine.
        sites: their names, of one letter each; ``regions``: the same, unless they are zones.
        dropped: the regions that the operator has begun to drop.
        region_of: by the id of each member that there ever was; "" without regions.
        suspended: machines that sleep, on which nobody reads a clock.
        wanted: the names of the keys that all borrowers want (``borrowers.py``).
        happened: what came up, for the summary and the rare states.
        chaos: whether things go wrong now.
    """

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.random = Random(f"{plan.seed} world")
        self.cluster = Cluster(plan.seed, memory=not plan.has_files)
        self.network = self.cluster.network
        self.history = History(lambda: self.cluster.now_ns)
        self.history.has_regions = plan.has_regions
        self.happened: Counter[str] = Counter()
        self.chaos = False
        self.machines: list[Machine] = []
        self.coming: list[str] = [f"n{number + 1}" for number in range(plan.members)]
        self.clients: list[Process] = []
        self.workers: list[Process] = []
        self.sites = "".join(dict.fromkeys(plan.sites))
        self.regions = self.sites if plan.has_regions else ""
        self.dropped: list[str] = []
        self._site_by_name = dict(zip(self.coming, plan.sites, strict=False))
        self.region_of: dict[NodeId, str] = defaultdict(str)
        self.suspended: set[Machine] = set()
        self.wanted: deque[bytes] = deque(maxlen=WANTED_KEYS)
        for pair, ms in zip(combinations(self.sites, 2), plan.round_trips_ms, strict=False):
            self.network.set_round_trip(ms / 1_000, pair)

    @property
    def now_ns(self) -> int:
        """Virtual time."""
        return self.cluster.now_ns

    def members(self) -> list[Process]:
        """The running ones, in the order of their machines."""
        running = self.cluster.running
        return [running[machine.name] for machine in self.machines if machine.name in running]

    def users(self) -> list[Process]:
        """Who asks: clients, and the applications in which members live."""
        return [*self.clients, *self.members()]

    def callers(self) -> list[Process]:
        """The users and workers that can make a call now."""
        return [one for one in (*self.users(), *self.workers) if one.ready and not one.paused]

    def site_of(self, where: Process | Machine) -> str:
        """Its region or zone; "" in a layout without sites. A worker has that of its member."""
        return self._site_by_name.get((getattr(where, "host", None) or where).name, "")

    def place(self, machine: Machine, site: str) -> None:
        """Put a machine, with its present address, into a site, if the layout has any."""
        if site:
            self._site_by_name[machine.name] = site
            self.network.place(machine.address, region=site)

    def machines_in(self, site: str) -> list[Machine]:
        """Those of members."""
        return [machine for machine in self.machines if self.site_of(machine) == site]

    def addresses_in(self, site: str) -> list[str]:
        """All that it has had so far, and those of its members that are still to come."""
        had = [address for address, place in self.network.places.items() if place.site == site]
        return had + [f"{name}:1" for name in self.coming if self._site_by_name[name] == site]

    def serves(self, region: str, record: RingRecord | None) -> bool:
        """Whether a region has a copy of each partition in this record."""
        return record is not None and all(
            region in (self.region_of[owner] for owner in owners) for owners in record.owners
        )

    def level_of(self, caller: Process, level: int) -> Level:
        """What a level means in this process."""
        if not self.regions and level in (Consistency.LOCAL_QUORUM, Consistency.EACH_QUORUM):
            return Level(Consistency.QUORUM)
        return Level(level, self.site_of(caller) if level == Consistency.LOCAL_QUORUM else "")

    def process_on(self, machine: Machine) -> Process | None:
        """What runs there."""
        return self.cluster.running.get(machine.name)

    def all_ready(self) -> bool:
        """Whether all members are there, and count."""
        running = self.cluster.running
        if any(member.state.health.doubt.partitions for member in self.members()):
            return False
        return all(
            machine.name in running and running[machine.name].ready for machine in self.machines
        ) and all(client.ready for client in self.clients)

    def pick(self, random: Random) -> Process | None:
        """Some member."""
        members = self.members()
        return random.choice(members) if members else None

    def addresses(self) -> list[str]:
        """Of all processes, clients too."""
        return [*(m.address for m in self.machines), *(c.address for c in self.clients)]

    def seeds(self) -> tuple[str, ...]:
        """What people say of today: where the members are, and where those will be that come."""
        here = [machine.address for machine in self.machines]
        return (*here, *(f"{name}:1" for name in self.coming))

    def two_addresses(self, random: Random) -> tuple[str, str] | None:
        """Some pair of them."""
        addresses = self.addresses()
        if len(addresses) < 2:
            return None
        one, other = random.sample(addresses, 2)
        return one, other

    def record(self) -> RingRecord | None:
        """The newest one that a running member knows."""
        known = [m.state.ring.topology for m in self.members() if m.state.ring.topology is not None]
        return max(known, key=lambda record: record.epoch, default=None)

    def copies_now(self) -> int:
        """Of a key: as in the plan, or if ``n`` changes, the most that the newest record has."""
        record = self.record() if self.plan.changes_n else None
        return self.plan.copies if record is None else max(map(len, record.owners))

    def takers(self) -> list[Process]:
        """The running members to which partitions are moving."""
        record = self.record()
        moves = zip(record.owners, record.moves, strict=True) if record else ()
        new = {it for owners, move in moves if move for it in move.next_owners if it not in owners}
        return [it for it in self.members() if it.state.node_id in new]

    def is_settled(self) -> bool:
        """Whether every member has a place, no partition moves, and no member is to go."""
        return all(is_at_rest(member.state.ring.topology) for member in self.members())

    def all_whole(self) -> bool:
        """Whether all members run, in one ring in which nothing changes."""
        members = self.members()
        return (
            len(members) == len(self.machines)
            and all(member.ready for member in members)
            and len({member.state.ring.epoch for member in members}) == 1
            and self.is_settled()
            and {m.state.node_id for m in members} == set(members[0].state.ring.member_ids)
        )

    def everybody_knows(self) -> bool:
        """Whether all members run, and all users know the same ring."""
        users, members = self.users(), self.members()
        if len(members) < len(self.machines):
            return False
        known = members[0].state.ring.topology
        return (
            known is not None
            and all(user.state.ring.epoch == known.epoch for user in users)
            and {mb.node_id: mb.address for mb in known.members}
            == {member.state.node_id: member.address for member in members}
        )

    def after(self, seconds: float, action: Callable[[], None]) -> None:
        """Do this later."""
        self.cluster.schedule.after(nanoseconds(seconds), action)

    def during_chaos(self, seconds: float, action: Callable[[], None]) -> None:
        """Do this later, if things still go wrong then."""
        self.after(seconds, lambda: action() if self.chaos else None)


def is_at_rest(record: RingRecord | None) -> bool:
    """Whether no partition moves, and no member is to go."""
    if record is None or any(record.moves):
        return False
    return all(member.state is MemberState.UP for member in record.members)
