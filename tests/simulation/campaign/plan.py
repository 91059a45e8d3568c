"""What one seed turns on: a plan is data, so that it can be printed, pasted into a test, and made
smaller.

Rules:
    - Swarm testing (Groce and others, ISSTA 2012): each seed has a random part of the faults, at
      random strength, so that one does not hide what another would show.
    - Everything random in a run comes from the plan's seed, by a stream for each thing. So to take
      something out of a plan leaves the rest as it was; and a new family, or a new setting that is
      drawn from a stream of its own, leaves what the seeds were before.
    - A seed is *lossy* when something in it destroys what was acknowledged. Those are few, because
      less can be demanded of them.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace
from enum import Enum
from random import Random
from typing import Any, Final

from dynamokv.limits import SCAN_PAGE_ITEMS, KiB, MiB
from dynamokv.storage.lsm.options import Compaction, Compression, LSMOptions
from dynamokv.types import Durability
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults import FAMILIES

LOSSY_SHARE: Final = 0.25
"""Of all seeds."""

CHANGES_SHARE: Final = 0.6
"""Of all seeds, so many change the ring while everything goes wrong."""

CHANGE_SHARE: Final = 0.4
"""Of those, so many have each kind of change."""

NO_GRACE_SECONDS: Final = 1e6
"""Nothing is forgotten: longer than any run."""

SECONDS: Final = 8.0
OPERATIONS_PER_SECOND: Final = 50.0

ATOMIC_SECONDS: Final = 3.0
ATOMIC_PER_SECOND: Final = 8.0
"""The same, where atomic keys are what a run is about."""

EARLIER_SHARE: Final = 0.1
"""The share of seeds in which one member runs a release without read leases, or without loans."""

LOANS_SHARE: Final = 0.85
"""Of the seeds with read leases."""

LEASE_RINGS: Final = (*[(3, 3)] * 6, *[(4, 3)] * 4, (3, 2), (4, 2), (3, 1), (4, 4), (5, 5))
"""The members and ``n`` of the short runs of read leases."""

LEASE_FAULTS: Final = {
    **dict.fromkeys(("held messages", "clock rates", "one-way cut", "clock freeze"), 0.6),
    **dict.fromkeys(("isolation", "quick restart", "suspension"), 0.25),
    **dict.fromkeys(("absent owner", "failing borrower"), 0.4),
    **dict.fromkeys(("partition", "slow links", "pause", "kill", "clean restart"), 0.3),
    **dict.fromkeys(("loss", "reordering", "very late", "duplication", "broken links"), 0.2),
    **dict.fromkeys(("slow disk", "join", "leave", "lost member"), 0.25),
    **dict.fromkeys(("failing writes", "wiped disk", "older copy", "young deaths"), 0.1),
}
"""The faults of the short runs of read leases, and the greatest share of runs that have each."""

REMOVAL_FAULTS: Final = {
    **dict.fromkeys(("long cut", "long outage", "destroyed host"), 0.4),
    **dict.fromkeys(("flapping", "long pause", "join"), 0.25),
    **dict.fromkeys(("leave", "killed proposer", "one-way cut", "kill", "damaged log"), 0.1),
    **dict.fromkeys(("loss", "reordering", "very late", "duplication", "broken links"), 0.1),
}
"""The same for the runs of ``remove_after``."""

BOUNDS: Final = ((120_000,), (120_000,), (120_000, 200_000), (120_000, None, 150_000))
"""Some fifteen pages fit (``cache_users.py``)."""

BOUNDED_FAULTS: Final = {
    **dict.fromkeys(("partition", "one-way cut", "kill", "held messages", "reordering"), 0.4),
    **dict.fromkeys(("loss", "very late", "duplication", "slow links", "broken links"), 0.2),
    **dict.fromkeys(("pause", "clean restart", "power cut", "slow disk", "late loops"), 0.2),
    **dict.fromkeys(("join", "leave", "lost member", "wiped disk", "older copy"), 0.15),
    **dict.fromkeys(("clock offset", "clock jump", "abandoned requests", "stale contexts"), 0.15),
}
"""The same for the runs of bounded members, whose disks have rows and no files."""

DISK_FAULTS: Final = {
    **dict.fromkeys(("power cut", "crash in apply", "slow disk"), 0.25),
    **dict.fromkeys(("power cut everywhere", "kill", "clean restart", "full disk"), 0.12),
    **dict.fromkeys(("partition", "reordering", "loss", "pause", "join", "leave"), 0.08),
}
"""The same for the runs of slow and hanging disks that have several faults."""

HOT_KEY_FAULTS: Final = {
    **dict.fromkeys(("loss", "reordering", "slow links", "slow disk", "late loops"), 0.3),
    **dict.fromkeys(("power cut everywhere", "partition", "one-way cut", "held messages"), 0.15),
    **dict.fromkeys(("clean restart", "broken links", "abandoned requests"), 0.15),
}
"""The same for the runs of hot keys, besides the power cuts and moves that all of them have."""

STALLS: Final = (
    *[("hanging disk", True), ("hanging disk", False), ("hanging disks", False)] * 3,
    *[("all disks slow", True), ("all disks slow", False)],
)
"""Those runs take these in turn: a stall, and whether it is the only fault. If it is, calls have to
succeed beside it (``stalls.py``)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """One run.

    Attributes:
        newcomers: machines that may join beside the members.
        grows: the ring begins with one member, the others join it one by one; otherwise all found
            it together.
        latency_us: of a frame, at least and at most.
        disk_us: until a batch of writes is on the disk.
        cold_share: of the rows that requests need, those that have to be read from the disk.
        cold_read_ms: the longest that such a read takes.
        tree_journal_bytes: unless 0, even small trees are saved, with a journal of this size.
        tombstone_grace: seconds before a delete may be forgotten.
        tree_check_interval: seconds between two partitions that a member compares with its store.
        sessions: users whose requests each go to another process than the last.
        gathers: applications that make many calls at one moment.
        crowds: processes that have many concurrent callers at the same time.
        atomic_users: users of atomic keys.
        lock_users: users of locks and elections.
        watchers: users of ``watch`` and ``wait``.
        copy_readers: processes that read from local copies.
        set_users: users of sets.
        subscribers: users of ``subscribe``. With any, all processes publish.
        workers: processes that share a member, which is taken over now and then.
        direct_calls: clients and workers send single requests past their cores.
        listings: applications that list all keys, again and again.
        touches: applications that extend the expiry of values.
        read_lease: the term, in seconds; with 0, there are no read leases.
        read_loans: clients and members borrow the keys that they do not own.
        lease_readers: read-heavy users of a few keys, who also look into all tables of copies.
        lease_write_share: of their calls. With few writes, a stale copy lasts long.
        begins_with_leases: the members hold their leases when the chaos begins.
        earlier_releases: members of feature level ``earlier_level``, until they are upgraded.
        remove_after: the setting of all members, in seconds; with 0, operators remove them.
        bounds: on the stores, in bytes, which the machines take in turn; None is no bound.
        cache_users: writers of marked pages. With any, the other users mark most values too.
        clear_users: users of a cache that is cleared again and again.
        early_evictions: members also evict values that are in use, whatever room they have.
        both_paths: the chaos is played again, with and without the fast path of usual requests,
            and has to be the same.
        values_bytes: the largest value.
        stream_block_bytes: of first copies; with 0, they are made row by row.
        hint_bytes: that a member keeps for another one.
        families: what goes wrong, and how much: 1.0 is the usual strength.
        heals: the run goes on after the chaos.
        aftermath: what the ring does long after it has healed is looked at as well.
    """

    seed: int
    members: int = 3
    newcomers: int = 0
    n: int = 3
    grows: bool = False
    clients: int = 1
    partitions: int = 8
    sibling_cap: int = 64
    in_flight_max: int = 1024
    hint_bytes: int = 4 * MiB
    scan_page_items: int = SCAN_PAGE_ITEMS
    stream_block_bytes: int = 0
    hedge_after: float = 0.03
    fast_path: bool = True
    one_round_trip: bool = True
    both_paths: bool = False
    durability: Durability = Durability.FSYNC
    latency_us: tuple[int, int] = (100, 1_000)
    notice_us: int = 1_000
    disk_us: int = 300
    cold_share: float = 0.0
    cold_read_ms: int = 5
    tree_journal_bytes: int = 0
    tombstone_grace: float = NO_GRACE_SECONDS
    tree_check_interval: float = 30.0
    store: LSMOptions = field(default_factory=LSMOptions)
    hot_keys: int = 3
    cold_keys: int = 50
    sessions: int = 0
    gathers: int = 0
    crowds: int = 0
    atomic_users: int = 0
    lock_users: int = 0
    watchers: int = 0
    copy_readers: int = 0
    set_users: int = 0
    subscribers: int = 0
    workers: int = 0
    direct_calls: bool = False
    listings: int = 0
    touches: int = 0
    read_lease: float = 0.0
    read_loans: bool = False
    lease_readers: int = 0
    lease_write_share: float = 0.25
    begins_with_leases: bool = False
    earlier_releases: int = 0
    earlier_level: int = 2
    remove_after: float = 0.0
    bounds: tuple[int | None, ...] = ()
    cache_users: int = 0
    clear_users: int = 0
    early_evictions: bool = False
    values_bytes: int = 32
    budget_ms: int = 1_500
    operations_per_second: float = OPERATIONS_PER_SECOND
    seconds: float = SECONDS
    families: tuple[tuple[str, float], ...] = ()
    heals: bool = True
    aftermath: bool = True

    @property
    def kinds(self) -> list[type[Family]]:
        """What goes wrong, as classes."""
        return [FAMILIES[name] for name, _ in self.families]

    @property
    def has_stalls(self) -> bool:
        """Whether disks hang, or are slow enough to count as stalled."""
        return any(kind.for_disks for kind in self.kinds)

    @property
    def durable(self) -> bool:
        """Whether what is acknowledged survives all that this plan does."""
        if any(kind.lossy for kind in self.kinds):
            return False
        cut = any(kind.loses_unsynced for kind in self.kinds)
        return self.durability is Durability.FSYNC or not cut

    @property
    def for_atomic_keys(self) -> Plan:
        """The same faults and changes, as far as they spare what is acknowledged, but a short run
        with users of atomic keys and locks alone: many more of their histories in the same time."""
        return replace(
            self,
            partitions=8,
            store=LSMOptions(),
            hot_keys=1,
            cold_keys=0,
            sessions=0,
            gathers=0,
            atomic_users=6,
            watchers=0,
            copy_readers=0,
            set_users=0,
            subscribers=0,
            listings=0,
            touches=0,
            lease_readers=0,
            begins_with_leases=self.read_loans and not self.grows,
            operations_per_second=ATOMIC_PER_SECOND,
            seconds=ATOMIC_SECONDS,
            tree_check_interval=30.0,
            families=tuple(each for each in self.families if not FAMILIES[each[0]].lossy),
            durability=Durability.FSYNC,
            both_paths=False,
            aftermath=False,
        )

    @property
    def with_power_cuts(self) -> Plan:
        """The same run, in which one machine loses its power now and then, or all of them do."""
        cuts = {"power cut": 1.0, "power cut everywhere": 1.0}
        return replace(self, families=tuple((cuts | dict(self.families)).items()))

    def __str__(self) -> str:
        """As Python source: what differs from the defaults."""
        return as_source(self, Plan(seed=-1))


