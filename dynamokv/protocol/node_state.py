"""Node state: identity, clocks, store and reachability, which all mechanisms of a member share.

It answers what follows from this state alone, such as how a peer's record merges with the local
one. What only one mechanism needs is not here: ``node.py`` passes it to constructors. What a client
knows too is in ``process_state.py``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Any, TypeAlias

from dynamokv import limits
from dynamokv.causality.hlc import HybridClock, time_at, wall_ms_of
from dynamokv.causality.vector_clock import Context, dominates, known_until
from dynamokv.errors import StorageError
from dynamokv.ports import Bounded, Clock, CopyTable, Reader, Rng
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.extensions.leases.state.leases import Leases
from dynamokv.protocol.extensions.paxos.terms import NodeTerms
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.doubt import Cause, PartitionsInDoubt
from dynamokv.protocol.replica.hint_store import HintStore
from dynamokv.protocol.replica.horizons import HorizonTable, KeptOut, has_ended
from dynamokv.protocol.replica.identity import new_actor
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.ring.consistent_hashing import position_of
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import home_of
from dynamokv.types import Actor, NodeId
from dynamokv.util.beats import next_beat
from dynamokv.wire.messages.atomic import READ, AtomicDone
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.stored import keys as row_keys
from dynamokv.wire.stored import record as records

Answered: TypeAlias = Callable[[bytes, Any], list[Effect]]
"""Handles a peer's answer or refusal."""

TopologyListener: TypeAlias = Callable[[frozenset[int]], None]
"""Gets the partitions whose owners or moves have changed."""

LAG_SAMPLES = 1024
"""Number of applied writes from which the replication lag is computed."""


class ClockDrift(ValueError):
    """A record's timestamp is too far ahead of this node's clock."""


