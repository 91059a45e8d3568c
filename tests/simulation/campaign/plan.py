"""A run is a layout, a set of faults and a set of applications. Its plan is data, so that it can be
printed, pasted into a test, and made smaller.

Rules:
    - Everything random in a run comes from the plan's seed, by a stream for each fault and each
      application. So to take one out of a plan leaves the others as they were.
    - A run is *lossy* when something in it destroys what was acknowledged. Those are few, because
      less can be demanded of them.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from enum import Enum
from typing import Any, Final

from dynamokv.limits import RANGE_ROWS_MAX, SCAN_PAGE_ITEMS, MiB
from dynamokv.protocol.coordinator.counters import REST_MAX_MS, REST_MIN_MS
from dynamokv.records.record import SHORT_ENTRIES
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.types import Durability
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults import FAMILIES

NO_GRACE_SECONDS: Final = 1e6
"""Nothing is forgotten: longer than any run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """One run. All fields but ``families`` and ``applications`` are its layout.

    Attributes:
        newcomers: machines that may join beside the members.
        grows: the ring begins with one member, the others join it one by one; otherwise all found
            it together.
        sites: a letter for each member, in order, such as "aabb". Clients take the sites in turn.
        zones_alone: the sites are zones. Otherwise they are regions, each with ``n`` copies.
        round_trips_ms: between the sites a and b, a and c, and b and c.
        in_memory: the members have no data directories.
        latency_us: of a frame, at least and at most.
        disk_us: until a batch of writes is on the disk.
        cold_share: of the rows that requests need, those that have to be read from the disk.
        cold_read_ms: the longest that such a read takes.
        tree_journal_bytes: unless 0, even small trees are saved, with a journal of this size.
        tombstone_grace: seconds before a delete may be forgotten.
        floors_above: a context with more entries gets a floor. Short runs seldom reach the default.
        tree_check_interval: seconds between two partitions that a member compares with its store.
        engine: "lsm", on simulated files and with the options in ``store``, or "memory", a dict.
        workers: processes that share a member.
        direct_calls: clients and workers send single requests past their cores.
        read_lease: the term, in seconds; with 0, there are no read leases.
        read_loans: clients and members borrow the keys that they do not own.
        lease_write_share: of the calls of "local reads". With few, a stale copy lasts long.
        begins_with_leases: the members hold their leases when the chaos begins.
        previous_members: members that begin with the previous release.
        upgrade: how they get the present release (``upgrades.py``).
        previous_client: the first client keeps the previous release to the end.
        remove_after: the setting of all members, in seconds; with 0, operators remove them.
        leave_on_exit: the setting of all members.
        bounds: on the stores, in bytes, which the machines take in turn; None is no bound.
        small_space: a bound on files is that of a setting, not of a volume (``size_limits.py``).
        early_evictions: members also evict values that are in use, whatever room they have.
        rate_limit: unless 0, the calls a second that a member allows each bucket of transactions.
        both_paths: the chaos is played again, with and without the fast path of usual requests,
            and has to be the same.
        values_bytes: the largest value.
        stream_block_bytes: of first copies; with 0, they are made row by row.
        range_rows: that an owner examines for one page of a range.
        share_rest_ms: until the share of a counter closes, at least and at most.
        hint_bytes: that a member keeps for another one.
        families: what goes wrong, and how much: 1.0 is the usual strength.
        applications: by name, the number of users of each.
        heals: the run goes on after the chaos.
        aftermath: what the ring does long after it has healed is looked at as well.
    """

    seed: int
    members: int = 3
    newcomers: int = 0
    n: int = 3
    grows: bool = False
    sites: str = ""
    zones_alone: bool = False
    round_trips_ms: tuple[int, int, int] = (60, 60, 60)
    in_memory: bool = False
    clients: int = 1
    partitions: int = 8
    sibling_cap: int = 64
    in_flight_max: int = 1024
    hint_bytes: int = 4 * MiB
    scan_page_items: int = SCAN_PAGE_ITEMS
    range_rows: int = RANGE_ROWS_MAX
    share_rest_ms: tuple[int, int] = (REST_MIN_MS, REST_MAX_MS)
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
    floors_above: int = SHORT_ENTRIES
    tree_check_interval: float = 30.0
    engine: str = "lsm"
    store: LSMOptions = field(default_factory=LSMOptions)
    hot_keys: int = 3
    cold_keys: int = 50
    workers: int = 0
    direct_calls: bool = False
    read_lease: float = 0.0
    read_loans: bool = False
    lease_write_share: float = 0.25
    begins_with_leases: bool = False
    previous_members: int = 0
    upgrade: str = "at restarts"
    previous_client: bool = False
    remove_after: float = 0.0
    leave_on_exit: bool = False
    bounds: tuple[int | None, ...] = ()
    small_space: bool = False
    early_evictions: bool = False
    rate_limit: float = 0.0
    values_bytes: int = 32
    budget_ms: int = 1_500
    operations_per_second: float = 50.0
    seconds: float = 8.0
    families: tuple[tuple[str, float], ...] = ()
    applications: dict[str, int] = field(default_factory=dict)
    heals: bool = True
    aftermath: bool = True

    @property
    def kinds(self) -> list[type[Family]]:
        """What goes wrong, as classes."""
        return [FAMILIES[name] for name, _ in self.families]

    @property
    def has_regions(self) -> bool:
        """Whether each site has copies of its own."""
        return bool(self.sites) and not self.zones_alone

    @property
    def first_n(self) -> int:
        """With which the ring is founded."""
        return self.members if self.grows else min(self.n, self.members)

    @property
    def changes_n(self) -> bool:
        """Whether an operator asks for others."""
        return any(kind.changes_n for kind in self.kinds)

    @property
    def has_planned_restarts(self) -> bool:
        """Whether an operator restarts members to change their release."""
        return self.upgrade != "at restarts"

    @property
    def measures_room(self) -> bool:
        """Whether ``room.py`` has a part in the run."""
        return not self.has_files and any(kind.measures_room for kind in self.kinds)

    @property
    def copies(self) -> int:
        """Of a key, in all regions together, while ``n`` does not change."""
        return self.n * len({*self.sites}) if self.has_regions else self.n

    def round_trips(self, count: int) -> float:
        """The most seconds that the distance between sites adds to so many round trips."""
        return count * max(self.round_trips_ms) / 1_000 if self.sites else 0.0

    @property
    def has_files(self) -> bool:
        """Whether the stores are on simulated files, which can be damaged."""
        return self.engine == "lsm"

    @property
    def has_loans(self) -> bool:
        """Whether keys are lent, which takes read leases."""
        return self.read_loans and self.read_lease > 0

    @property
    def has_stalls(self) -> bool:
        """Whether disks hang, or are slow enough to count as stalled."""
        return any(kind.stalls for kind in self.kinds)

    @property
    def durable(self) -> bool:
        """Whether what is acknowledged survives all that this plan does."""
        if any(kind.lossy for kind in self.kinds):
            return False
        cut = any(kind.loses_unsynced for kind in self.kinds)
        return self.durability is Durability.FSYNC or not cut

    def __str__(self) -> str:
        """As Python source: what differs from the defaults."""
        return as_source(self, Plan(seed=-1))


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