def draw(
    seed: int, seconds: float = SECONDS, operations_per_second: float = OPERATIONS_PER_SECOND
) -> Plan:
    """The plan of a seed."""
    random = Random(f"{seed} plan")
    members = random.choice((3, 3, 3, 4, 5, 5, 6))
    grows = random.random() < 0.25
    lossy = random.random() < LOSSY_SHARE
    share = random.choice((0.1, 0.2, 0.35))
    changes = Random(f"{seed} plan changes").random() < CHANGES_SHARE
    families = _draw_families(seed, share, lossy=lossy, changes=changes)
    members = random.choice((3, 3, 4, 5, 6)) if grows else members
    synced = not lossy or random.random() < 0.5
    leases = Random(f"{seed} plan leases")
    read_lease = leases.choice((0.0, 0.25, 0.5, 0.5, 1.0))
    return Plan(
        seed=seed,
        members=members,
        newcomers=Random(f"{seed} plan newcomers").choice((1, 2, 3)) if changes else 0,
        n=members if grows else random.choice((3, 3, 3, min(members, 5), 2)),
        grows=grows,
        clients=random.choice((1, 2, 3)),
        # With many, their roots are compared at once.
        partitions=random.choice((8, 16)) * Random(f"{seed} plan partitions").choice((1, 1, 4)),
        sibling_cap=random.choice((4, 64, 64)),
        in_flight_max=random.choice((8, 1024, 1024, 1024)),
        scan_page_items=Random(f"{seed} plan pages").choice((1, 4, 16, SCAN_PAGE_ITEMS)),
        stream_block_bytes=Random(f"{seed} plan streams").choice((0, 64, 64, 1024)),
        hedge_after=random.choice((0.005, 0.03, 1.0)),
        durability=Durability.FSYNC if synced else random.choice(tuple(Durability)),
        latency_us=random.choice(((500, 500), (100, 1_000), (100, 20_000))),
        notice_us=random.choice((500, 5_000, 200_000)),
        disk_us=random.choice((50, 300, 3_000, 20_000)),
        store=_draw_store(random),
        hot_keys=random.choice((2, 3, 4)),
        cold_keys=random.choice((0, 10, 50)),
        sessions=Random(f"{seed} plan sessions").choice((0, 0, 2, 4)),
        gathers=Random(f"{seed} plan gathers").choice((0, 0, 1)),
        atomic_users=Random(f"{seed} plan atomic").choice((0, 1, 3)),
        lock_users=Random(f"{seed} plan locks").choice((0, 0, 5)),
        watchers=Random(f"{seed} plan watchers").choice((0, 4)),
        copy_readers=Random(f"{seed} plan copies").choice((0, 0, 2)),
        set_users=Random(f"{seed} plan sets").choice((0, 0, 3)),
        subscribers=Random(f"{seed} plan subscribers").choice((0, 0, 4)),
        workers=Random(f"{seed} plan workers").choice((0, 0, 0, 1, 2)),
        direct_calls=Random(f"{seed} plan direct").random() < 0.5,
        listings=Random(f"{seed} plan listings").choice((0, 0, 1)),
        touches=Random(f"{seed} plan touches").choice((0, 0, 1)),
        read_lease=read_lease,
        lease_readers=leases.choice((0, 1, 2)) if read_lease else 0,
        earlier_releases=int(leases.random() < EARLIER_SHARE),
        earlier_level=leases.choice((2, 7)),
        read_loans=bool(read_lease) and leases.random() < LOANS_SHARE,
        values_bytes=random.choice((16, 64, 600)),
        budget_ms=random.choice((300, 1_500, 1_500)),
        operations_per_second=operations_per_second,
        seconds=seconds,
        families=tuple(families),
        tombstone_grace=Random(f"{seed} grace").choice((0.3, 1.0, 3.0, NO_GRACE_SECONDS)),
        tree_check_interval=random.choice((0.1, 1.0, 30.0)),
        hint_bytes=random.choice((300, 3 * KiB, 4 * MiB, 4 * MiB)),
    )


