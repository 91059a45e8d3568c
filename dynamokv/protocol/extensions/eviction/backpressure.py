"""Backpressure in a nearly full store: a write that does not fit waits while eviction makes room.

A *share* is a part of the store's size limit, its *bound*. A value is *marked* if the application
has written it as a cache entry. Only those may be evicted before they expire. The ``Evictor``
removes them in the background. Its ``has_hope`` is false once it has searched in vain, and waiting
would then be useless.

Near the bound, the router passes each write to ``hold`` first. Ticks call ``release``, which has
the waiting writes routed again.

The messages that write are the requests of callers (``PutRequest``, ``AtomicRequest``,
``AtomicBatch``), and those by which a coordinator sends its records to a replica. A write *grows*
if it would add data. The evictor begins at its ``start_share``; ``wake`` has it run, and ``expect``
tells it the size of the values for which room is needed.

Rules:
    - A write waits before any work is done for it, as if the network were slow. So waiting breaks
      no rule of the protocol. Only a *barrier*, a dummy delete by which a worker waits for earlier
      writes, relies on their order. So a barrier waits behind the writes before it.
    - Whatever adds no data never waits. An eviction is such a write.
    - The last part of the room is for unmarked data. If nothing can be evicted, a coordinator
      refuses marked values early, so that a cache does not take the room of sessions.
    - Writes count while they are queued for the disk, and from their admission until the store has
      changed. Otherwise a burst would pass the bound at once, and its refused commit would fail the
      small writes beside it.
    - A write waits for half of its time at most. Then it is treated as without an evictor.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final

from dynamokv.ports import Bound, Bounded
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.extensions.eviction.evictor import Evictor
from dynamokv.protocol.extensions.eviction.oversize import LARGE_BYTES_MIN, Oversize
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.protocol.replica.requests import grows
from dynamokv.ring.cures import with_cure
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored import evictable
from dynamokv.wire.stored.keys import is_barrier_row, row_key
from dynamokv.wire.stored.part_names import parts_beside

MARKED_MAX: Final = 0.95
"""The share of the room up to which a coordinator takes marked values."""

WAIT_SECONDS_MAX: Final = 2.0
CHECK_SECONDS: Final = 0.005

ADMITTED_SECONDS: Final = 0.05
"""How long an admitted write counts if the store does not change. Its condition may have failed."""

WAITING_SHARE_MAX: Final = 1 / 2
"""The most room that is made for waiting writes at once."""

_OF_REPLICAS: Final = (m.Replicate, atomic.Accept, atomic.AcceptAll)

WRITES: Final = frozenset({m.PutRequest, atomic.AtomicRequest, atomic.AtomicBatch, *_OF_REPLICAS})
"""The messages that may have to wait."""


class _Waiting(NamedTuple):
    """A write that may have to wait. A barrier has no size."""

    origin: Origin
    message: Any
    size_bytes: int
    is_marked: bool
    since: float

    @property
    def share_max(self) -> float:
        """The share of the bound up to which this write fits."""
        return MARKED_MAX if self.is_marked else 1.0

    @property
    def until(self) -> float:
        """When it stops waiting, in monotonic seconds."""
        budget_seconds: float = self.message.budget_ms / 1000
        return self.since + min(budget_seconds / 2, WAIT_SECONDS_MAX)


class WaitingWrites:
    """The writes that wait for room at one member, oldest first.

    Attributes:
        due: when to call ``release`` at the latest, in the clock's monotonic seconds.
    """

    def __init__(
        self,
        state: ExtendedState,
        store: Bounded,
        evictor: Evictor,
        pending: PendingRequests[ExtendedState],
    ) -> None:
        self.writes: list[_Waiting] = []
        self.due = inf
        self._state, self._store, self._evictor, self._pending = state, store, evictor, pending
        self._oversize = Oversize(state.ring, state.reader, state.read_budget, state.clock, store)
        # The writes that have waited, and pass when they come to ``hold`` again.
        self._released: set[Origin] = set()
        # The store's used share when it was last read, the bytes admitted since, which it does not
        # show yet, and until when these count.
        self._share, self._admitted_bytes, self._counts_until = 0.0, 0, -inf

    @property
    def size_bytes(self) -> float:
        """The room that the waiting writes need."""
        size_bytes = sum(it.size_bytes for it in self.writes)
        return min(size_bytes, self._store.limit_bytes * WAITING_SHARE_MAX)

    def hold(self, origin: Origin, message: Any) -> list[Effect] | None:
        """Let a message of ``WRITES`` wait, or refuse it. ``None`` if it may go on."""
        if origin in self._released:
            self._released.remove(origin)
            return None
        state, evictor, size_bytes = self._state, self._evictor, message_bytes(message)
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
        evictor.wake(now)
        if not is_growing:
            if not (self.writes and _is_barrier(message)):
                return None
            size_bytes = 0
        keys = message.keys if isinstance(message, _OF_REPLICAS) else message.names
        evictor.expect(size_bytes / len(keys))
        write = _Waiting(origin, message, size_bytes, _is_marked(message), now)
        if not self._has_to_wait(write, now):
            return self._admit(write)
        state.counters["waited_for_room"] += 1
        self._keep(write, now)
        return []

    def release(self, now: float) -> list[Effect]:
        """Let those writes go on that fit now, or that would wait in vain."""
        effects: list[Effect] = []
        writes, self.writes, self.due = self.writes, [], inf
        for write in writes:
            if self._has_to_wait(write, now):
                self._keep(write, now)
                continue
            (peer, id), message = write.origin, write.message
            waited_ms = round((now - write.since) * 1000)
            message = message._replace(budget_ms=max(1, message.budget_ms - waited_ms))
            if (refusal := self._admit(write._replace(message=message))) is not None:
                effects += refusal
            else:
                self._released.add(write.origin)
                event = e.Request(id, message) if peer == LOCAL else e.Received(peer, message)
                effects.append(e.Requeue(event))
        return effects

    def forget(self, origin: Origin) -> None:
        """Drop a write whose caller has gone."""
        self.writes = [it for it in self.writes if it.origin != origin]

    def _keep(self, write: _Waiting, now: float) -> None:
        self.writes.append(write)
        self.due = min(self.due, now + CHECK_SECONDS)
        if self._evictor.has_hope:
            self._evictor.wake(now, is_urgent=True)

    def _share_with(self, size_bytes: int, now: float) -> float:
        """The used share of the store, counting the writes on their way and this many bytes. A new
        ``used_share`` is taken to include the writes admitted so far, so their count begins
        again."""
        share, queued_bytes = self._store.used_share, self._state.reader.queued_bytes
        if share != self._share or (now >= self._counts_until and not queued_bytes):
            self._share, self._admitted_bytes = share, 0
            self._counts_until = now + ADMITTED_SECONDS
        self._admitted_bytes = max(self._admitted_bytes, queued_bytes)
        return share + (self._admitted_bytes + size_bytes) / self._store.limit_bytes

    def _has_to_wait(self, write: _Waiting, now: float) -> bool:
        if self._state.health.closing:
            return False
        # A barrier waits as long as any write before it does.
        if not write.size_bytes:
            return bool(self.writes)
        if self._share_with(write.size_bytes, now) < write.share_max:
            self._evictor.has_hope = True
            return False
        # The write would fit without the admitted ones, and those may yet fail or replace values.
        is_uncertain = self._admitted_bytes > 0 and self._share < write.share_max
        return now < write.until and (self._evictor.has_hope or is_uncertain)

    def _admit(self, write: _Waiting) -> list[Effect] | None:
        """Count a write as admitted and return ``None``, or turn a marked one away for lack of
        room. ``pass_on`` refuses a peer's write, and forwards the application's to the other
        owners."""
        state, origin = self._state, write.origin
        if not write.is_marked or self._store.used_share < MARKED_MAX or state.health.closing:
            self._admitted_bytes += write.size_bytes
            return None
        return self._pending.pass_on(origin, write.message, self._full(self._store.bound))

    def _full(self, bound: Bound) -> Refusal:
        state = self._state
        cure = with_cure(bound.cure, state.ring.topology, state.node_id)
        return memory_full(state.settings.address, bound._replace(cure=cure))

    def _refuse_oversized(self, origin: Origin, message: Any) -> list[Effect] | None:
        """The refusal of a value for which no eviction could make room; else ``None``."""
        state, bound = self._state, self._store.bound
        if isinstance(message, _OF_REPLICAS) or state.ring.topology is None or state.health.closing:
            return None
        if not (size_bytes := self._oversize.refused_bytes(message)):
            return None
        cure = f"no eviction makes room for an entry of {size_bytes:,} bytes, so {bound.cure}"
        full = self._full(bound._replace(cure=cure))
        # A large cache entry is written as several keys, its *parts*.
        is_part = type(message) is atomic.AtomicRequest and parts_beside(message.names[0])
        if is_part and _is_marked(message):
            # ``USAGE`` is final, so no other owner is tried. If one took the part, it would
            # replicate it to this member, whose cache would be emptied in vain.
            veto = m.Failed.because(origin.id, m.FailedCode.USAGE, full.text, m.NO_ROOM)
            return [e.answer(origin, veto)]
        return self._pending.pass_on(origin, message, full)


def _is_marked(message: Any) -> bool:
    """Whether this is a request with a marked value. A replica cannot refuse one sooner than
    others, because its coordinator has stored it."""
    if isinstance(message, _OF_REPLICAS):
        return False
    if type(message) is m.PutRequest:
        return any(value.startswith(evictable.HEADER) for value in message.values)
    writes = [call for call in atomic.calls_of(message) if call.action == atomic.Action.WRITE]
    return any(call.content.startswith(evictable.KINDS) for call in writes)


def _is_barrier(message: Any) -> bool:
    if type(message) is m.PutRequest:
        return is_barrier_row(row_key(0, message.names[0]))
    return type(message) is m.Replicate and any(map(is_barrier_row, message.keys))
