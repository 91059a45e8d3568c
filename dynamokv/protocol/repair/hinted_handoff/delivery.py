"""Hinted handoff (Dynamo, section 4.6): keeps writes for unreachable owners, and delivers them.

An owner that is down misses writes. Anti-entropy would find them after its return, but only by
reading whole partitions, and until then each write has one copy less. So other members note what
the owner has missed, and send just that when it is back.

A *hint* is such a stored note, and its *target* is the owner that has missed the write. On a
*fallback replica*, which stands in for the target, the hint has the record itself (*with data*). On
another owner, which has the record anyway, the hint only names the key (*by reference*).

    - ``fallback_replicas`` and ``hint_targets`` tell a coordinator where hints go.
    - ``serve_hint`` stores them on a fallback replica, and ``serve_fetch_hints`` shows them to a
      read at a sloppy level.
    - ``HintDelivery`` sends them in pages when the target is up, and deletes those acknowledged.

To *count* the hints is to scan them all, as after a start or a change of owners. That rebuilds the
totals, and reassigns hints whose target does not own the key. No hint is delivered during a count.

A member that leaves cannot wait for a target that is down. Once it is *departing*, which means that
it owns nothing any more, it sends such hints to a member that stays. That member stores a hint for
each owner of the key.

Each target gets one page at a time, within the rate limit of background work. A hint is deleted
only after its page was acknowledged. Where a hint has to be given up, anti-entropy compares its
partition instead.

A partition's *horizon* is the time below which its tombstones may be gone. An owner that receives
an older version, and does not have it, assumes that the version was deleted, and refuses it. So
that this does not happen to a hinted write, the horizon does not rise while any member has a hint
of the partition.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Row, WouldBlock
from dynamokv.protocol.base.effects import Effect, HintsRefused, Send, Write, refuse
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.custody import is_receipt
from dynamokv.protocol.replica.hint_store import HINT_READS, HintKind, HintPage, StoredHint
from dynamokv.protocol.replica.requests import serve_replicate
from dynamokv.protocol.replica.store import ClockDrift
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.ring.preference_list import fallback_order
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_plan import eligible_voters
from dynamokv.types import NodeId
from dynamokv.util.backoff import Backoff
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes

LOOK_FIRST_SECONDS: Final = 2.0
LOOK_AGAIN_SECONDS: Final = 300.0
"""If some hints could not be read, all are counted again, with a backoff between these times. The
disk error may have been temporary, or the store may have dropped the unreadable rows since."""

NEXT_PAGE_SECONDS: Final = 2.0
"""If a further page of hints follows from another region, it arrives within this time, even at the
lowest rate of background work."""

HINTS_FULL: Final = "the storage limit for hints is reached"
DEPARTING: Final = "this member is leaving the ring, and accepts no hints"
NOT_DURABLE: Final = "this member has no data directory, and the key's owners have"

NO_PAGE: Final = HintPage(rows=[], keys=[], records=[], gone=[], next=b"")


def fallback_replicas(
    state: NodeState, row: bytes, unreachable: Container[NodeId]
) -> dict[NodeId, NodeId]:
    """The other members that store hints for a write of this row, each with the unreachable owner
    that it replaces. The coordinator is never one of them, even if it is no owner."""
    partition = row_keys.partition_of(row)
    move = state.ring.record.moves[partition]
    # Future owners of the partition are no fallbacks: they will need copies of their own.
    own_copies = {*state.ring.replicas(partition), *(move.next_owners if move is not None else ())}
    # ``why_not`` gives the reason why a member cannot be asked now, such as overload.
    able = (
        {node for node in state.peers.up if not state.why_not(node)} - own_copies - {state.node_id}
    )
    # A fallback has to be as durable as the owners, and must not be departing. ``requested`` has
    # the owners that requests ask. ``replicas`` adds the next owners, once they take writes too.
    able &= state.ring.stand_ins(state.ring.requested[partition])
    if not able:
        return {}
    down = [owner for owner in state.ring.replicas(partition) if owner in unreachable]
    # A fallback is in the region of the owner that it replaces.
    region_of = state.ring.record.region_of
    fallbacks: dict[NodeId, NodeId] = {}
    for member in fallback_order(able, state.ring.requested[partition]):
        if owner := next((it for it in down if region_of[it] == region_of[member]), None):
            fallbacks[member] = owner
            down.remove(owner)
    return fallbacks


def hint_targets(
    state: NodeState, owners: Iterable[NodeId], unreachable: Container[NodeId]
) -> list[NodeId]:
    """Those of these owners for which a coordinator stores a hint: the unreachable ones. If all
    owners of another region are unreachable, only the first of them gets one."""
    targets: list[NodeId] = []
    for in_region in state.ring.record.by_region(filter(state.ring.is_member, owners)).values():
        missing = [owner for owner in in_region if owner in unreachable]
        is_cut_off = len(missing) == len(in_region) and state.ring.abroad.issuperset(missing)
        # That first owner passes the record on, so it crosses between the regions only once.
        targets += missing[:1] if is_cut_off else missing
    return targets


def _take_page(state: NodeState, peer: bytes, page: m.Hint | m.Renewal) -> list[Effect]:
    """Merge a page of the hints that another region (*abroad*) has kept for this member."""
    size_bytes = sum(map(len, page.records))
    if len(page.keys) >= limits.HINT_PAGE_ITEMS or size_bytes >= limits.HINT_PAGE_BYTES:
        # A full page means that more pages will follow. Anti-entropy with other regions waits until
        # these pages have arrived.
        state.hints.arriving_until = state.clock.monotonic() + NEXT_PAGE_SECONDS
    repair = m.Replicate(
        id=page.id,
        version=page.version,
        budget_ms=0,
        keys=page.keys,
        records=page.records,
        purpose=m.REPAIR,
    )
    return serve_replicate(state, peer, repair)


def serve_hint(state: NodeState, peer: bytes, message: m.Hint | m.Renewal) -> list[Effect]:
    """Store the records as hints with data, and acknowledge when they are durable."""
    if message.target == state.node_id and peer in state.ring.abroad:
        return _take_page(state, peer, message)
    if state.node_id in state.ring.departing:
        return refuse(peer, message.id, m.RefusedReason.NOT_READY, DEPARTING)
    # A departing sender passes its hints on. These writes may be of any age, because no horizon has
    # risen past them while it had the hints.
    is_handed_on = peer in state.ring.departing
    # A ``Renewal`` extends the expiry of a version. The version may be old, but an owner found it
    # alive at the time ``read_at``. So the renewal is accepted unless ``read_at`` is below the
    # *watermark*, the time below which this member has promised to create no write.
    is_renewed = type(message) is m.Renewal and message.read_at >= state.horizons.watermark
    try:
        for key, record in zip(message.keys, message.records, strict=True):
            if row_keys.partition_of(key) >= len(state.ring.owners):
                raise ValueError("the hint names a partition that does not exist")
            if not _may_stand_in(state, key):
                return refuse(peer, message.id, m.RefusedReason.NOT_READY, NOT_DURABLE)
            state.store.validate(record)
            if state.horizons.is_outdated(record) and not (is_handed_on or is_renewed):
                # The owners have deleted this version, so they would refuse it on delivery.
                text = "the hinted write is older than the tombstone collection horizon"
                return refuse(peer, message.id, m.RefusedReason.OUTDATED, text)
    except ClockDrift as error:
        return refuse(peer, message.id, m.RefusedReason.CLOCK_DRIFT, str(error))
    except ValueError as error:
        state.counters["poison_records"] += 1
        return refuse(peer, message.id, m.RefusedReason.STORAGE, f"damaged record: {error}")
    rows: list[Row] | None
    if is_handed_on:
        # Bring the hint rows of all owners into memory, even for an owner that has no hints. The
        # hint store reads no rows for such an owner, but only until it has added the first key of
        # this message. For each further key, it looks for a stored hint to merge with.
        hints = [
            row_keys.hint_row(owner, key)
            for key in message.keys
            for owner in state.ring.replicas(row_keys.partition_of(key))
        ]
        # ``require`` raises ``WouldBlock`` for rows that have to be fetched from the disk, before
        # anything has changed. The message then comes again.
        state.reader.working_set.require([*message.keys, *hints])
        rows = _keep_for_owners(state, dict(zip(message.keys, message.records, strict=True)))
    else:
        state.hints.require([NodeId(message.target)], message.keys)
        rows = state.hints.add_data(NodeId(message.target), message.keys, message.records)
    if rows is None:
        return refuse(peer, message.id, m.RefusedReason.STORAGE, HINTS_FULL)
    done = Send(peer, m.Replicated(message.id))
    return [Write(state.reader.stage(rows), done, HintsRefused(peer, message.id))]


def _may_stand_in(state: NodeState, key: bytes) -> bool:
    """Whether a copy here is as durable as an owner's. The receiver of a hint has to check that,
    because the coordinator may have chosen it by another topology."""
    owners = state.ring.requested[row_keys.partition_of(key)]
    return state.settings.durable or state.node_id in state.ring.stand_ins(owners)


def _keep_for_owners(state: NodeState, found: dict[bytes, bytes]) -> list[Row]:
    """Rows that bring these validated records to all owners of their keys: a hint for each other
    owner, whatever the size limits, and the merged record if this member is an owner."""
    rows: list[Row] = []
    for key, record in found.items():
        state.counters["hints_rehomed"] += 1
        for owner in _awaited_owners(state, row_keys.partition_of(key)):
            if owner != state.node_id:
                rows += state.hints.add_data(owner, [key], [record], bounded=False) or []
                continue
            merged = state.store.merge_valid(key, record, records.context_of(record))
            # Any other result says that the record brings nothing new, or is below the horizon.
            if isinstance(merged, bytes):
                rows.append((key, merged))
    return rows


def _awaited_owners(state: NodeState, partition: int) -> list[NodeId]:
    """The owners for which hints are kept. An owner that was removed as *lost* never returns, and
    hints for it would take room that the copy which replaces it needs. So lost owners are left out,
    provided that the other owners are a majority."""
    owners = [*state.ring.replicas(partition)]
    living = [*filter(state.ring.is_member, owners)]
    return living if 2 * len(living) > len(owners) else owners


def _receivers(state: NodeState, target: NodeId) -> list[NodeId]:
    """The members that are up and may be sent the hints for a target, the best one first."""
    ring = state.ring
    members = [target]
    if state.node_id in ring.departing:
        # Only members that may vote on changes of the ring can keep the hints. A member may not
        # vote if it has no data directory while other members have one, or if its region stores no
        # data. ``peers.full`` are those whose disks refuse writes.
        able = set(eligible_voters(ring.record)) - state.peers.full - {target}
        staying = [it.node_id for it in ring.record.members if it.state is MemberState.UP]
        members += sorted([it for it in staying if it in able], key=lambda it: it in ring.abroad)
    return [member for member in members if member in state.peers.up]


def read_hints(state: NodeState, keys: Iterable[bytes]) -> list[bytes]:
    """What this member's durable hints hold of these keys, as far as one answer has room. Raises
    ``StorageError``."""
    return records.fitting(
        state.hints.durable_record(key, state.ring.replicas(row_keys.partition_of(key)))
        for key in keys
    )


def serve_fetch_hints(state: NodeState, peer: bytes, message: m.FetchHints) -> list[Effect]:
    """Answer a read as a fallback replica."""
    try:
        found = read_hints(state, message.keys)
    except (StorageError, IndexError) as error:  # ``IndexError``: there is no such partition
        return refuse(peer, message.id, m.RefusedReason.STORAGE, str(error))
    return [Send(peer, m.Fetched(message.id, found))]


@dataclass(slots=True)
class DeliveryProgress:
    """Progress of the delivery to one target.

    Attributes:
        cursor: where the next page begins.
        backoff: the pauses after failed attempts. An acknowledgement resets it.
        turn: the number of failed attempts. After each one, a departing member tries the next
            receiver.
        items: the most hints in the next page.
        wait_until: no page is sent before this time.
        page: the last page that was sent. Its ``rows`` are the hints as stored, its ``keys`` and
            ``records`` the writes that they stand for, and ``next`` is the cursor after it.
    """

    cursor: bytes = row_keys.HINTS
    backoff: Backoff = field(default_factory=lambda: Backoff(1.0, limits.HINT_RETRY_SECONDS_MAX))
    turn: int = 0
    items: int = limits.HINT_PAGE_ITEMS
    wait_until: float = 0.0
    page: HintPage = NO_PAGE

    def back_off(self, now: float) -> None:
        """Retry after a pause that doubles with each failure."""
        self.turn += 1
        self.wait_until = now + self.backoff.take()


class HintDelivery(Mechanism):
    """The deliveries of one member to all targets.

    Attributes:
        progress: how far the delivery to each target has got.
        calls: sends the pages. ``calls.open`` has those that await an acknowledgement, by target.
            Each answer or timeout goes to ``_on_outcome``.
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.progress: dict[NodeId, DeliveryProgress] = {}
        # With ``ignores=()``, every answer ends a call. That includes a ``Refresh``, the peer's
        # notice that it has a newer topology, which normally leaves the call open.
        self.calls = RpcCaller(state.calls, self._on_outcome, ignores=(), require=self._require)
        self.due = 0.0
        self._rate = state.load.background_rate
        # When the hints are counted again, because some could not be read.
        self._look_again_at = math.inf
        self._look_backoff = Backoff(LOOK_FIRST_SECONDS, LOOK_AGAIN_SECONDS)
        self.gated = {m.Hint: serve_hint, m.Renewal: serve_hint, m.FetchHints: serve_fetch_hints}
        self.events = {HintsRefused: self.on_refused}

    def tick(self, now: float) -> list[Effect]:
        """Count the hints if that is needed, then send the pages that are due."""
        state = self.state
        hints = state.hints
        if now < self.due:
            return []
        self.due = state.deadlines.next_upkeep(now)
        if state.ring.topology is None or state.health.refusal:
            return []  # This member has no place in a ring. Its hints stay for ``dynamokv rescue``.
        busy = self.calls.open.keys() | hints.by_target.keys()
        self.progress = {target: it for target, it in self.progress.items() if target in busy}
        effects: list[Effect] = []
        if now >= self._look_again_at:
            self.recount()
        if not hints.counted:
            # The count rests for a while after its reads have waited for the disk.
            rests = self._rate.is_resting(now, HINT_READS)
            effects += [] if rests else self._count_hints()
            if effects or not hints.counted:
                # Continue in a later tick, so that requests are served in between, and no page has
                # hints that this step reassigns. ``is_cold``: the next rows are being fetched.
                pauses = effects or rests or hints.is_cold
                self.due = now + self._rate.pause(now) if pauses else now
                return effects
            if hints.doubtful:  # some hints could not be read
                self._look_again_at = now + self._look_backoff.take()
            else:
                self._look_again_at = math.inf
                self._look_backoff.reset()
        for target in list(hints.by_target):
            effects += self.deliver(target)
        return effects

    def on_return(self, peer: NodeId) -> list[Effect]:
        """A member is up again: deliver at once, without the pause after earlier failures."""
        if peer in self.progress:
            self.progress[peer].wait_until = 0.0
        return self.deliver(peer)

    def deliver(self, target: NodeId) -> list[Effect]:
        """Send the next page, if a receiver is up, and the last page is acknowledged."""
        state = self.state
        hints = state.hints
        if target not in hints.by_target or not hints.counted or state.health.refusal:
            return []
        now = state.clock.monotonic()
        progress = self.progress.setdefault(target, DeliveryProgress())
        receivers = _receivers(state, target)
        # One page at a time, so that a returning member is not overloaded.
        if target in self.calls.open or now < progress.wait_until or not receivers:
            return []
        rests = self._rate.is_resting(now, HINT_READS)
        # ``turn`` says whether the rate limit of background work lets this delivery go on now.
        if rests or not self._rate.turn(now, ("hints", target)):
            self.due = min(self.due, now + self._rate.pause(now))
            return []
        try:
            page = hints.page(target, progress.cursor, progress.items)
        except WouldBlock:
            self.due = min(self.due, now + self._rate.pause(now))
            return []
        except StorageError:
            state.counters["damaged_reads"] += 1
            progress.back_off(now)
            return []
        # ``gone`` are the page's hints by reference whose records the store does not have any more.
        effects = self._give_up(page) if page.gone else []
        if not page.rows:
            if page.gone and state.health.writable:
                # The page has ended among hints without a record, and others may follow.
                progress.cursor = page.next
                self.due = min(self.due, now + self._rate.pause(now))
            else:
                self.recount()  # The totals include hints that are not in the store.
            return effects
        progress.page = page
        receiver = receivers[progress.turn % len(receivers)]
        message = self._message_of(page, target, receiver)
        size = message_bytes(message)
        seconds = limits.HINT_ANSWER_SECONDS + size / limits.LINK_BYTES_PER_SECOND
        message = message._replace(budget_ms=round(seconds * 1000))
        self._rate.spend(now, size, len(message.keys))
        return effects + self.calls.send(target, receiver, message, seconds)

    def _message_of(self, page: HintPage, target: NodeId, receiver: NodeId) -> m.Replicate | m.Hint:
        """The message that carries a page. The caller sets its time budget, from its size."""
        ring = self.state.ring
        id = self.state.new_id()
        if receiver == target and target not in ring.abroad:
            return m.Replicate(id, ring.version, budget_ms=0, keys=page.keys, records=page.records)
        # A target in another region merges a ``Hint`` for itself, in ``_take_page``. Any other
        # receiver must first learn that this member is departing. A receiver catches up with the
        # ring record if a message has a later number than it knows. ``version`` rises only when
        # owners change, but ``epoch`` rises with each change of the record, so it gets ``epoch``.
        version = ring.version if receiver == target else ring.epoch
        return m.Hint(id, version, budget_ms=0, target=target, keys=page.keys, records=page.records)

    # --- the outcome of a page --------------------------------------------------------------------

    def _require(self, call: Rpc[NodeId], answer: RpcResult) -> None:
        """Before ``_on_outcome``: read the hints that ``_on_outcome`` will delete. Raises
        ``WouldBlock``."""
        if is_receipt(answer, of_owner=call.peer == call.subject):
            sent = self.progress[call.subject].page.rows
            self.state.reader.working_set.require([hint_key for hint_key, _ in sent])

    def _on_outcome(self, call: Rpc[NodeId], answer: RpcResult) -> list[Effect]:
        """Handle the answer to a page. The hints are deleted only after a *receipt*: an answer that
        the records are durable, or an answer of the target itself that they were deleted. After any
        other outcome, the page is sent again later. ``call.subject`` is the target, and
        ``call.peer`` the receiver."""
        progress = self.progress[call.subject]
        if is_receipt(answer, of_owner=call.peer == call.subject):
            return self._on_taken(call.subject, progress)
        match answer:
            case m.Refresh():
                # The target has a newer topology. The hints are checked again when that arrives.
                return []
            case m.Refused():
                # One bad record may be the reason: shrink the page until it is alone, then skip it.
                progress.cursor = progress.page.next if progress.items == 1 else progress.cursor
                progress.items = max(1, progress.items // 4)
        self.state.counters["hint_pages_failed"] += 1
        progress.back_off(self.state.clock.monotonic())
        return []

    def _on_taken(self, target: NodeId, progress: DeliveryProgress) -> list[Effect]:
        """The receiver stores the records durably, or knows that they were deleted. Delete the
        hints, and send the next page."""
        page = progress.page
        progress.cursor = page.next
        progress.backoff.reset()
        progress.items = min(progress.items * 2, limits.HINT_PAGE_ITEMS)
        self.state.counters["hints_delivered"] += len(page.rows)
        # ``forget`` spares the hints that have changed since they were sent.
        return self._store(self.state.hints.forget(page.rows)) + self.deliver(target)

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """If owners have changed, count all hints again, and ignore the acknowledgements of
        outstanding pages: their targets may not be owners any more when they store the records."""
        if changed:
            self.calls.cancel_all()
            self.recount(was_exact=True)
            # Count at once, because deleting moved partitions and leaving the ring both wait for
            # the count.
            self.due = self.state.clock.monotonic()

    # --- counting and reassigning -----------------------------------------------------------------

    def on_refused(self, event: HintsRefused) -> list[Effect]:
        """The disk refused a write that contained hints, so the totals are wrong: count again."""
        self.recount()
        # That count reassigns one hint at a time, because the store may have no room for more.
        self.state.hints.was_refused = True
        if not event.id:  # no coordinator awaits an answer
            return []
        text = "the disk refused the write"
        return refuse(event.peer, event.id, m.RefusedReason.STORAGE, text, m.NO_ROOM)

    def on_write_failed(self) -> list[Effect]:
        """The disk has refused a write, perhaps with hints, so count them again.

        While a count is due, no tombstone is collected. A full disk refuses write after write, so a
        count could be due all the time, and the disk would never be freed. Therefore a member that
        had no hints counts at once, and does not wait for its next tick.
        """
        had_none = self.state.hints.counted and not self.state.hints.by_target
        self.recount()
        return self._count_hints() if had_none else []

    def recount(self, *, was_exact: bool = False) -> None:
        """Begin to count all hints again, because the totals may be wrong. ``was_exact`` says that
        the totals were right, and only owners have changed, so a member that had no hints still has
        none."""
        # A count takes several ticks. Clear the timer, or each tick would restart the count.
        self._look_again_at = math.inf
        self.state.hints.recount(was_exact=was_exact)

    def _give_up(self, page: HintPage) -> list[Effect]:
        """Delete hints by reference whose records are not in the store any more. Anti-entropy has
        to find out what their target misses."""
        state = self.state
        state.counters["hints_dropped"] += len(page.gone)
        # Anti-entropy compares the partitions in ``unhinted``.
        state.hints.unhinted.update(StoredHint.read(at, value).partition for at, value in page.gone)
        # ``are_new``: these hints were read in this step, so they cannot have changed since.
        return self._store(state.hints.forget(page.gone, are_new=True))

    def _count_hints(self) -> list[Effect]:
        state = self.state
        partitions = range(len(state.ring.owners))
        # One step of the count. It returns the *strays*, which ``_reassign`` describes.
        strays = state.hints.count([_awaited_owners(state, it) for it in partitions])
        return self._reassign(strays) if strays else []

    def _reassign(self, strays: list[tuple[bytes, bytes]]) -> list[Effect]:
        """Delete the *strays*: hints whose key has moved to other owners, or whose target is lost.
        A stray with data becomes a hint for every present owner. A stray by reference is not
        needed, because this member keeps the record that it names until an owner has that
        record."""
        state = self.state
        kept: dict[bytes, bytes] = {}
        for at, value in strays:
            hint = StoredHint.read(at, value)
            if hint.kind is HintKind.DATA:
                kept[hint.key] = records.join_records(kept.get(hint.key), hint.content)
        self._rate.spend(state.clock.monotonic(), 0, len(strays))
        added = _keep_for_owners(state, kept)
        # A hint with data may replace a stray by reference, in the same row.
        replaced = dict(added)
        gone = [(at, value) for at, value in strays if at not in replaced]
        return self._store(state.hints.forget(gone, are_new=True) + added)

    def _store(self, rows: list[Row]) -> list[Effect]:
        """The write of changed hint rows, if there are any. If it fails, ``on_refused`` gets an
        event that names no request."""
        return [Write(self.state.reader.stage(rows), None, HintsRefused())] if rows else []