def _draw_families(
    seed: int, share: float, *, lossy: bool, changes: bool
) -> list[tuple[str, float]]:
    families = []
    for name, family in FAMILIES.items():
        often = CHANGE_SHARE if family.changes_ring else share
        dice = Random(f"{seed} plan {name}")
        drawn, strength = dice.random() < often, dice.choice((0.3, 1.0, 1.0, 3.0))
        # A row that cannot be read holds up every newcomer, until something refills it.
        fits = not family.damages if changes else not family.changes_ring
        if drawn and fits and (lossy or not family.lossy) and not family.is_special():
            families.append((name, strength))
    if any(FAMILIES[name].lossy for name, _ in families):
        families = [each for each in families if not FAMILIES[each[0]].spares_quorums]
    for alone in [name for name, _ in families if FAMILIES[name].alone][:1]:
        families = [it for it in families if it[0] == alone or not FAMILIES[it[0]].spares_quorums]
    return families


def draw_for_leases(seed: int) -> Plan:
    """A short run that is about read leases: many more of their histories in the same time."""
    random = Random(f"{seed} plan for leases")
    # Under many faults, few tables are open. So most runs have hardly any but those for leases.
    others = random.choice((0.2, 0.2, 1.0))
    scale = {it: 1.0 if FAMILIES[it].for_leases else others for it in LEASE_FAULTS}
    names = [it for it, share in LEASE_FAULTS.items() if random.random() < share * scale[it]]
    if "suspension" in names:
        # A machine notices a suspension by its wall clock.
        names = [name for name in names if name != "clock freeze"]
    # After a start, a member waits half a second for its witnesses, which outlasts a short lease.
    terms = (0.5, 1.0, 1.0) if "quick restart" in names else (0.2, 0.2, 0.5)
    for alone in [name for name in names if FAMILIES[name].alone][:1]:
        names = [name for name in names if name == alone or not FAMILIES[name].spares_quorums]
    members, n = random.choice(LEASE_RINGS)
    if n == 1:
        names = [name for name in names if not FAMILIES[name].spares_quorums]
    return Plan(
        seed=seed,
        members=members,
        newcomers=2,
        n=n,
        partitions=4,
        latency_us=random.choice(((100, 1_000), (100, 5_000), (100, 20_000))),
        notice_us=random.choice((500, 200_000, 2_000_000)),
        disk_us=random.choice((50, 300, 3_000)),
        tombstone_grace=random.choice((1.0, NO_GRACE_SECONDS, NO_GRACE_SECONDS)),
        hot_keys=1,
        cold_keys=0,
        set_users=random.choice((0, 0, 0, 0, 1)),
        workers=random.choice((0, 0, 0, 1)),
        direct_calls=random.random() < 0.5,
        read_lease=random.choice(terms),
        lease_readers=8,
        begins_with_leases=random.random() < 0.8,
        lease_write_share=random.choice((0.1, 0.25, 0.5)),
        earlier_releases=int(random.random() < EARLIER_SHARE),
        earlier_level=random.choice((2, 7, 7)),
        read_loans=random.random() < LOANS_SHARE,
        operations_per_second=2.0,
        seconds=3.0,
        families=tuple((name, random.choice((1.0, 1.0, 3.0))) for name in names),
        heals=random.random() < 0.2,
        aftermath=False,
    )


