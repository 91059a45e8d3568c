"""Backpressure in a nearly full store: a write that does not fit waits while eviction makes room.

Eviction runs in the background, so a burst of writes can outrun it. Refusing those writes would
make a cache fail just because it is full, which is its normal state. So they wait a moment.

The store's size limit is its *bound*, and a *share* is a fraction of the bound. A value is *marked*
if the application has written it as a cache entry. Only marked values may be evicted before they
expire. The evictor's ``has_hope`` is false once it has found nothing to evict, and waiting would
then be useless.

Near the bound, the router passes each write to ``hold`` first, which may defer it. The router
passes a deferred write to ``hold`` again once ``_WaitingWrite.may_go`` allows that.

Two kinds of message count as writes: the requests of callers (``PutRequest``, ``AtomicRequest``,
``AtomicBatch``), and the messages by which a coordinator sends its records to a replica. A write
*grows* if it would add data.

Rules:
    - A write waits before any work is done for it, as if the network were slow. So waiting breaks
      no rule of the protocol.
    - A write that adds no data never waits for room. An eviction is such a write.
    - The last part of the room is for unmarked data. If nothing can be evicted, a coordinator
      refuses marked values early, so that a cache does not take the room of sessions.
    - The used room includes the writes that are queued for the disk, and the admitted writes that
      the store's size does not show yet. Otherwise a burst of writes would exceed the bound at
      once. The store would refuse their commit, and so also fail the small writes in that commit.
    - A write waits for at most half of its timeout. Then it goes on, and a full store refuses it.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final

from dynamokv.ports import Bound, Bounded
from dynamokv.protocol.base.effects import Defer, Effect, Origin, WaitCondition, answer
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.extensions.eviction.budget import EvictionBudget
from dynamokv.protocol.extensions.eviction.evictor import Evictor
from dynamokv.protocol.extensions.eviction.oversize import LARGE_BYTES_MIN, Oversize
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.protocol.replica.requests import grows
from dynamokv.records import evictable
from dynamokv.records.part_names import parts_beside
from dynamokv.ring.cures import with_cure
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages import atomic

MARKED_MAX: Final = 0.95
"""The share of the room up to which a coordinator takes marked values."""

WAIT_SECONDS_MAX: Final = 2.0

ADMITTED_SECONDS: Final = 0.05
"""How long an admitted write counts as used room if the store's size does not change. A
conditional write may fail, and then never shows in that size."""

WAITING_SHARE_MAX: Final = 1 / 2
"""The largest share of the bound that the evictor frees for waiting writes at once."""

_OF_REPLICAS: Final = (m.Replicate, atomic.Accept, atomic.AcceptAll)

WRITES: Final = frozenset({m.PutRequest, atomic.AtomicRequest, atomic.AtomicBatch, *_OF_REPLICAS})
"""The messages that may have to wait."""


class _WaitingWrite(WaitCondition):
    """A write that may have to wait.

    Attributes:
        share_max: the write fits if the store, including this write, uses less than this share of
            its bound.
        until: when it stops waiting, in monotonic seconds.
    """

    def __init__(
        self, waiting: WaitingWrites, origin: Origin, message: Any, size_bytes: int, now: float
    ) -> None:
        self._waiting = waiting
        self.origin = origin
        self.message = message
        self.size_bytes = size_bytes
        self.share_max = MARKED_MAX if _is_marked(message) else 1.0
        half_its_time = message.budget_ms / 1000 / 2
        self.until = now + min(half_its_time, WAIT_SECONDS_MAX)

    def may_go(self) -> bool:
        if self._waiting.keep_waiting(self):
            return False
        self.end()
        self._waiting.released.add(self.origin)
        return True

    def end(self) -> None:
        self._waiting.writes.pop(self, None)
        self._waiting.released.discard(self.origin)


class WaitingWrites:
    """Decides which writes must wait for room in one member's store, and keeps track of them.

    Attributes:
        writes: the writes that wait for room, oldest first.
        released: the origins of the writes that have finished waiting. They do not wait again when
            they return to ``hold``.
    """

    def __init__(
        self,
        state: ExtendedState,
        store: Bounded,
        budget: EvictionBudget,
        evictor: Evictor,
        pending: PendingRequests[ExtendedState],
    ) -> None:
        self.writes: dict[_WaitingWrite, None] = {}
        self.released: set[Origin] = set()
        self._state = state
        self._store = store
        self._budget = budget
        self._evictor = evictor
        self._pending = pending
        self._oversize = Oversize(state.ring, state.reader, state.read_budget, state.clock, store)
        # ``_share`` is the store's used share when it was last read. ``_admitted_bytes`` were
        # admitted since then, so ``_share`` does not include them. They count as used room until
        # ``_counts_until``.
        self._share = 0.0
        self._admitted_bytes = 0
        self._counts_until = -inf

    @property
    def size_bytes(self) -> float:
        """The room that the waiting writes need."""
        size_bytes = sum(it.size_bytes for it in self.writes)
        return min(size_bytes, self._store.limit_bytes * WAITING_SHARE_MAX)

    def hold(self, origin: Origin, message: Any) -> list[Effect] | None:
        """Let a message of ``WRITES`` wait, or refuse it. ``None`` if it may go on. ``origin``
        identifies the request: its sender, and the sender's id for it."""
        state = self._state
        evictor = self._evictor
        size_bytes = message_bytes(message)
        if origin in self.released:
            self.released.remove(origin)
            return self._admit(origin, message, size_bytes)
        if size_bytes >= LARGE_BYTES_MIN:
            refusal = self._refuse_oversized(origin, message)
            if refusal is not None:
                return refusal
        now = state.clock.monotonic()
        # The usual case: even with this write, the store is too empty for eviction to start.
        if self._share_with(size_bytes, now) < evictor.start_share and not self.writes:
            self._admitted_bytes += size_bytes
            evictor.has_hope = True
            return None
        is_growing = grows(state, message)  # first, because it may raise ``WouldBlock``
        self._wake(now)
        if not is_growing:
            return None
        keys = message.keys if isinstance(message, _OF_REPLICAS) else message.names
        evictor.expect(size_bytes / len(keys))  # the size of the values that need room
        write = _WaitingWrite(self, origin, message, size_bytes, now)
        if not self.keep_waiting(write):
            return self._admit(origin, message, size_bytes)
        state.counters["waited_for_room"] += 1
        self.writes[write] = None
        return [Defer(origin, message, write)]

    def _wake(self, now: float, *, is_urgent: bool = False) -> None:
        """Wake the evictor, and have the node tick by the time at which the evictor is now due."""
        due = self._evictor.due
        self._evictor.wake(now, is_urgent=is_urgent)
        if self._evictor.due != due:
            self._state.deadlines.report(self._evictor.due)

    def _share_with(self, size_bytes: int, now: float) -> float:
        """The share of the bound that is used, including the admitted writes and ``size_bytes``
        more. When the store reports a new ``used_share``, that is assumed to include the writes
        admitted so far, so ``_admitted_bytes`` is reset."""
        share = self._store.used_share
        queued_bytes = self._state.reader.queued_bytes
        if share != self._share or (now >= self._counts_until and not queued_bytes):
            self._share = share
            self._admitted_bytes = 0
            self._counts_until = now + ADMITTED_SECONDS
        self._admitted_bytes = max(self._admitted_bytes, queued_bytes)
        return share + (self._admitted_bytes + size_bytes) / self._store.limit_bytes

    def keep_waiting(self, write: _WaitingWrite) -> bool:
        """Whether a write has to wait: it does not fit yet, but room may still become free in time.
        This also updates the evictor's ``has_hope``, and makes the evictor hurry if the write
        waits."""
        evictor = self._evictor
        now = self._state.clock.monotonic()
        if self._state.health.closing:
            return False
        if self._share_with(write.size_bytes, now) < write.share_max:
            evictor.has_hope = True
            return False
        # A member *abstains*, and evicts nothing, if other programs have filled its volume while
        # the other owners have room. An eviction would remove the values from those owners too.
        evictor.has_hope = evictor.has_hope and not self._budget.abstains
        # Whether the write might fit after all: the store itself has room, and the writes admitted
        # earlier may yet fail, or merely replace values.
        is_uncertain = self._admitted_bytes > 0 and self._share < write.share_max
        if evictor.has_hope and now < write.until:
            self._wake(now, is_urgent=True)
        return now < write.until and (evictor.has_hope or is_uncertain)

    def _admit(self, origin: Origin, message: Any, size_bytes: int) -> list[Effect] | None:
        """Count a write as admitted, and return ``None``. But if the write has a marked value and
        the store is nearly full, return the effects of ``pass_on``, which refuses a peer's write,
        and forwards the application's write to the other owners."""
        is_closing = self._state.health.closing
        if self._store.used_share < MARKED_MAX or not _is_marked(message) or is_closing:
            self._admitted_bytes += size_bytes
            return None
        return self._pending.pass_on(origin, message, self._full(self._store.bound))

    def _full(self, bound: Bound) -> Refusal:
        state = self._state
        cure = with_cure(bound.cure, state.ring.topology, state.node_id)
        return memory_full(state.settings.address, bound._replace(cure=cure))

    def _refuse_oversized(self, origin: Origin, message: Any) -> list[Effect] | None:
        """The refusal of a value for which no eviction could make room; else ``None``."""
        bound = self._store.bound
        if (
            isinstance(message, _OF_REPLICAS)
            or self._state.ring.topology is None
            or self._state.health.closing
        ):
            return None
        if not (size_bytes := self._oversize.refused_bytes(message)):
            return None
        cure = f"no eviction makes room for an entry of {size_bytes:,} bytes, so {bound.cure}"
        full = self._full(bound._replace(cure=cure))
        # A large cache entry is written as several keys, its *parts*.
        is_part = type(message) is atomic.AtomicRequest and parts_beside(message.names[0])
        if is_part and _is_marked(message):
            # After the error ``USAGE``, the caller tries no other owner. If another owner took the
            # part, it would replicate the part to this member, whose cache would be emptied in
            # vain.
            veto = m.Failed.because(origin.id, m.FailedCode.USAGE, full.text, m.NO_ROOM)
            return [answer(origin, veto)]
        return self._pending.pass_on(origin, message, full)


def _is_marked(message: Any) -> bool:
    """Whether this is a caller's request with a marked value. A message to a replica never counts
    as marked. Its coordinator has already stored the value, so the replica accepts it whenever it
    would accept unmarked data."""
    if isinstance(message, _OF_REPLICAS):
        return False
    if type(message) is m.PutRequest:
        # A marked value begins with ``HEADER``, or under an atomic key with one of ``KINDS``.
        return any(value.startswith(evictable.HEADER) for value in message.values)
    writes = [call for call in atomic.calls_of(message) if call.action == atomic.Action.WRITE]
    return any(call.content.startswith(evictable.KINDS) for call in writes)