class NodeState(ProcessState):
    """The shared state of one member. Its methods look up, create timestamps and merge records;
    they decide nothing else.

    Attributes:
        bounded: the store, if it has a bound.
        note_reads: tells eviction which keys were read; ``None`` while no member is near its bound.
        store_forgot: the store found data missing when it was opened, and that is not handled yet.
        store_damaged: it may have lost synced writes, and does not know of which keys.
        doubt: the partitions for which this member counts in no quorum (``repair/recovery/``).
        peers_in_doubt: members that have said that they have such partitions.
        unheard: witnesses that have not said yet what they remember of this member's earlier runs.
        in_grace: this member has just started, and waits for all of them.
        was_clean: the last run ended cleanly, or there was none. Otherwise its last writes may be
            lost.
        stored_epoch: the latest epoch whose record is durable here, and with it all writes that
            were accepted before.
        late_peers: members whose answers were late since the failure detector last checked.
        displaced: members at whose addresses another process has answered last.
        returned: when each member that was unreachable came back.
        amnesia: a new actor id was taken and is not durable yet.
        lacks_writes: it was taken because the store lacks a write, and that is not reported yet.
        is_arriving: this member owns nothing, or has been missing since then from a partition that
            lacks copies.
        refusal: why this member serves nothing: it is in no ring any more, or a rival outranks it.
        closing: a clean shutdown is in progress, and nothing new is accepted.
        leases: the read leases that it holds and has granted, and the copies that it has lent.
        calls: handlers of answers, by message id; requests have their own table.
        subscriptions: to channels, of the processes that this member serves.
        watched: the rows whose changes the runtime reports, each with those who watch it.
        topology_listeners: called after each change of the topology.
        lags_ms: the wall time at which each recent write came from its coordinator, and its age.
        beat_origin: a time at which the failure detector probes (``next_upkeep``).
    """

    def __init__(
        self,
        *,
        node_id: NodeId,
        actor: Actor,
        settings: Settings,
        reader: Reader,
        clock: Clock,
        rng: Rng,
        hybrid: HybridClock,
        forgot: bool = False,
        was_clean: bool = True,
        damaged: bool = False,
        table: CopyTable | None = None,
        bounded: Bounded | None = None,
    ) -> None:
        super().__init__(settings, clock, rng, node_id)
        self.actor = actor
        self.reader = reader
        self.bounded = bounded
        self.note_reads: Callable[[Sequence[bytes]], None] | None = None
        self.hybrid = hybrid
        self.store_forgot, self.was_clean = forgot, was_clean
        self.store_damaged = damaged
        self.doubt = PartitionsInDoubt(reader)
        self.peers_in_doubt: set[NodeId] = set()
        self.unheard: set[NodeId] = set()
        self.in_grace = False
        self.stored_epoch = 0
        self.beat_origin = 0.0
        self.late_peers: dict[NodeId, None] = {}
        self.displaced: set[NodeId] = set()
        self.returned: dict[NodeId, float] = {}
        self.amnesia = self.lacks_writes = False
        self.closing = self.is_arriving = False
        self.refusal = ""
        self.trees = MerkleTrees(reader)
        self.horizons = HorizonTable(reader, clock, self.counters)
        self.terms = NodeTerms(reader)
        self.leases = Leases(self, reader, table)
        self.calls: dict[int, Answered] = {}
        self.subscriptions = 0
        self.watched: dict[bytes, dict[Any, None]] = {}
        self.topology_listeners: list[TopologyListener] = []
        self.lags_ms: deque[tuple[int, int]] = deque(maxlen=LAG_SAMPLES)
        self.hints = HintStore(
            reader,
            clock,
            self.counters,
            target_bytes=settings.hint_bytes_per_target,
            all_bytes=settings.hint_bytes,
        )

    def adopt(self, topology: RingRecord) -> None:
        changed = self.set_topology(topology)
        self.is_arriving = not self.owns_data or (
            self.is_arriving
            and any(
                len(it) < topology.n and self.node_id not in it
                for it in home_of(topology, self.node_id).owners
            )
        )
        held = filter(self.holds, range(topology.partitions)) if self.node_id else ()
        self.trees.adopt(topology, held, self.actor)
        self.horizons.lift_all(changed)
        for on_change in self.topology_listeners:
            on_change(changed)

    def forget_member(self, peer: NodeId) -> None:
        """Drop what is known of a former member."""
        super().forget_member(peer)
        self.returned.pop(peer, None)
        if self.topology is not None:
            # A copy may still count on what it was told by an owner that is lost since.
            self.horizons.heard.intersection_update([m.node_id for m in self.topology.members])

    def leave_ring(self) -> None:
        """Forget the topology: this node has lost its place before it owned anything."""
        self.topology, self.epoch, self.version, self.member_ids = None, 0, 0, ()
        self.clears = self.owners = ()
        for on_change in self.topology_listeners:
            on_change(frozenset())

    def next_upkeep(self, now: float) -> float:
        """When the jobs that run once a second are due next. They share one tick with a probe, so
        an idle member wakes no more often than it has to probe."""
        return next_beat(now, limits.UPKEEP_SECONDS, self.beat_origin)

    def leader(self) -> NodeId | None:
        """The member that proposes changes of the topology: the first voter that answers, and
        whose disk takes its ballots."""
        voters = self.topology.voters if self.topology is not None else ()
        up = [voter for voter in voters if voter in self.up]
        return min(up, key=lambda voter: (voter in self.full, voter in self.slow), default=None)

    def member_ids_up(self) -> set[NodeId]:
        """The members that can be reached, this node included."""
        return self.up.intersection(self.member_ids) | {self.node_id}

    def recently_returned(self, now: float) -> set[NodeId]:
        """Peers that were unreachable until recently: they may have missed writes."""
        horizon = now - limits.RETURNED_PEER_SECONDS
        self.returned = {peer: at for peer, at in self.returned.items() if at > horizon}
        return set(self.returned)

    def mint(self, *contexts: Context) -> int:
        """A timestamp for a new dot of this node's actor, later than all that ``contexts``
        know of it."""
        above = 0
        for context in contexts:
            above = max(above, known_until(context, self.actor))
        return self.hybrid.tick(self.clock.wall_ms(), above)

    def next_ceiling(self) -> int:
        """A hybrid time above all that this node has used, and above the ceilings that members with
        the same wall clock have stored so far."""
        ahead = time_at(self.clock.wall_ms() + limits.CLOCK_CEILING_STEP_MS)
        return max(ahead, self.hybrid.last, self.hybrid.ceiling)

    def take_new_actor(self, *, regained: bool = False) -> None:
        """Take a new actor id, because other replicas may know a write of this node that its store
        lacks. ``regained``: it has deleted the write itself, with a partition that comes back.

        Under the old id, the next write's version vector would cover the lost write, and erase it.
        """
        self.actor = new_actor(self.rng)
        self.amnesia = True
        self.lacks_writes |= not regained

    def read_here(self, name: bytes) -> bytes | None:
        """The record in the own replica, ``b""`` for none. ``None`` if this node does not own the
        key, cannot read it, or is in doubt or may soon be. Any thread may call."""
        # ``locate``, inlined: such a read takes only some microseconds in total.
        partition = position_of(name, self._seed) >> self._shift
        if self.node_id not in self._owners[partition] or eligibility.why_not(
            self, eligibility.READ_ALONE
        ):
            return None
        if self.note_reads is not None:
            self.note_reads((name,))
        try:
            return self.reader.visible(self._prefixes[partition] + name) or b""
        except StorageError:
            # Another owner answers the read. The store has logged the damage.
            return None

    def after_forward(self, began: float, request: Any, done: AtomicDone) -> None:
        if self.leases.leased and request.action == READ:
            self.leases.after_forwarded_read(began, self.locate(request.names[0])[0], done)

    def readable(self, key: bytes) -> bytes | None:
        """As ``held``, for a write that may still be refused: damage has no consequences yet."""
        try:
            return self.reader.newest(key)
        except StorageError:
            return None

    def held(self, key: bytes) -> bytes | None:
        """The record that a write builds on; ``None`` if there is none, or it is damaged.

        A write may go on without a damaged record. It then has a new actor id, whose context does
        not cover the lost versions. On the other owners, these stay as siblings. The key is
        readable again then, though it may be out of date, so its partition is in doubt. The caller
        must ask ``standing`` afterwards, before it counts this copy for the write.
        """
        try:
            return self.reader.newest(key)
        except StorageError:
            partition = row_keys.partition_of(key)
            self.damaged_read([partition])
            self.take_new_actor()
            self.horizons.doubt(partition)
            if self.other_owners(partition):
                self.doubt.begin([partition], Cause.DAMAGE)
            return None

    def damaged_read(self, partitions: Iterable[int]) -> None:
        """Mark partitions for repair after a failed read: other owners must restore what cannot be
        read."""
        self.counters["damaged_reads"] += 1
        damaged = set(partitions)
        if news := [partition for partition in damaged if self.trees.cannot_read(partition)]:
            # The other owners may restore an older record than this node has accepted.
            self.terms.doubt(self.next_ceiling())
        self.leases.on_damage(damaged, is_new=bool(news))
        self.idle_until = -inf  # their trees are built again

    def under_way(self, key: bytes) -> bytes | None:
        """The record that a write builds on, if it is not durable yet.

        Its disk write may still fail. So an acknowledgement that depends on the record must write
        it again.
        """
        held = self.held(key)
        try:
            return None if self.reader.visible(key) == held else held
        except StorageError:
            return held

    def merge(self, key: bytes, incoming: bytes) -> bytes | None:
        """The record to write after merging one from a peer.

        Returns ``None`` if the peer's record has nothing new, or nothing later than the deletion
        horizon.

        Raises:
            ValueError: the record is malformed.
            ClockDrift: its timestamp is too far ahead of this node's clock. Accepting it would push
                all clocks of the ring ahead.
        """
        joined = self.take_in(key, incoming)
        return None if isinstance(joined, KeptOut) else joined

    def take_in(self, key: bytes, incoming: bytes) -> bytes | KeptOut | None:
        """``merge``, but tells a record that the deletion horizon excludes from one without
        news."""
        return self.join(key, incoming, self.checked(incoming))

    def checked(self, incoming: bytes) -> Context:
        """Validate a record from a peer. Returns its context, and raises as ``merge`` does."""
        theirs = records.check(incoming)
        latest = max(theirs.values(), default=0)
        wall_ms = self.clock.wall_ms()
        if not self.hybrid.observe(latest, wall_ms):
            self.counters["clock_drift_refused"] += 1
            ahead = (wall_ms_of(latest) - wall_ms) / 1000
            raise ClockDrift(
                f"the write's timestamp is {ahead:.1f} s ahead of this member's clock: "
                "synchronize the clocks of the hosts"
            )
        return theirs

    def join(self, key: bytes, incoming: bytes, theirs: Context) -> bytes | KeptOut | None:
        """``take_in`` for a record that ``checked`` has validated, with its context."""
        held = self.held(key)
        ours = records.context_of(held) if held else {}
        admitted = self.horizons.admit(key, incoming, ours)
        if isinstance(admitted, KeptOut):
            return admitted
        if self.horizons.forgets(key, theirs.get(self.actor, 0), known_until(ours, self.actor)):
            self.take_new_actor()
        if len(theirs) > records.SHORT_ENTRIES:
            self.horizons.want(row_keys.partition_of(key), theirs)
            # Its floor also needs the level of the ring, which has time to rise meanwhile.
            self.may_use(Feature.FLOORS)
        joined = records.join_checked(held, ours, admitted, theirs)
        if joined is held:
            return None
        if held and dominates(ours, theirs) and (ended := has_ended(self.horizons, key, held)):
            return ended
        return joined