def draw_for_removals(seed: int) -> Plan:
    """A run that is about ``remove_after``: long absences, and few requests."""
    random = Random(f"{seed} plan for removals")
    names = [name for name, share in REMOVAL_FAULTS.items() if random.random() < share]
    for alone in [name for name in names if FAMILIES[name].alone][:1]:
        names = [name for name in names if name == alone or not FAMILIES[name].spares_quorums]
    if not any(FAMILIES[name].for_removals for name in names):
        names.append(random.choice(("long cut", "long outage")))
    members = random.choice((3, 4, 4, 4, 4, 4, 5, 5, 6))
    plan = Plan(
        seed=seed,
        members=members,
        newcomers=1,
        n=random.choice((3, 3, 3, 3, 2, max(3, members - 1))),
        partitions=random.choice((4, 8)),
        latency_us=random.choice(((100, 1_000), (100, 20_000))),
        notice_us=random.choice((500, 200_000, 2_000_000)),
        disk_us=random.choice((50, 300, 3_000)),
        tombstone_grace=random.choice((3.0, NO_GRACE_SECONDS, NO_GRACE_SECONDS)),
        hot_keys=2,
        cold_keys=10,
        atomic_users=int(random.random() < 0.2),
        read_lease=random.choice((0.0, 0.0, 0.0, 0.5)),
        remove_after=random.choice((1.0, 3.0, 6.0)),
        operations_per_second=6.0,
        seconds=13.0,
        families=tuple((name, 1.0 if FAMILIES[name].for_removals else 0.3) for name in names),
        heals=random.random() < 0.4,
        aftermath=random.random() < 0.3,
    )
    # The aftermath stops a member, and expects all others to have noticed within a second.
    is_looked_at = plan.heals and plan.aftermath
    return replace(plan, notice_us=min(plan.notice_us, 200_000)) if is_looked_at else plan


