"""The line in which a member's messages wait: for the disk, for memory, or for room in the store.

The protocol *core* handles one message at a time, and must not block. The *executor* passes it the
messages, and carries out the effects that it returns. A message that cannot be served yet cannot
just be put aside until later. If ``put(k, 1)`` waits for room in the store and ``put(k, 2)`` does
not, the key ends up with 1. So all waiting messages are in one line, which keeps their order.

Each reason to wait is a ``WaitCondition``, which only says whether a message may go. The line owns
order, timeouts and cancellation. To the core, a message that has waited looks as if it had spent
longer in the network. This module does no I/O, so the simulator runs it too.

A message enters in one of three ways:

- ``holds``: before the core sees the message, because it has to stay behind another, or its rows
  are *cold* (only on the disk).
- ``on_miss``: the core has met a cold row while it handled the message (in the message's *step*).
- ``_on_defer``: the core has returned a ``Defer`` effect, for lack of memory or room.

Whenever a wait may be over, its message becomes a *candidate*. ``_deliver_due`` passes each
candidate whose turn it is to the core, the oldest first.

Rules:
    - The puts and deletes of one key reach the core in their order of arrival. Each keeps its place
      until the core has taken it, whatever it waits for meanwhile. Atomic writes need no place,
      because their caller sends one at a time.
    - A message that waits for the disk also holds up all later messages for the same rows. The
      exception is that a read of cached rows may overtake a waiting read. A message that is held up
      in this way in turn holds up later messages for its own rows. But a put that only waits behind
      an earlier put of its key holds up no reads.
    - A *barrier* is a write whose answer shows that all earlier writes are durable, so it stays
      behind all of them. Some other messages refer only to their own sender's earlier writes: lease
      grants, the rounds of tombstone collection, and the marks that detect a stale disk. Such a
      message stays behind those writes of its sender that wait for the disk.
    - Waiting counts towards a request's timeout, and is bounded in bytes. A request that is refused
      or cancelled here has had no effect.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import Any, Final, Protocol

from dynamokv.limits import MiB
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.request_gate import catch_up_soon
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.waiting import needs
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.schema import Trait, code_if_applied, having, is_repeated_write

FOR_DISK_BYTES_MAX: Final = 16 * MiB
"""The most memory that all messages which wait for the disk may take. Messages of peers that wait
for anything else have a separate limit, ``in_flight_bytes_max``."""
ENTRY_BYTES: Final = 512
"""The memory that the line needs for each message, and for each of its keys."""

WAITING_SHARE: Final = 0.8
"""The share of its timeout for which a message may wait. A write that began later than that might
time out while it runs, and its caller would not know whether it was applied."""

POLL_SECONDS: Final = 0.005
"""Interval of the checks whether a message that the core has deferred may go."""
SWEEP_SECONDS: Final = 0.05
"""Interval at which all waiting messages are checked for timeouts."""

_FOR_DISK: Final = Refusal(
    "overloaded_waiting", "too many requests have waited too long for this member's disk"
)
_FOR_MEMORY: Final = Refusal(
    "overloaded_bytes",
    "the request has waited too long behind others for large values, or for earlier writes of its "
    "key: pass a longer timeout",
)
_SENDER_WAITS: Final = having(Trait.ANSWERED_AT_CLOSE)
"""The types of requests whose senders wait for an answer, and do not repeat them by a timer."""
_APPLICATION_CALLS: Final = having(Trait.CALL)

Again = Callable[[Any], e.Event]
"""Makes the event that repeats a message."""


@dataclass(slots=True, eq=False)
class WaitingMessage:
    """A message in the line.

    Attributes:
        number: its position in the order of arrival.
        peer, ticket: its sender. For a call of this process, ``peer`` is ``LOCAL``, and ``ticket``
            identifies the call.
        event: makes the event by which the message is given to the core again. It is ``None`` if
            the message has not passed the rate limits yet.
        keys: the keys of the rows that it reads or writes.
        names: the application's keys, if it is a put or a delete.
        writes: whether later messages about its rows have to stay behind it.
        waits: all conditions for which it has waited. It still waits for the last one.
        resources: what the last condition is short of, if the core has deferred the message.
        missed: the cold rows at which its attempts have ended.
        is_cold: it waits for the disk, or behind a message that does.
    """

    number: int
    peer: bytes
    ticket: int
    message: Any
    event: Again | None
    keys: Sequence[bytes]
    names: Sequence[bytes]
    writes: bool
    size_bytes: int
    since: float
    budget_ms: float
    waits: list[e.WaitCondition] = field(default_factory=list)
    missed: list[bytes] = field(default_factory=list)
    resources: Sequence[Hashable] = ()
    is_cold: bool = False

    @property
    def charged_bytes(self) -> int:
        """The bytes that count against the line's bounds. A call of this process counts only while
        it waits for the disk. During any other wait it takes no extra memory, because its caller
        would have to keep it otherwise."""
        return self.size_bytes if self.is_cold or self.peer != e.LOCAL else 0


class ColdRows(Protocol):
    """What the line needs of the part that fetches rows from the disk."""

    def require(self, message: Any) -> None:
        """Raise ``WouldBlock`` unless the rows of a message are in memory."""

    def fetch(self, waiter: WaitingMessage, miss: WouldBlock) -> e.WaitCondition:
        """Return the condition under which a message waits until a cold row has been read."""

    def on_tick(self) -> None: ...


class _Queues(dict[Hashable, OrderedDict[int, None]]):
    """For each key, the numbers of the messages that wait for it, in their order."""

    def join(self, number: int, keys: Sequence[Hashable]) -> None:
        for key in keys:
            self.setdefault(key, OrderedDict())[number] = None

    def is_first(self, number: int, keys: Sequence[Hashable]) -> bool:
        return all(next(iter(self[key])) == number for key in keys)

    def leave(self, number: int, keys: Sequence[Hashable]) -> list[int]:
        """Take a message out of the queues of these keys. Returns the numbers that are first in
        those queues now."""
        for key in keys:
            del self[key][number]
            if not self[key]:
                del self[key]
        return [next(iter(self[key])) for key in keys if key in self]


class WaitingLine:
    """The line of one member. It attaches itself to the executor.

    Args:
        later: runs an action after this many seconds, and then ends the executor's round.

    Attributes:
        waiters: the waiting messages by their numbers, in ascending order.
        disk: fetches cold rows. ``ColdReadGate`` sets it, in a member that can have any.
    """

    disk: ColdRows

    def __init__(
        self,
        state: NodeState,
        executor: Executor,
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._state = state
        self._executor = executor
        self._later = later
        self.waiters: dict[int, WaitingMessage] = {}
        self._numbers = count()
        self._by_ticket: dict[int, WaitingMessage] = {}
        self._puts = _Queues()  # puts and deletes, by name
        self._cold = _Queues()  # by row, the messages that are ``is_cold``
        self._cold_writes = _Queues()  # the writes among them
        # The ``charged_bytes`` of the messages that are ``is_cold`` (True), and of the others.
        self._bytes_by_cold: Counter[bool] = Counter()
        self._barriers: set[int] = set()
        self._deferred = _Queues()  # by resource
        self._candidates: list[int] = []  # a heap of those whose turn may have come
        self._timers: set[Callable[[], None]] = set()
        executor.line = self
        # While ``held`` is not empty, the executor asks ``holds`` about every message.
        executor.held = self.waiters
        # These events reach the core through ``step``.
        executor.watched = {e.Request, e.Received, e.StandIn, e.Forget, e.Stop}
        executor.handle(e.Defer, self._on_defer)

    # --- arrival ----------------------------------------------------------------------------------

    def holds(self, peer: bytes, ticket: int, message: Any, event: Again | None = None) -> bool:
        """Whether the core must not get this message now. If so, the line has taken charge of the
        message, and will deliver or refuse it. ``ticket`` matters only for a request of this
        process."""
        # ``ORDERED`` are the types of messages that may have to stay behind others.
        if self.waiters and type(message) in needs.ORDERED:
            if self._puts and not self._puts.keys().isdisjoint(needs.names_written(message)):
                self._add(peer, ticket, message, event, is_cold=False)
                return True
            if self._is_behind(peer, message):
                self._add(peer, ticket, message, event, is_cold=True)
                return True
        # The steps of ``checked`` messages cannot be repeated, so their rows are read beforehand.
        if type(message) in self._executor.checked:
            try:
                self.disk.require(message)
            except WouldBlock as miss:
                self._on_miss(peer, ticket, message, event, miss)
                return True
        return False

    def on_miss(self, peer: bytes, ticket: int, message: Any, miss: WouldBlock) -> None:
        """Hold a message whose step has met a cold row."""
        self._on_miss(peer, ticket, message, _again(peer, ticket), miss)

    def step(self, event: Any) -> list[e.Effect]:
        """``Core.step`` for the events that concern the line."""
        kind: Any = type(event)
        core = self._executor.core
        if kind in (e.Forget, e.Stop, e.Tick):
            self._before(event)
            return core.step(event)
        sender, message = event
        if kind is e.Request:
            peer, ticket = e.LOCAL, sender
        elif kind is e.Received:
            peer, ticket = sender, 0
        else:  # ``StandIn``: no owner took a forwarded request, so this member coordinates it
            peer, ticket = sender
        again = partial(kind, sender)
        if self.holds(peer, ticket, message, again):
            return []
        try:
            return self._attempt(message, core.step, event)
        except WouldBlock as miss:
            self._on_miss(peer, ticket, message, again, miss)
            return []

    def _before(self, event: e.Event) -> None:
        """Drop a request that this event cancels. At a shutdown, refuse all waiting messages."""
        if type(event) is e.Forget and (waiter := self._by_ticket.get(event.ticket)):
            self._remove(waiter)
            self._later(0, self._deliver_due)
        elif type(event) is e.Stop:
            while self.waiters:
                waiter = next(reversed(self.waiters.values()))
                self._remove(waiter)
                self._refuse(waiter, None)
        elif type(event) is e.Tick:
            self.disk.on_tick()

    def _attempt(self, message: Any, step: Callable[..., Any], *arguments: Any) -> list[e.Effect]:
        """Run the step for a message. If its type is ``retried``, the step can be repeated, so
        ``may_retry`` lets a cold row raise ``WouldBlock``."""
        rows = self._executor.rows
        try:
            rows.may_retry = type(message) in self._executor.retried
            effects: list[e.Effect] = step(*arguments)
        finally:
            rows.may_retry = False
        return effects

    def _is_behind(self, peer: bytes, message: Any) -> bool:
        """Whether a message has to wait behind one that waits for the disk, or is a barrier that
        has to wait behind an earlier write."""
        writes = needs.orders_like_write(message)
        if not writes and not self._cold_writes:
            return False
        keys = needs.keys_of(self._state, message)
        # A write stays behind all messages for its rows, and a read only behind writes.
        ahead = self._cold if writes else self._cold_writes
        if not ahead.keys().isdisjoint(keys):
            return True
        is_barrier = writes and needs.is_barrier(message, keys)
        return is_barrier and self._follows_write(inf, peer, message)

    def _follows_write(self, number: float, peer: bytes, barrier: Any) -> bool:
        """Whether an earlier write waits, which this barrier may not overtake."""
        # ``ABOUT_WRITES``, such as lease grants, refer only to the writes of their own sender.
        of_anyone = type(barrier) not in needs.ABOUT_WRITES
        for earlier in self.waiters.values():
            if earlier.number >= number:
                break
            is_cold_of_sender = earlier.is_cold and earlier.peer == peer
            if earlier.writes and (of_anyone or is_cold_of_sender):
                return True
        return False

    def _on_miss(
        self, peer: bytes, ticket: int, message: Any, event: Again | None, miss: WouldBlock
    ) -> None:
        if waiter := self._add(peer, ticket, message, event, is_cold=True):
            waiter.waits.append(self.disk.fetch(waiter, miss))

    def _on_defer(self, defer: e.Defer) -> None:
        (peer, ticket), message, _ = defer
        if waiter := self._add(peer, ticket, message, None, is_cold=False):
            self._begin_deferral(waiter, defer)
        else:
            defer.wait.end()

    def _begin_deferral(self, waiter: WaitingMessage, defer: e.Defer) -> None:
        """Let a message wait as the core has asked. If another member has relayed the message, the
        core may have unwrapped it. So its sender and its content are taken from the ``Defer``
        effect."""
        (waiter.peer, waiter.ticket), waiter.message, wait = defer
        waiter.event = _again(*defer.origin)
        waiter.waits.append(wait)
        self._set_cold(waiter, is_cold=False)
        # A condition that names no resource has a queue of its own.
        waiter.resources = [wait.resource or wait]
        self._deferred.join(waiter.number, waiter.resources)
        self._soon(0, self._poll)

    def _add(
        self, peer: bytes, ticket: int, message: Any, event: Again | None, *, is_cold: bool
    ) -> WaitingMessage | None:
        """Put a message at the end of the line, or refuse it if the line is full."""
        keys = [*dict.fromkeys(needs.keys_of(self._state, message))]
        waiter = WaitingMessage(
            next(self._numbers),
            peer,
            ticket,
            message,
            event,
            keys,
            names=[*dict.fromkeys(needs.names_written(message))],
            writes=needs.orders_like_write(message),
            size_bytes=message_bytes(message) + (1 + len(keys)) * ENTRY_BYTES,
            since=self._state.clock.monotonic(),
            budget_ms=getattr(message, "budget_ms", 0) or inf,
        )
        bytes_max = FOR_DISK_BYTES_MAX if is_cold else self._state.settings.in_flight_bytes_max
        # Calls of this process count against the limit only if they are cold (``charged_bytes``).
        if self._bytes_by_cold[is_cold] >= bytes_max and (is_cold or peer != e.LOCAL):
            self._refuse(waiter, _FOR_DISK if is_cold else _FOR_MEMORY)
            return None
        self.waiters[waiter.number] = waiter
        self._bytes_by_cold[False] += waiter.charged_bytes
        self._puts.join(waiter.number, waiter.names)
        self._set_cold(waiter, is_cold=is_cold)
        if peer == e.LOCAL:
            self._by_ticket[ticket] = waiter
        if waiter.writes and needs.is_barrier(message, keys):
            self._barriers.add(waiter.number)
        self._soon(SWEEP_SECONDS, self._sweep)
        return waiter

    def _set_cold(self, waiter: WaitingMessage, *, is_cold: bool) -> None:
        """Set whether a message waits for the disk, and add it to the queues of its rows or take it
        out of them."""
        if is_cold == waiter.is_cold:
            return
        self._bytes_by_cold[not is_cold] -= waiter.charged_bytes
        waiter.is_cold = is_cold
        self._bytes_by_cold[is_cold] += waiter.charged_bytes
        for queues in (self._cold, self._cold_writes) if waiter.writes else (self._cold,):
            if is_cold:
                queues.join(waiter.number, waiter.keys)
            else:
                self._consider(*queues.leave(waiter.number, waiter.keys))

    # --- departure --------------------------------------------------------------------------------

    def wake(self, waiter: WaitingMessage) -> None:
        """Called when the wait of this message may be over. Delivers the messages that may go."""
        self._consider(waiter.number)
        self._deliver_due()

    def _consider(self, *numbers: int) -> None:
        for number in numbers:
            heappush(self._candidates, number)

    def _deliver_due(self) -> None:
        while self._candidates:
            waiter = self.waiters.get(heappop(self._candidates))
            if waiter is not None and self._has_turn(waiter):
                self._finish(waiter)

    def _has_turn(self, waiter: WaitingMessage) -> bool:
        number = waiter.number
        if number in self._barriers and self._follows_write(number, waiter.peer, waiter.message):
            return False
        return (
            self._puts.is_first(number, waiter.names)
            and (not waiter.is_cold or self._cold.is_first(number, waiter.keys))
            and (not waiter.waits or waiter.waits[-1].may_go())
        )

    def _finish(self, waiter: WaitingMessage) -> None:
        """Deliver a message with the time that it has left, or refuse it if that is too little."""
        self._end_deferral(waiter)
        try:
            effects = None if self._is_late(waiter) else self._deliver(waiter)
        except WouldBlock as miss:
            self._set_cold(waiter, is_cold=True)
            # The core may have stopped using its store, as on a stalled disk. Then only the calls
            # of this process keep waiting, because they will soon be forwarded. A peer's message is
            # refused, so that the peer asks another owner.
            if needs.core_uses_store(self._state) or waiter.peer == e.LOCAL:
                waiter.waits.append(self.disk.fetch(waiter, miss))
                return
            effects = None
        except Exception as error:  # an internal error costs this message, not the node
            self._remove(waiter)
            self._executor.on_error(error, waiter.peer, waiter.ticket, waiter.message)
            return
        if effects is None:
            why = _FOR_DISK if waiter.is_cold else _FOR_MEMORY
            self._remove(waiter)
            self._refuse(waiter, why)
            return
        if defer := next((effect for effect in effects if type(effect) is e.Defer), None):
            effects.remove(defer)
            self._begin_deferral(waiter, defer)
        else:
            self._remove(waiter)
        self._executor.perform(effects)

    def _deliver(self, waiter: WaitingMessage) -> list[e.Effect]:
        core = self._executor.core
        message = waiter.message
        event = waiter.event
        if (left_ms := waiter.budget_ms - self._waited_ms(waiter)) < waiter.budget_ms:
            message = message._replace(budget_ms=left_ms)
        if type(message) in self._executor.checked:
            self.disk.require(message)
        if event is not None:
            return self._attempt(message, core.step, event(message))
        waiter.event = _again(waiter.peer, waiter.ticket)
        if waiter.peer == e.LOCAL:
            return self._attempt(message, core.request, waiter.ticket, message)
        return self._attempt(message, core.receive, waiter.peer, message)

    def _waited_ms(self, waiter: WaitingMessage) -> int:
        return int((self._state.clock.monotonic() - waiter.since) * 1000)

    def _is_late(self, waiter: WaitingMessage) -> bool:
        return self._waited_ms(waiter) >= WAITING_SHARE * waiter.budget_ms

    def _end_deferral(self, waiter: WaitingMessage) -> None:
        self._consider(*self._deferred.leave(waiter.number, waiter.resources))
        waiter.resources = ()

    def _remove(self, waiter: WaitingMessage) -> None:
        number = waiter.number
        del self.waiters[number]
        self._set_cold(waiter, is_cold=False)
        self._bytes_by_cold[False] -= waiter.charged_bytes
        self._barriers.discard(number)
        self._end_deferral(waiter)
        if waiter.peer == e.LOCAL:
            self._by_ticket.pop(waiter.ticket, None)
        self._consider(*self._puts.leave(number, waiter.names))
        if waiter.writes:
            self._consider(*self._barriers)
        for wait in waiter.waits:
            wait.end()

    def _refuse(self, waiter: WaitingMessage, why: Refusal | None) -> None:
        """Tell the sender, if it expects an answer. Any other message counts as lost. Without
        ``why``, the member is closing."""
        message = waiter.message
        code, text = self._state.overloaded(why) if why else (m.FailedCode.UNAVAILABLE, m.CLOSING)
        # If the refused message is a Paxos proposal, this member misses a decision. Have
        # anti-entropy soon fetch what the other owners have decided.
        catch_up_soon(self._state, message)
        if waiter.peer == e.LOCAL:
            # An earlier attempt of a repeated write may have been applied, and the code must say
            # so.
            code = code_if_applied(message, code) if is_repeated_write(message) else code
            failed = m.Failed.because(waiter.ticket, code, text)
            self._executor.perform([e.Reply(waiter.ticket, failed)])
        elif why is _FOR_MEMORY and type(message) in _APPLICATION_CALLS:
            # This member works, so its sender has no reason to prefer another one.
            self._executor.perform([e.Send(waiter.peer, m.Failed.because(message.id, code, text))])
        elif type(message) in _SENDER_WAITS:
            reason = m.RefusedReason.NOT_READY
            cause = m.NO_CAUSE if why else m.Cause.CLOSING
            self._executor.perform(e.refuse(waiter.peer, message.id, reason, text, cause))

    # --- timers -----------------------------------------------------------------------------------

    def _soon(self, seconds: float, action: Callable[[], None]) -> None:
        if action not in self._timers:
            self._timers.add(action)
            self._later(seconds, action)

    def _poll(self) -> None:
        """Ask the first deferred message of each resource whether it may go."""
        self._timers.remove(self._poll)
        self._consider(*[next(iter(queue)) for queue in self._deferred.values()])
        self._deliver_due()
        if self._deferred:
            self._soon(POLL_SECONDS, self._poll)

    def _sweep(self) -> None:
        """Refuse the messages whose time is over, and try all others again."""
        self._timers.remove(self._sweep)
        for waiter in [*self.waiters.values()]:
            if waiter.number in self.waiters and self._is_late(waiter):
                self._finish(waiter)
        self._candidates = [*self.waiters]
        self._deliver_due()
        if self.waiters:
            self._soon(SWEEP_SECONDS, self._sweep)


def _again(peer: bytes, ticket: int) -> Again:
    return partial(e.Request, ticket) if peer == e.LOCAL else partial(e.Received, peer)
