"""Holds a request back until its rows are in memory, while the member serves other requests.

To the core, such a request has only spent longer in the network. This module does no I/O, so the
simulator runs it too.

Rules:
    - Requests for one key reach the core in their order of arrival, whoever has sent them. Only a
      read of cached rows may overtake, and only other reads.
    - A barrier (``protocol/coordinator/lost_write.py``) stays behind all earlier writes. Lease
      grants, tombstone rounds and high-water marks stay behind those of their sender.
    - Other messages, such as heartbeats, wait only for rows that they read themselves.
    - Waiting counts towards a request's timeout, and is bounded in bytes. A request that is refused
      or cancelled here has had no effect.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from heapq import heappop, heappush
from itertools import count, takewhile
from math import inf
from typing import Any, Final

from dynamokv.limits import MiB
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.request_gate import catch_up_soon
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.runtime.cold_reads import needs
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.working_set.fetches import DiskFetch
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.schema import Trait, code_if_applied, having, is_repeated_write
from dynamokv.wire.stored.keys import END_OF_DATA, hint_row, is_barrier_row, split_hint_row

WAITING_BYTES_MAX: Final = 16 * MiB
ENTRY_BYTES: Final = 512
"""Memory of all that waits, and what each request and key adds to its message."""

EXPIRY_SECONDS: Final = 1.0
"""Time between two expiries of the working set."""

SWEEP_SECONDS: Final = 0.05
"""Time between two searches for requests whose time is over."""

_FULL: Final = Refusal("overloaded_waiting", "too many requests wait for this member's disk")
_TOO_LATE: Final = Refusal(
    "overloaded_waiting", "the request's time was over while it waited for this member's disk"
)
_ANSWERED: Final = having(Trait.ANSWERED_AT_CLOSE)
_WATCHED: Final = frozenset({e.Request, e.Received, e.StandIn, e.Forget, e.Stop, e.Tick})


@dataclass(slots=True, eq=False)
class _ColdRequest:
    """A message that waits.

    Attributes:
        event: makes the event that repeats it. ``None`` if the rate limits have yet to see it.
        missed: the rows at which its attempts have ended.
        is_fetching: it waits for a fetch, and not only for its turn.
    """

    number: int
    peer: bytes
    ticket: int
    message: Any
    event: Callable[[Any], e.Event] | None
    keys: Sequence[bytes]
    missed: list[bytes]
    writes: bool
    size_bytes: int
    since: float
    is_fetching: bool = False


class ColdReadGate:
    """The requests that wait for one member's disk. It attaches itself to the executor.

    Args:
        later: runs an action after this many seconds, and then ends the executor's round.
    """

    def __init__(
        self,
        state: NodeState,
        executor: Executor,
        rows: DiskWorkingSet,
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._state, self._executor, self._rows, self._later = state, executor, rows, later
        self._bytes, self._expires_at = 0, 0.0
        self._is_sweeping = False
        self._numbers = count()
        # Requests are known by their numbers of arrival.
        self._waiting: dict[int, _ColdRequest] = {}
        self._by_ticket: dict[int, _ColdRequest] = {}
        self._queues: dict[bytes, OrderedDict[int, None]] = {}
        self._writes: dict[bytes, int] = {}  # how many in each key's queue write
        self._barriers: set[int] = set()
        self._candidates: list[int] = []  # a heap of those whose turn may have come
        executor.cold_reads, executor.rows, executor.held = self, rows, self._waiting
        executor.checked, executor.retried = needs.CHECKED, needs.RETRIED
        executor.watched = _WATCHED
        rows.pinned, rows.on_wait = self._pinned, partial(state.counters.update, ["blocking_reads"])

    def is_cold(self, name: bytes, writes: bool) -> bool:
        """Whether a call for this name would wait for the disk. If so, its fetch begins."""
        key, owners = self._state.ring.locate(name)
        is_read_here = self._state.node_id in owners and self._core_reads()
        return is_read_here and self._rows.is_cold(key, head=writes)

    def _pinned(self) -> Iterator[bytes]:
        """Those of running operations come first, because their steps cannot be repeated."""
        state = self._state
        for id, operation in state.requests.operations.items():
            if id not in state.load.large_records.waiting:
                yield from needs.with_hints(state, needs.keys_of(state, operation.request))
        for request in self._waiting.values():
            yield from needs.with_hints(state, request.keys) + request.missed
        yield from state.reader.staged

    # --- arrival ----------------------------------------------------------------------------------

    def holds(
        self, peer: bytes, ticket: int, message: Any, event: Callable[[Any], e.Event] | None = None
    ) -> bool:
        """Whether the core must not get this message now. If so, it is delivered or refused from
        here. ``ticket`` counts only for a request of this process."""
        if self._waiting and type(message) in needs.ORDERED and self._is_behind(peer, message):
            self._add(peer, ticket, message, event, None)
            return True
        if type(message) in needs.CHECKED:
            try:
                self._require(message)
            except WouldBlock as miss:
                self._add(peer, ticket, message, event, miss)
                return True
        return False

    def on_miss(self, peer: bytes, ticket: int, message: Any, miss: WouldBlock) -> None:
        """Hold a message whose step has met a cold row."""
        event = partial(e.Request, ticket) if peer == e.LOCAL else partial(e.Received, peer)
        self._add(peer, ticket, message, event, miss)

    def step(self, event: Any) -> list[e.Effect]:
        """``Core.step`` for the events that concern the gate."""
        kind: Any = type(event)
        core = self._executor.core
        if kind in (e.Forget, e.Stop, e.Tick):
            self._before(event)
            return core.step(event)
        sender, message = event
        peer, ticket = {e.Request: (e.LOCAL, sender), e.Received: (sender, 0)}.get(kind, sender)
        if self.holds(peer, ticket, message, again := partial(kind, sender)):
            return []
        try:
            return self._attempt(message, core.step, event)
        except WouldBlock as miss:
            self._add(peer, ticket, message, again, miss)
            return []

    def _before(self, event: e.Event) -> None:
        """Drop a request that this event cancels. At a shutdown, refuse all."""
        if type(event) is e.Forget and (request := self._by_ticket.get(event.ticket)):
            self._remove(request)
            self._later(0, self._deliver_due)
        elif type(event) is e.Stop:
            while self._waiting:
                self._remove(request := next(reversed(self._waiting.values())))
                self._refuse(request, _FULL._replace(text=m.CLOSING), m.Cause.CLOSING)
        elif type(event) is e.Tick and (now := self._state.clock.monotonic()) >= self._expires_at:
            self._expires_at = now + EXPIRY_SECONDS
            self._rows.expire()

    def _require(self, message: Any) -> None:
        if self._core_reads():
            self._rows.require(needs.keys_of(self._state, message, owned=True))

    def _attempt(self, message: Any, step: Callable[..., Any], *arguments: Any) -> list[e.Effect]:
        try:
            self._rows.may_retry = type(message) in needs.RETRIED
            effects: list[e.Effect] = step(*arguments)
        finally:
            self._rows.may_retry = False
        return effects

    def _is_behind(self, peer: bytes, message: Any) -> bool:
        """Whether a message waits that this one may not overtake."""
        if not (writes := needs.writes(message)) and not self._writes:
            return False
        keys = needs.keys_of(self._state, message)
        if not (self._queues if writes else self._writes).keys().isdisjoint(keys):
            return True
        return writes and _is_barrier(message, keys) and self._follows_write(inf, peer, message)

    def _core_reads(self) -> bool:
        """Whether the core would use its store. If not, it refuses or forwards at once."""
        health = self._state.health
        return not (health.closing or health.refusal or health.stalled)

    def _follows_write(self, number: float, peer: bytes, barrier: Any) -> bool:
        """Whether an earlier write waits, which this barrier may not overtake."""
        of_anyone = type(barrier) not in needs.ABOUT_WRITES
        earlier = takewhile(lambda it: it.number < number, self._waiting.values())
        return any(it.writes and (of_anyone or it.peer == peer) for it in earlier)

    def _add(
        self,
        peer: bytes,
        ticket: int,
        message: Any,
        event: Callable[[Any], e.Event] | None,
        miss: WouldBlock | None,
    ) -> None:
        keys = [*dict.fromkeys(needs.keys_of(self._state, message))]
        request = _ColdRequest(
            next(self._numbers),
            peer,
            ticket,
            message,
            event,
            keys,
            missed=[],
            writes=needs.writes(message),
            size_bytes=message_bytes(message) + (1 + len(keys)) * ENTRY_BYTES,
            since=self._state.clock.monotonic(),
        )
        if self._bytes >= WAITING_BYTES_MAX:
            self._refuse(request, _FULL)
            return
        self._waiting[request.number] = request
        self._bytes += request.size_bytes
        if request.peer == e.LOCAL:
            self._by_ticket[request.ticket] = request
        if request.writes and _is_barrier(message, keys):
            self._barriers.add(request.number)
        for key in request.keys:
            self._queues.setdefault(key, OrderedDict())[request.number] = None
            if request.writes:
                self._writes[key] = self._writes.get(key, 0) + 1
        if miss is not None:
            self._await(request, *miss.args)
        self._sweep_soon()

    def _await(
        self, request: _ColdRequest, fetch: DiskFetch | None, row: bytes = b"", head: bool = False
    ) -> None:
        """Wait for the fetch of a row. Without one, the next sweep tries again."""
        request.missed.append(row)
        if fetch is not None:
            request.is_fetching = True
            fetch.waiters.append(partial(self._on_fetched, request.number))
        # The other rows of a batch are probably cold too. Writes need few of their values.
        if len(keys := request.keys) > 1 and row >= END_OF_DATA:
            self._rows.prefetch([hint_row(split_hint_row(row)[0], key) for key in keys])
        elif len(keys) > 1 and (head or not request.writes):
            self._rows.prefetch(keys, heads=head)

    # --- departure --------------------------------------------------------------------------------

    def _on_fetched(self, number: int) -> None:
        if request := self._waiting.get(number):
            # Otherwise a batch of gets would be repeated for each of its rows.
            if not request.writes and (fetch := self._rows.last_fetch(request.keys)):
                fetch.waiters.append(partial(self._on_fetched, number))
                return
            request.is_fetching = False
            heappush(self._candidates, number)
            self._deliver_due()

    def _deliver_due(self) -> None:
        while self._candidates:
            request = self._waiting.get(heappop(self._candidates))
            if request is not None and self._has_turn(request):
                self._finish(request)

    def _has_turn(self, request: _ColdRequest) -> bool:
        number = request.number
        if request.is_fetching and self._core_reads():
            return False
        if number in self._barriers and self._follows_write(number, request.peer, request.message):
            return False
        return all(next(iter(self._queues[key])) == number for key in request.keys)

    def _finish(self, request: _ColdRequest) -> None:
        """Deliver a request with the time that it has left, or refuse it if that is over."""
        message, left_ms = request.message, self._left_ms(request)
        if left_ms < getattr(message, "budget_ms", 0):
            message = message._replace(budget_ms=left_ms)
        try:
            effects = self._deliver(request, message) if left_ms > 0 else None
        except WouldBlock as miss:
            # A member that has withdrawn soon forwards its own calls. Peers ask another one.
            if self._core_reads() or request.peer == e.LOCAL:
                self._await(request, *miss.args)
                return
            effects = None
        except Exception as error:  # an internal error costs this message, not the node
            self._remove(request)
            self._executor.on_error(error, request.peer, request.ticket, message)
            return
        self._remove(request)
        if effects is None:
            self._refuse(request, _TOO_LATE)
        else:
            self._executor.perform(effects)

    def _deliver(self, request: _ColdRequest, message: Any) -> list[e.Effect]:
        core = self._executor.core
        if type(message) in needs.CHECKED:
            self._require(message)
        if request.event is not None:
            return self._attempt(message, core.step, request.event(message))
        if request.peer == e.LOCAL:
            request.event = partial(e.Request, request.ticket)
            return self._attempt(message, core.request, request.ticket, message)
        request.event = partial(e.Received, request.peer)
        return self._attempt(message, core.receive, request.peer, message)

    def _left_ms(self, request: _ColdRequest) -> float:
        budget_ms = getattr(request.message, "budget_ms", 0) or inf
        return budget_ms - int((self._state.clock.monotonic() - request.since) * 1000)

    def _remove(self, request: _ColdRequest) -> None:
        del self._waiting[request.number]
        self._bytes -= request.size_bytes
        self._barriers.discard(request.number)
        if request.peer == e.LOCAL:
            self._by_ticket.pop(request.ticket, None)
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
        self._candidates = [*self._waiting]
        self._deliver_due()
        self._sweep_soon()

    def _refuse(self, request: _ColdRequest, refusal: Refusal, cause: m.Cause = m.NO_CAUSE) -> None:
        """Tell the sender, if it expects an answer. Any other message counts as lost."""
        message, (code, text) = request.message, self._state.overloaded(refusal)
        catch_up_soon(self._state, message)
        if request.peer == e.LOCAL:
            code = code_if_applied(message, code) if is_repeated_write(message) else code
            failed = m.Failed.because(request.ticket, code, text)
            self._executor.perform([e.Reply(request.ticket, failed)])
        elif type(message) in _ANSWERED:
            reason = m.RefusedReason.NOT_READY
            self._executor.perform(e.refuse(request.peer, message.id, reason, text, cause))


def _is_barrier(write: Any, keys: Sequence[bytes]) -> bool:
    return type(write) in needs.ABOUT_WRITES or any(map(is_barrier_row, keys))