def draw_bounded(seed: int) -> Plan:
    """A short run that is about eviction: a cache on members with small bounds."""
    random = Random(f"{seed} plan bounded")
    scale = random.choice((0.0, 0.5, 0.5, 1.0, 1.0))
    names = [name for name, share in BOUNDED_FAULTS.items() if random.random() < share * scale]
    for alone in [name for name in names if FAMILIES[name].alone][:1]:
        names = [name for name in names if name == alone or not FAMILIES[name].spares_quorums]
    read_lease = random.choice((0.0, 0.5, 0.5))
    crowded = [("crowded disk", 3.0)] * (Random(f"{seed} plan crowded disk").random() < scale / 2)

    def sometimes(users: int) -> int:
        return users * (random.random() < 0.2)

    return Plan(
        seed=seed,
        members=random.choice((3, 3, 3, 4)),
        newcomers=1,
        n=random.choice((3, 3, 3, 2)),
        partitions=4,
        latency_us=random.choice(((100, 1_000), (100, 20_000))),
        notice_us=random.choice((500, 200_000)),
        disk_us=random.choice((50, 300, 3_000)),
        tombstone_grace=random.choice((0.3, 1.0, NO_GRACE_SECONDS)),
        hot_keys=2,
        cold_keys=4,
        atomic_users=sometimes(1),
        lock_users=sometimes(2),
        watchers=sometimes(3),
        copy_readers=sometimes(1),
        set_users=sometimes(1),
        workers=sometimes(1),
        touches=sometimes(2),
        direct_calls=random.random() < 0.5,
        read_lease=read_lease,
        lease_readers=random.choice((0, 2)) if read_lease else 0,
        begins_with_leases=bool(read_lease),
        read_loans=bool(read_lease),
        bounds=random.choice(BOUNDS),
        cache_users=3,
        early_evictions=random.random() < 0.7,
        values_bytes=600,
        operations_per_second=12.0,
        seconds=2.0,
        families=(*((name, random.choice((1.0, 3.0, 3.0))) for name in names), *crowded),
        heals=random.random() < 0.4,
        aftermath=random.random() < 0.2,
    )


