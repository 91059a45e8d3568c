"""The health of this member's replica, and what it may be used for.

A copy that may lack acknowledged writes is *in doubt*, and must not count in a quorum. A full disk,
unreadable rows or an unfinished move rule out other uses. Each way to use the copy is described by
a ``Use``, the tuple of the conditions that forbid it. For example, the condition ``UNPREPARED``
forbids counting in a quorum. A partition is *unprepared* if this member is its new owner, and has
yet to delete the rows of an earlier copy.

Other modules must not assign the attributes of ``ReplicaHealth``. They report what has happened by
the ``on_...`` methods. Before they use the copy, they ask ``why_not``. The fast path of puts and
gets tests only ``is_fully_eligible``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from dynamokv.ports import Reader
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.doubt import DoubtCause, PartitionsInDoubt
from dynamokv.protocol.replica.eligibility import DAMAGED, MOVING, Condition, Use
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.ring.cures import with_cure


class ReplicaHealth:
    """What is wrong with one member's copy, if anything.

    Args:
        on_damage: called after each failed read, with its partitions, and with whether any of them
            had counted as readable until then.

    Attributes:
        is_fully_eligible: the member is in service, and all its partitions count in quorums.
            Damage does not prevent that, because a read of a damaged key fails by itself.
        doubt: the partitions in which the member may lack writes that it has acknowledged.
        in_grace: the member has just started, and waits for peers to confirm that its data is
            current (``repair/recovery/stale_disk.py``).
        refusal: why the member serves nothing, or an empty string. It may be in no ring any more,
            or on the losing side of a split brain.
        closing: a clean shutdown is in progress, and nothing new is accepted.
        writable: its disk takes writes, as far as is known.
        stalled: its disk does not answer, and the member has withdrawn: the other owners go on
            without it.
        holds_off_writes: it queues no more writes, because it is ``stalled``, or because too many
            already wait for a disk that does not answer.
        memory_full: the error for writes that add data, while the store is at its size limit. Any
            thread may change this, so read it once and use that.
        why_no_time: a function that returns why the system clock cannot be right, or else an empty
            string. Writes are refused while it returns a reason. ``None`` if nothing watches the
            clock.
        was_clean: the last run ended cleanly, or there was none. Otherwise its last writes may be
            lost.
        store_forgot: the store found data missing when it was opened, and that is not handled yet.
        store_damaged: the data that the store found missing may include synced writes of unknown
            keys, as when a corrupt log was cut off. If only unsynced writes are lost,
            ``store_forgot`` alone is set.
    """

    def __init__(
        self,
        reader: Reader,
        ring: RingMap,
        trees: MerkleTrees,
        on_damage: Callable[[set[int], bool], None],
    ) -> None:
        self._reader = reader
        self._ring = ring
        self._trees = trees
        self._on_damage = on_damage
        self.doubt = PartitionsInDoubt(reader)
        self.refusal = ""
        self.is_fully_eligible = self.was_clean = True
        self.writable = self._takes_writes = True
        self.stalled = self.holds_off_writes = False
        self.in_grace = self.closing = self.store_forgot = self.store_damaged = False
        self.memory_full: Refusal | None = None
        self._at_bound: Refusal | None = None  # ``memory_full`` without the advice on what to do
        self.why_no_time: Callable[[], str] | None = None

    def why_not(self, use: Use, partitions: Iterable[int] = ()) -> Condition | None:
        """Why the copies of these partitions are not fit for this use; ``None`` if they are.
        Without partitions, only the conditions of the whole member are tested."""
        ring = self._ring
        # ``partitions`` may be an iterator, and is read again below.
        if MOVING in use and any(map(ring.is_moving, partitions := tuple(partitions))):
            return MOVING
        # Other threads call this too. A stale disk is put in doubt before ``in_grace`` is reset, so
        # a thread that tests them in this order sees at least one of the two.
        if self.in_grace and eligibility.JUST_STARTED in use:
            return eligibility.JUST_STARTED
        if self.doubt.partitions and eligibility.ANY_DOUBT in use:
            return eligibility.ANY_DOUBT
        if not self.writable and eligibility.READ_ONLY in use:
            return eligibility.READ_ONLY
        if self.refusal and eligibility.REFUSING in use:
            return eligibility.REFUSING
        # Usually nothing is wrong with any partition, so the given ones need not be looked at.
        is_damaged = self._trees.unreadable or (DAMAGED in use and self._reader.quarantined())
        if is_damaged or ring.unprepared or self.doubt.partitions or self.stalled:
            return self._why_not_these(use, tuple(partitions))
        return None

    def _why_not_these(self, use: Use, partitions: tuple[int, ...]) -> Condition | None:
        ring = self._ring
        unreadable = self._trees.unreadable
        # Each condition, with the partitions that are in it.
        for condition, affected in (
            (eligibility.UNPREPARED, ring.unprepared),
            (eligibility.IN_DOUBT, self.doubt.partitions.keys()),
            (eligibility.UNREADABLE, unreadable.keys()),
        ):
            if condition in use and not affected.isdisjoint(partitions):
                return condition
        # ``STALLED`` is tested after the conditions above, so that it does not hide them from a
        # write that is already under way.
        if self.stalled and eligibility.STALLED in use:
            return eligibility.STALLED
        # ``has_loss`` also knows of corrupt files that no read has met yet. Damage counts only if
        # another owner can repair it. A sole owner serves what it can read.
        awaits_repair = (unreadable.has_loss(it) and len(ring.owners[it]) > 1 for it in partitions)
        return DAMAGED if DAMAGED in use and any(awaits_repair) else None

    def status(self) -> dict[str, str]:
        """The uses for which some partition of this member is not fit, each with the reason."""
        ring = self._ring
        uses = eligibility.USES.items()
        own = [it for it in range(len(ring.owners)) if ring.node_id in ring.replicas(it)]
        return {name: why for name, use in uses if (why := self.why_not(use, own))}

    # --- the member starts and stops --------------------------------------------------------------

    def on_opened(self, *, was_clean: bool, forgot: bool, damaged: bool) -> None:
        """The store is open. See ``was_clean``, ``store_forgot`` and ``store_damaged``."""
        self.was_clean = was_clean
        self.store_forgot = forgot
        self.store_damaged = damaged

    def watch_clock(self, why_no_time: Callable[[], str]) -> None:
        self.why_no_time = why_no_time

    def on_start(self, partitions: int) -> None:
        """Resume the doubt of an earlier run, in a ring with this many partitions."""
        self.doubt.load(partitions, damaged=self.store_damaged)
        self._update_eligibility()

    def on_grace(self, *, begins: bool) -> None:
        self.in_grace = begins
        self._update_eligibility()

    def on_refusal(self, why: str) -> None:
        """The member has to stop serving for this reason. With an empty reason, it may serve
        again."""
        self.refusal = why
        self._update_eligibility()

    def on_closing(self) -> None:
        self.closing = True
        self._update_eligibility()

    # --- partitions move --------------------------------------------------------------------------

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """These partitions have other owners, so those in doubt are compared with all owners again:
        a write may have moved to an owner that was compared before."""
        doubt = self.doubt
        count = len(self._ring.owners)
        if count and doubt.partitions:
            # A member that started without a topology has doubted every possible partition number.
            doubt.partitions = {p: peers for p, peers in doubt.partitions.items() if p < count}
            doubt.begin(doubt.partitions.keys() & changed, doubt.cause)
        self._update_memory_full()
        self._update_eligibility()

    def on_prepared(self, partition: int) -> None:
        """The rows of an earlier copy are deleted, so the partition may take writes."""
        self._ring.unprepared.discard(partition)
        self._update_eligibility()

    # --- the store fails and recovers -------------------------------------------------------------

    def on_disk(self, *, takes_writes: bool) -> None:
        self._takes_writes = takes_writes
        self.writable = takes_writes and not self.holds_off_writes

    def on_stall(self, *, withdraws: bool, is_backlogged: bool) -> None:
        """The disk has stalled, or answers again. ``withdraws``: the other owners go on without
        this member. ``is_backlogged``: too many writes wait."""
        self.stalled = withdraws
        self.holds_off_writes = withdraws or is_backlogged
        self.on_disk(takes_writes=self._takes_writes)
        self._update_eligibility()

    def on_bound(self, refusal: Refusal | None) -> None:
        """The store has reached its size limit. With ``None``, it has room again."""
        self._at_bound = refusal
        self._update_memory_full()

    def _update_memory_full(self) -> None:
        """Set ``memory_full`` to the store's refusal, with advice that suits the present ring.
        Repeat that if another thread has changed the refusal meanwhile."""
        ring = self._ring
        handled = object()  # the refusal from which ``memory_full`` was last made; none so far
        while (refusal := self._at_bound) is not handled:
            handled = refusal
            self.memory_full = refusal and refusal._replace(
                text=with_cure(refusal.text, ring.topology, ring.node_id)
            )

    def on_failed_read(self, partitions: Iterable[int]) -> None:
        """Mark these partitions for repair: other owners must restore what cannot be read."""
        damaged = set(partitions)
        # ``cannot_read`` drops the partition's tree, and adds the partition to ``unreadable``. It
        # returns whether that is new.
        newly_damaged = [partition for partition in damaged if self._trees.cannot_read(partition)]
        self._on_damage(damaged, bool(newly_damaged))

    def on_lost_record(self, partition: int) -> None:
        """A write replaces a damaged record. Its key is readable again, but may be out of date."""
        self.on_failed_read([partition])
        if self._ring.other_owners(partition):
            self.on_lost_writes([partition], DoubtCause.GIVEN_UP)

    def on_lost_writes(self, partitions: Iterable[int], cause: DoubtCause) -> None:
        """Put these partitions in doubt."""
        self.doubt.begin(partitions, cause)
        self._update_eligibility()

    def on_loss_handled(self) -> None:
        """The member has stored a new id for vector clocks, so that its next writes cannot erase
        the lost ones on other replicas. The store need not report its loss again."""
        self.store_forgot = False

    def on_caught_up(self, partitions: Iterable[int]) -> None:
        """This member has fetched all that the other owners hold of these partitions."""
        for partition in partitions:
            del self.doubt.partitions[partition]
        self._update_eligibility()

    def _update_eligibility(self) -> None:
        is_in_service = not (self.in_grace or self.refusal or self.closing or self.holds_off_writes)
        may_lack_writes = self.doubt.partitions or self._ring.unprepared
        self.is_fully_eligible = is_in_service and not may_lack_writes
