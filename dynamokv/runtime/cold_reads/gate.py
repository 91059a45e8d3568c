"""Holds a request back until its rows are in memory, while the member serves other requests.

To the core, such a request has only spent longer in the network. This module does no I/O, so the
simulator runs it too.

Rules:
    - Requests for one key reach the core in their order of arrival, whoever has sent them. Only a
      read of cached rows may overtake, and only other reads.
    - A barrier (``protocol/coordinator/lost_write.py``) stays behind all earlier writes. Lease
      grants, tombstone rounds and high-water marks stay behind those of their sender.
    - Other messages, such as heartbeats and acknowledgements, never wait.
    - Waiting counts towards a request's timeout, and is bounded in bytes. A request that is refused
      or cancelled here has had no effect.
    - Rows are checked only while the gate is *armed*: from a cold read until many in a row were
      cached. So data that fits into memory is not looked up twice. A batch is always sampled,
      because its reads would block the loop one after the other.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from itertools import chain, count, islice, takewhile
from math import inf
from typing import Any, Final, Protocol

from dynamokv.limits import MiB
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.request_gate import catch_up_soon
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.runtime.cold_reads import needs
from dynamokv.runtime.executor import Executor
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.schema import Trait, code_if_applied, having, is_repeated_write
from dynamokv.wire.stored.keys import is_barrier_row

WAITING_BYTES_MAX: Final = 16 * MiB
ENTRY_BYTES: Final = 512
"""Memory of all that waits, and what each request, key and fetch adds to its message."""

FETCHES_PER_REQUEST: Final = 32
"""Rows that one request fetches at a time, so that a large batch leaves the disk to others too."""

CACHED_IN_A_ROW: Final = 10_000
"""Checks without a cold row that disarm the gate. So at most one read in as many blocks."""

SAMPLE_EVERY: Final = 8
"""While the gate is not armed, it checks one key in this many of a batch."""

SWEEP_SECONDS: Final = 0.05
"""Time between two searches for requests whose time is over."""

_FULL: Final = Refusal("overloaded_waiting", "too many requests wait for this member's disk")
_TOO_LATE: Final = Refusal(
    "overloaded_waiting", "the request's time was over while it waited for this member's disk"
)
_ANSWERED: Final = having(Trait.ANSWERED_AT_CLOSE)
_ORDERED: Final = needs.READING | needs.ABOUT_KEYS | needs.ABOUT_WRITES


class RowSource(Protocol):
    """A store whose reads may have to wait for a disk."""

    def is_cached(self, key: bytes, /) -> bool:
        """Whether the row can be read without waiting. It never waits itself."""

    def fetch(self, key: bytes, /) -> None:
        """Begin to read the row. ``ColdReadGate.on_fetched`` follows later, also after an error."""


@dataclass(slots=True, eq=False)
class _ColdRequest:
    """A message that waits. ``unchecked`` are its remaining rows, and ``missing`` those that are
    being fetched."""

    number: int
    peer: bytes
    ticket: int
    message: Any
    keys: Sequence[bytes]
    unchecked: Iterator[bytes]
    missing: set[bytes]
    writes: bool
    size_bytes: int
    since: float


class ColdReadGate:
    """The requests that wait for one member's disk. It attaches itself to the executor.

    Args:
        later: runs an action after this many seconds, and then ends the executor's round.

    Attributes:
        on_armed: told when the gate begins or ceases to check rows.
    """

    def __init__(
        self,
        state: NodeState,
        executor: Executor,
        source: RowSource,
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._state, self._executor, self._source, self._later = state, executor, source, later
        self.on_armed: Callable[[bool], None] = lambda _: None
        self._checks_left = self._bytes = 0
        self._is_sweeping = False
        self._numbers = count()
        # Requests are known by their numbers of arrival.
        self._waiting: dict[int, _ColdRequest] = {}
        self._by_ticket: dict[int, _ColdRequest] = {}
        self._queues: dict[bytes, OrderedDict[int, None]] = {}
        self._writes: dict[bytes, int] = {}  # how many in each key's queue write
        self._barriers: set[int] = set()
        self._candidates: list[int] = []  # a heap of those whose turn may have come
        # By row, the oldest first: when its fetch began, and who waits for it.
        self._fetches: dict[bytes, tuple[float, set[int]]] = {}
        executor.cold_reads, executor.gated, executor.held = self, _ORDERED, self._waiting

    def disk_waits(self) -> list[Hashable]:
        """A token for the oldest unfinished fetch. If it stays the same, the disk has stalled."""
        return [(key, began) for key, (began, _) in islice(self._fetches.items(), 1)]

    def arm(self) -> None:
        """Check the rows of the next requests, because a read was cold. Any thread may call."""
        self._checks_left = CACHED_IN_A_ROW
        self.on_armed(True)

    def is_cold(self, name: bytes) -> bool:
        """Whether a read of this name would wait for the disk. Any thread may call."""
        if not self._core_reads():
            return False
        key, owners = self._state.ring.locate(name)
        return self._state.node_id in owners and self._is_cold_row(key)

    def _is_cold_row(self, key: bytes) -> bool:
        if key in self._fetches or not self._source.is_cached(key):
            self.arm()
            return True
        if self._checks_left > 0:
            self._checks_left -= 1
            if self._checks_left <= 0:
                self.on_armed(False)
        return False

    # --- arrival ----------------------------------------------------------------------------------

    def holds(self, peer: bytes, ticket: int, message: Any) -> bool:
        """Whether the core must not get this message now. If so, it is delivered or refused from
        here. ``ticket`` counts only for a request of this process."""
        state = self._state
        about = needs.subjects(state, peer, message)
        is_idle = self._checks_left <= 0 and not self._waiting and not self._fetches
        if (is_idle and len(about) < SAMPLE_EVERY) or state.ring.topology is None:
            return False
        if is_idle:
            _, sample = needs.keys_and_rows(state, message, about[::SAMPLE_EVERY])
            if not any(map(self._is_cold_row, sample)):
                return False
        keys, rows = needs.keys_and_rows(state, message, about)
        cold = filter(self._is_cold_row, rows if self._core_reads() else ())
        first, writes = next(cold, None), not needs.only_reads(message)
        is_barrier = type(message) in needs.ABOUT_WRITES or (
            writes and any(map(is_barrier_row, keys))
        )
        if (
            first is None
            and (self._queues if writes else self._writes).keys().isdisjoint(keys)
            and not (is_barrier and self._follows_write(inf, peer, message))
        ):
            return False
        request = _ColdRequest(
            next(self._numbers),
            peer,
            ticket,
            message,
            keys=[*dict.fromkeys(keys)],
            unchecked=cold if first is None else chain((first,), cold),
            missing=set(),
            writes=writes,
            size_bytes=message_bytes(message) + (1 + len(about)) * ENTRY_BYTES,
            since=state.clock.monotonic(),
        )
        if self._bytes + len(self._fetches) * ENTRY_BYTES >= WAITING_BYTES_MAX:
            self._refuse(request, _FULL)
        else:
            self._add(request, is_barrier=is_barrier)
        return True

    def _core_reads(self) -> bool:
        """Whether the core would use its store. If not, it refuses or forwards at once."""
        health = self._state.health
        return not (health.closing or health.refusal or health.stalled)

    def _follows_write(self, number: float, peer: bytes, barrier: Any) -> bool:
        """Whether an earlier write waits, which this barrier may not overtake."""
        of_anyone = type(barrier) not in needs.ABOUT_WRITES
        earlier = takewhile(lambda it: it.number < number, self._waiting.values())
        return any(it.writes and (of_anyone or it.peer == peer) for it in earlier)

    def _add(self, request: _ColdRequest, *, is_barrier: bool) -> None:
        self._waiting[request.number] = request
        self._bytes += request.size_bytes
        if request.peer == e.LOCAL:
            self._by_ticket[request.ticket] = request
        if is_barrier:
            self._barriers.add(request.number)
        for key in request.keys:
            self._queues.setdefault(key, OrderedDict())[request.number] = None
            if request.writes:
                self._writes[key] = self._writes.get(key, 0) + 1
        self._fetch_more(request)
        self._sweep_soon()

    def _fetch_more(self, request: _ColdRequest) -> None:
        for key in request.unchecked:
            if key not in self._fetches:
                self._fetches[key] = self._state.clock.monotonic(), set()
                self._source.fetch(key)
            self._fetches[key][1].add(request.number)
            request.missing.add(key)
            if len(request.missing) >= FETCHES_PER_REQUEST:
                return

    # --- departure --------------------------------------------------------------------------------

    def on_fetched(self, keys: Iterable[bytes]) -> None:
        """These fetches have ended. Deliver the requests that need not wait any more."""
        for key in keys:
            for number in sorted(self._fetches.pop(key)[1]):
                request = self._waiting[number]
                request.missing.remove(key)
                self._fetch_more(request)
                if not request.missing:
                    heappush(self._candidates, number)
        self._deliver_due()

    def before(self, event: e.Event) -> None:
        """Drop a request that this event cancels. At a shutdown, refuse all."""
        if type(event) is e.Forget and (request := self._by_ticket.get(event.ticket)):
            self._remove(request)
            self._later(0, self._deliver_due)
        elif type(event) is e.Stop:
            while self._waiting:
                self._remove(request := next(reversed(self._waiting.values())))
                self._refuse(request, _FULL._replace(text=m.CLOSING))

    def _deliver_due(self) -> None:
        while self._candidates:
            request = self._waiting.get(heappop(self._candidates))
            if request is not None and self._has_turn(request):
                self._finish(request)

    def _has_turn(self, request: _ColdRequest) -> bool:
        number = request.number
        if request.missing and self._core_reads():
            return False
        if number in self._barriers and self._follows_write(number, request.peer, request.message):
            return False
        return all(next(iter(self._queues[key])) == number for key in request.keys)

    def _finish(self, request: _ColdRequest) -> None:
        """Deliver a request with the time that it has left, or refuse it if that is over."""
        self._remove(request)
        message, left_ms = request.message, self._left_ms(request)
        if left_ms <= 0:
            self._refuse(request, _TOO_LATE)
            return
        if left_ms < getattr(message, "budget_ms", 0):
            message = message._replace(budget_ms=left_ms)
        self._executor.deliver(request.peer, request.ticket, message)

    def _left_ms(self, request: _ColdRequest) -> float:
        budget_ms = getattr(request.message, "budget_ms", 0) or inf
        return budget_ms - int((self._state.clock.monotonic() - request.since) * 1000)

    def _remove(self, request: _ColdRequest) -> None:
        del self._waiting[request.number]
        self._bytes -= request.size_bytes
        self._barriers.discard(request.number)
        if request.peer == e.LOCAL:
            self._by_ticket.pop(request.ticket, None)
        for key in request.missing:
            self._fetches[key][1].remove(request.number)
        following = set(self._barriers if request.writes else ())
        for key in request.keys:
            queue = self._queues[key]
            del queue[request.number]
            if queue:
                following.add(next(iter(queue)))
            else:
                del self._queues[key]
            if request.writes and (others := self._writes.pop(key) - 1):
                self._writes[key] = others
        for number in following:
            heappush(self._candidates, number)

    def _sweep_soon(self) -> None:
        if self._waiting and not self._is_sweeping:
            self._is_sweeping = True
            self._later(SWEEP_SECONDS, self._sweep)

    def _sweep(self) -> None:
        self._is_sweeping = False
        for request in [*self._waiting.values()]:
            if request.number in self._waiting and self._left_ms(request) <= 0:
                self._finish(request)
        if not self._core_reads():
            self._candidates = [*self._waiting]
        self._deliver_due()
        self._sweep_soon()

    def _refuse(self, request: _ColdRequest, refusal: Refusal) -> None:
        """Tell the sender, if it expects an answer. Any other message counts as lost."""
        message, (code, text) = request.message, self._state.overloaded(refusal)
        catch_up_soon(self._state, message)
        if request.peer == e.LOCAL:
            code = code_if_applied(message, code) if is_repeated_write(message) else code
            failed = m.Failed.because(request.ticket, code, text)
            self._executor.perform([e.Reply(request.ticket, failed)])
        elif type(message) in _ANSWERED:
            reason = m.RefusedReason.NOT_READY
            self._executor.perform(e.refuse(request.peer, message.id, reason, text))