def draw_for_clears(seed: int) -> Plan:
    """A short run in which a cache is cleared beside writes, with the faults of that seed."""
    plan = draw(seed).for_atomic_keys
    return replace(
        plan,
        clear_users=3,
        atomic_users=1,
        earlier_releases=0,
        begins_with_leases=bool(plan.read_lease) and not plan.grows,
    )


def draw_for_disks(seed: int) -> Plan:
    """A run that is about slow and hanging disks: long stalls, power cuts, and few requests."""
    random = Random(f"{seed} plan for disks")
    stall, is_single = STALLS[seed % len(STALLS)]
    families = [(stall, 1.0)]
    if not is_single:
        families.append(("power cut in a stall", random.choice((0.3, 0.3, 1.0))))
        families += [(it, 0.5) for it, share in DISK_FAULTS.items() if random.random() < share]
    read_lease = random.choice((0.0, 0.0, 0.0, 0.5, 1.0, 1.0))
    return Plan(
        seed=seed,
        members=random.choice((3, 3, 3, 4)),
        newcomers=1,
        n=3 if is_single else random.choice((3, 3, 3, 3, 2)),
        partitions=4,
        stream_block_bytes=random.choice((0, 1024)),
        # Power cuts lose the writes of the other durabilities, so less is demanded of those runs.
        durability=random.choice((Durability.FSYNC,) * 12 + tuple(Durability)),
        latency_us=random.choice(((100, 1_000), (100, 20_000))),
        disk_us=random.choice((300, 3_000, 20_000)),
        cold_share=random.choice((0.0, 0.1, 0.5, 0.5)),
        cold_read_ms=random.choice((5, 50) if is_single else (5, 50, 500)),
        tree_journal_bytes=random.choice((1, 4, 64)) * KiB,
        tombstone_grace=random.choice((3.0, NO_GRACE_SECONDS, NO_GRACE_SECONDS)),
        store=LSMOptions(memtable_bytes=random.choice((32, 256)) * KiB),
        hot_keys=2,
        cold_keys=8,
        atomic_users=1,
        workers=int(not is_single and random.random() < 0.15),
        direct_calls=random.random() < 0.5,
        read_lease=read_lease,
        read_loans=bool(read_lease) and random.random() < 0.25,
        lease_readers=int(bool(read_lease)),
        begins_with_leases=bool(read_lease),
        budget_ms=15_000 if is_single and stall == "all disks slow" else 1_500,
        operations_per_second=7.0,
        seconds=10.0 if is_single else 9.0,
        families=tuple(families),
        aftermath=random.random() < 0.2,
    )


