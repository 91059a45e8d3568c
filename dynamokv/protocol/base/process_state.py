"""Process state: the topology, links and load, which clients have as well as members.

The store is not part of it, so that a client never imports what only a member needs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum
from math import inf
from typing import Any

from dynamokv import limits
from dynamokv.ports import Clock, Rng
from dynamokv.protocol.base.features import PeerFeatures, needed_level
from dynamokv.protocol.base.ring_map import Ownership
from dynamokv.protocol.base.unacknowledged import UnacknowledgedWrites
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.overload.load_control import LoadControl
from dynamokv.ring.record import JointOwners, RingRecord
from dynamokv.ring.regions import Group, groups_at
from dynamokv.types import REGIONAL, Consistency, NodeId, replicas_needed
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import AtomicDone, FailedCode
from dynamokv.wire.messages.channels import MessageNumbers
from dynamokv.wire.messages.features import FEATURE_LEVEL, RELEASES, Feature
from dynamokv.wire.schema import is_regional

NO_MEMBER = NodeId(b"")
"""The node id of a process that owns no data."""


class Settings(NamedTuple):
    """The part of the configuration on which protocol decisions depend."""

    cluster: str = "dynamokv"
    address: str = ""
    finds_address: bool = False  # it was given no address, so all hosts may have these settings
    zone: str = ""
    region: str = ""
    weight: int = 1
    durable: bool = True
    has_witnesses: bool = True
    replace: str = ""
    wait: bool = True
    remove_after: float = 0.0  # never
    leave_on_exit: bool = False
    grace_period: float = 30.0
    seeds: tuple[str, ...] = ()
    former_ring: tuple[str, ...] = ()  # its addresses, if this host was a member before
    partitions: int = limits.PARTITIONS_DEFAULT
    n: int = 3
    expect_members: int | None = None
    join_timeout: float = 30.0
    hedge_after: float = 0.03
    request_timeout: float = 10.0
    restart_seconds: float = 10.0  # a longer absence is an outage, for which calls do not wait
    read_lease: float = 0.0
    read_loans: bool = False
    lease_reads_min: int = 16  # the surplus of reads over writes at which a member asks for leases
    lease_time_scale: float = 1.0  # shortens the pauses and the idle time of leases, in fault tests
    sibling_cap: int = limits.SIBLINGS_MAX
    in_flight_max: int = limits.IN_FLIGHT_MAX
    in_flight_bytes_max: int = limits.IN_FLIGHT_BYTES_MAX
    credit_messages: int = limits.CREDIT_MESSAGES
    credit_bytes: int = limits.CREDIT_BYTES
    background_bytes_per_second: int | None = None
    tree_check_interval: float = limits.TREE_CHECK_SECONDS
    hint_bytes: int = limits.HINT_BYTES
    hint_bytes_per_target: int = limits.HINT_BYTES_PER_TARGET
    scan_page_items: int = limits.SCAN_PAGE_ITEMS
    stream_rows_min: int = limits.STREAM_ROWS_MIN
    stream_block_bytes: int = limits.STREAM_BLOCK_BYTES
    tombstone_grace: float = limits.TOMBSTONE_GRACE_SECONDS
    rollback_to: str = ""
    fast_path: bool = True
    one_round_trip: bool = True

    @property
    def rejoins(self) -> bool:
        """Whether a member that has lost its place joins again as a new one."""
        return bool(self.remove_after) or self.leave_on_exit


class NotAsked(Enum):
    """Why a peer cannot be sent a request now; the value is for error texts."""

    DOWN = "down"
    NO_CREDIT = "not asked: too many requests to it are unanswered"
    IN_DOUBT = "in doubt: it may have lost writes, and has yet to catch up with the other owners"


class ProcessState(Ownership):
    """The state of a client, and the part of a member's state that requests are routed by.

    Attributes:
        seeds: the addresses that each seed stands for (``membership/joining/seeds.py``).
        link_has_failed: asks the transport whether a link is neither up nor being connected.
        linked: members with a working connection.
        connecting: members that a client begins to connect to, and until when it waits for that.
        up: linked members that requests are sent to.
        slow: members of ``up`` that are asked last where there is a choice.
        far: members outside this process's zone, if another member is inside it.
        region: the one in which this process makes its calls.
        abroad: the members of other regions.
        is_idle: that region owns no data, so calls at ``LOCAL_QUORUM`` fail.
        regional: the levels that differ from ``QUORUM`` because the ring has regions.
        unacknowledged: the writes that owners may lack, while some members are ``abroad``.
        full: members whose disks refuse writes, this one included. Others count them as slow.
        stopping: members that have said that they stop, and until when they should have.
        changed_at: when each member last went or came, or got a new topology while it was up.
        seen_up: members that have been up before.
        greeted_by: members whose own connection to this process has worked.
        round_trips: how far away the members are. Hot paths test its ``distances`` first.
        features: what is known of the members' releases.
        message_numbers: those of the messages that this process publishes.
        operations: the unanswered requests, by id (``coordinator/pending.py``).
        rerouted_until: until then, a put may be on its way to another owner than the first.
        last_id: the request id that was given out last.
        read_turn: counts the reads of replicas, which rotate by it. Request ids would not do: if
            gets and puts alternate, all gets have even ids.
        idle_until: no ``Tick`` is due before this, so a runtime whose timer comes earlier need not
            ask. A member's ``next_deadline`` sets it, and whatever adds a deadline lowers it.
        writable: no disk of this process refuses writes, as far as is known.
        wants_level: ``may_use`` has said no, so this member asks for a higher level of the ring.
        has_rate_limits: the runtime counts the calls that reach this member.
        memory_full: set while this member's store has reached its bound (``overload/memory.py``).
            The store changes it on any thread, so read it once and use that.
    """

    def __init__(
        self, settings: Settings, clock: Clock, rng: Rng, node_id: NodeId = NO_MEMBER
    ) -> None:
        super().__init__(node_id)
        self.settings = settings
        self.clock = clock
        self.rng = rng
        self.seeds: dict[str, tuple[str, ...]] = {seed: (seed,) for seed in settings.seeds}
        self.link_has_failed: Callable[[bytes], bool] = lambda _: True
        self.linked: set[NodeId] = {node_id} if node_id else set()
        self.connecting: dict[NodeId, float] = {}
        self.up: set[NodeId] = set(self.linked)
        self.slow: set[NodeId] = set()
        self.far: frozenset[NodeId] = frozenset()
        self.region, self.is_idle = "", False
        self.abroad: frozenset[NodeId] = frozenset()
        self.regional: frozenset[int] = frozenset()
        self.unacknowledged = UnacknowledgedWrites(self)
        self.full: set[NodeId] = set()
        self.stopping: dict[NodeId, float] = {}
        self.changed_at: dict[NodeId, float] = {}
        self.seen_up: set[NodeId] = set()
        self.greeted_by: set[NodeId] = set()
        self.features = PeerFeatures(settings.cluster)
        self.message_numbers = MessageNumbers()
        self.operations: dict[int, Any] = {}
        self.rerouted_until = -inf
        self.last_id = self.read_turn = 0
        self.idle_until = -inf
        self.writable, self.has_rate_limits = True, False
        self.wants_level = False
        self.memory_full: Refusal | None = None
        self.counters: Counter[str] = Counter()
        self.load = LoadControl(
            in_flight_max=settings.in_flight_max,
            in_flight_bytes_max=settings.in_flight_bytes_max,
            credit_messages=settings.credit_messages,
            credit_bytes=settings.credit_bytes,
            hedge_after=settings.hedge_after,
            background_bytes_per_second=settings.background_bytes_per_second,
        )
        self.round_trips = self.load.round_trips

    def round_trip(self, peer: bytes) -> float:
        """The measured round trip to a member in seconds, without queueing; 0 if unknown."""
        return self.round_trips.seconds.get(peer, 0.0)

    def patience(self, seconds: float, peers: Iterable[bytes] | None = None) -> float:
        """How long to wait for these peers, or for any, if ``seconds`` is right in a local
        network."""
        return self.round_trips.patience(seconds, peers)

    @property
    def named_level(self) -> int:
        """The feature level that this member names. ``rollback_to`` lowers it, but not below what
        the ring needs."""
        release = self.settings.rollback_to
        return max(RELEASES[release], needed_level(self.topology)[0]) if release else FEATURE_LEVEL

    def may_use(self, feature: Feature) -> bool:
        """Whether the ring permanently keeps out all releases without this feature. If not, this
        member asks for that (``membership/agreeing/ring_level.py``)."""
        is_safe = self.topology is not None and self.topology.level >= feature
        self.wants_level |= not is_safe
        return is_safe

    def new_id(self) -> int:
        """A request id that this process has not used."""
        self.last_id += 1
        return self.last_id

    def set_topology(self, topology: RingRecord) -> frozenset[int]:
        zone = self.settings.zone
        zones = {one.node_id: one.zone for one in topology.members if one.node_id != self.node_id}
        has_neighbour = zone and zone in zones.values()
        self.far = frozenset([peer for peer in zones if has_neighbour and zones[peer] != zone])
        self._find_region(topology)
        changed, now = super().set_topology(topology), self.clock.monotonic()
        away = {peer: at for peer, at in self.changed_at.items() if peer not in self.up}
        self.changed_at = {peer: away.get(peer, now) for peer in self.member_ids}
        return changed

    def _find_region(self, topology: RingRecord) -> None:
        """A client that names no region is in the first. While that has no name, it may be meant
        by any name that no member has."""
        first, named = (*topology.regions, "")[0], self.settings.region
        is_other = named in topology.region_of.values() or (named and first)
        self.region = region = topology.region_of.get(self.node_id, named if is_other else first)
        self.abroad = frozenset([it for it, its in topology.region_of.items() if its != region])
        self.is_idle = region not in (topology.regions or ("",))
        self.regional = REGIONAL if self.is_idle or len(topology.regions) > 1 else frozenset()

    def needs(self, level: int, owners: tuple[NodeId, ...]) -> list[Group]:
        """The groups of these owners that a request has to reach now, each with its number."""
        record = self.topology
        stages = (owners,) if type(owners) is not JointOwners else (owners[:], owners.next_owners)
        if not (self.regional and record):
            return [(it, replicas_needed(level, len(it))) for it in stages]
        return [one for it in stages for one in groups_at(level, record, it, self.region, self.up)]

    def for_any_release(self, request: Any) -> Any:
        """A request with ``QUORUM`` in place of a level that means the same in this ring. Earlier
        releases would take that for a number of owners."""
        is_plain = is_regional(request) and not (self.topology and self.topology.regions)
        return request._replace(level=int(Consistency.QUORUM)) if is_plain else request

    def read_order(self, peers: Sequence[NodeId], turn: int, now: float) -> list[NodeId]:
        """The order in which a read asks these peers: far and lagging ones last, and among equally
        fast ones those of the own zone first. Equal peers rotate with ``turn``."""
        answer_times, far = self.load.answer_times, self.far
        best = peers
        others: Sequence[NodeId] = ()
        if answer_times.lags or far or self.round_trips.distances:
            # One that is down has no lag, and would make all others seem to be laggards.
            lags = answer_times.laggards(up := self.up.intersection(peers), now)
            costs = self.round_trips.ranks(up, lags) if self.round_trips.distances else {}
            ranks = {
                peer: (peer not in up, costs.get(peer, 0), lags.get(peer, 0), peer in far)
                for peer in peers
            }
            ordered = sorted(peers, key=ranks.__getitem__)
            best = [peer for peer in ordered if ranks[peer] == ranks[ordered[0]]]
            others = ordered[len(best) :]
        first = turn % (len(best) or 1)
        return [*best[first:], *best[:first], *others]

    def nearest_first(
        self, peers: Sequence[NodeId], lags: Mapping[NodeId, float] | None = None
    ) -> list[NodeId]:
        """These peers by distance, plus their ``lags``. The nearest keep their order, so in a local
        network all do. So do this process itself, and peers that are down."""
        if not self.round_trips.distances:
            return [*peers]
        ranks = self.round_trips.ranks(self.up.intersection(peers) - {self.node_id}, lags or {})
        return sorted(peers, key=lambda peer: ranks.get(peer, 0.0))

    def why_not(self, peer: NodeId) -> NotAsked | None:
        """Why this peer cannot be sent a request now; ``None`` if it can."""
        if peer not in self.up:
            return NotAsked.DOWN
        credit = self.load.credit
        if peer not in credit.short or credit.has_room(peer, self.clock.monotonic()):
            return None
        return NotAsked.NO_CREDIT

    def overloaded(self, refusal: Refusal) -> tuple[FailedCode, str]:
        """Count a refused request. Returns the code and text of its error."""
        self.counters["overloaded"] += 1
        self.counters[refusal.counter] += 1
        return FailedCode.OVERLOADED, refusal.text

    def damaged_topology(self, sender: str, error: ValueError) -> str:
        """Count a topology that cannot be decoded. Returns the text for the log."""
        self.counters["poison_records"] += 1
        return f"ignored a damaged topology record from {sender}: {error}"

    def read_here(self, name: bytes) -> bytes | None:
        """The record in the own replica. A process without a store has none."""
        return None

    def after_forward(self, began: float, request: Any, done: AtomicDone) -> None:
        """An owner has answered a request for an atomic key. Only a member has a use for that."""

    def forget_member(self, peer: NodeId) -> None:
        """Drop what is known of a former member."""
        self.seen_up.discard(peer)
        self.round_trips.forget(peer)
        self.greeted_by.discard(peer)
        self.features.on_peer_down(peer)
        self.features.last_levels.pop(peer, None)