def draw_for_hot_keys(seed: int) -> Plan:
    """A short run in which crowds contend for a few keys, under power cuts and moves."""
    random = Random(f"{seed} plan for hot keys")
    members = random.choice((3, 3, 3, 4))
    families = [("power cut", random.choice((1.0, 2.0))), ("join", 2.0)]
    families += [("leave", 2.0)] * (members > 3)
    families += [(it, 1.0) for it, share in HOT_KEY_FAULTS.items() if random.random() < share]
    read_lease = (0.0, 0.25, 0.5)[seed % 3]
    return Plan(
        seed=seed,
        members=members,
        newcomers=1,
        partitions=4,
        sibling_cap=random.choice((6, 64, 64)),
        latency_us=random.choice(((100, 1_000), (100, 5_000), (100, 20_000))),
        notice_us=random.choice((500, 200_000)),
        disk_us=random.choice((300, 3_000, 20_000)),
        tombstone_grace=random.choice((1.0, NO_GRACE_SECONDS, NO_GRACE_SECONDS)),
        hot_keys=random.choice((1, 2, 3)),
        cold_keys=16,
        crowds=3,
        workers=random.choice((0, 1)),
        read_lease=read_lease,
        read_loans=bool(read_lease) and random.random() < 0.5,
        begins_with_leases=bool(read_lease),
        earlier_releases=int(random.random() < EARLIER_SHARE),
        earlier_level=7,
        operations_per_second=10.0,
        seconds=3.0,
        families=tuple(families),
        aftermath=random.random() < 0.25,
    )


def _draw_store(random: Random) -> LSMOptions:
    """Small sizes, so that seconds of work reach every part of a store."""
    merge_tables = random.choice((2, 4))
    return LSMOptions(
        memtable_bytes=random.choice((1, 4, 64)) * KiB,
        cache_bytes=random.choice((0, 4 * KiB, 256 * KiB)),
        block_bytes=random.choice((128, 512, 4 * KiB)),
        compression=random.choice(tuple(Compression)),
        bloom_bits=random.choice((0, 4, 12)),
        compaction=random.choice(tuple(Compaction)),
        table_bytes=random.choice((2, 8, 64)) * KiB,
        level_bytes=random.choice((8, 64)) * KiB,
        level_ratio=random.choice((2, 10)),
        merge_tables=merge_tables,
        slow_tables=merge_tables + random.choice((2, 16)),
        stop_tables=merge_tables + random.choice((18, 40)),
        scrub_seconds=random.choice((0.0, 1.0, 100.0)),
    )


def as_source(value: Any, plain: Any) -> str:
    """A call of the class with the fields that are not as in ``plain``."""
    parts = []
    for each in fields(value):
        mine = getattr(value, each.name)
        if mine != getattr(plain, each.name):
            parts.append(f"{each.name}={_text(mine)}")
    return f"{type(value).__name__}({', '.join(parts)})"


def _text(value: Any) -> str:
    if isinstance(value, LSMOptions):
        return as_source(value, LSMOptions())
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    return repr(value)
