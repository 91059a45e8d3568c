"""Keeps one process's writes of an ordinary key in their order (stop-and-wait).

To send them in order is not enough. If an owner is slow, full or gone, the next write takes another
way, and may be applied first. So a key has one request in flight, and later writes wait in its
*line*. A write is a put, a delete or an extension of the expiry. A request for several keys waits
until it is the first in all their lines.

``Calls`` passes each write to ``add``, with its *ticket* (the number of the call) and its *waiter*
(the future for its reply). Usually its keys are free. Then ``Calls`` sends it, and reports its end
to ``on_end``. Otherwise it becomes an ``_OrderedPut``, which is sent from here when its turn comes.

Rules:
    - The writes that have waited for one key share the next request. So a busy key does not take a
      round trip for each write.
    - If a shared request is refused, its writes keep their places, and are sent one by one.
    - A cancelled write that was sent may still be applied, so the next one waits for its answer.
    - A thread that sends its write itself, without the event loop, *claims* its keys for that time.
    - A *batch* is one call that writes many keys. It has one place in the order, however many
      requests it needs (``reservation.py``). The ``names`` of its requests are ``ReservedNames``.
    - Counters take no part, because their increments have no order.
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from operator import attrgetter
from threading import get_ident
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.retries import LAST_ATTEMPT_SECONDS
from dynamokv.records import counters
from dynamokv.runtime.calls.call_queue import coarse_ms
from dynamokv.runtime.calls.pacing import UNCOUNTED_SHARE
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.runtime.calls.reservation import Reservation, ReservedNames
from dynamokv.runtime.calls.shared_put import PUT_OPTIONS, SharedPut, may_succeed_alone
from dynamokv.runtime.calls.waiting_writes import SentWrites, WaitingWrite, WriteWaits
from dynamokv.util.interrupts import ignoring
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Touch

ORDERED: Final = frozenset({m.PutRequest, Touch})
"""The requests that write ordinary keys."""

_CALL: Final[attrgetter[Any]] = attrgetter("ticket", "request")
_DEADLINE: Final[attrgetter[float]] = attrgetter("deadline")
_PLACE: Final[attrgetter[int]] = attrgetter("place")
_TOUCH_OPTIONS: Final[attrgetter[Any]] = attrgetter("level", "ttl_ms")
_QUORUM_OPTIONS: Final[attrgetter[Any]] = attrgetter("level", "sloppy")


class _OrderedPut(WaitingWrite):
    """A call that has had to wait, or has several keys.

    The base class has ``timer``, which is None unless the call waits; ``sent``, the request in
    flight that carries the call; and ``is_alone``, which forbids it to share a request.

    Attributes:
        place: its position in the order of writes: its own ticket, or the ticket of its batch's
            first request.
        reservation: the reserved keys of its batch; None if it is no part of a batch.
    """

    reservation: Reservation | None = None

    def __init__(
        self, ticket: int, request: Any, names: list[bytes], waiter: ReplyFuture, now: float
    ) -> None:
        super().__init__(
            ticket, request, waiter, now, sum(map(len, getattr(request, "values", ())))
        )
        self.names = names
        self.place = ticket


class _SentPuts(SentWrites[_OrderedPut]):
    """The future for the reply to one request in flight, which carries its ``writes``. If several
    puts were joined, ``shared`` has their request, and splits its reply."""

    shared: SharedPut | None = None


class PutOrder:
    """The unanswered writes of ordinary keys of one process.

    Args:
        submit: starts or queues a request, and returns its ticket.
        is_unsent: whether the request of a ticket still waits in this process.
        drop: drops the request of a ticket.
        hurry: raises the priority of a ticket's request, because a new call now waits for it.

    Attributes:
        unwaited: the writes in flight that did not have to wait. It maps the ticket of each to its
            *name*, which is its key with the bucket.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        state: ProcessState,
        submit: Callable[[Any, ReplyFuture], int],
        is_unsent: Callable[[int], bool],
        drop: Callable[[int], None],
        hurry: Callable[[int], None],
    ) -> None:
        self._loop = loop
        self._now = state.clock.monotonic
        self._submit = submit
        self._is_unsent = is_unsent
        self._drop = drop
        self._hurry = hurry
        # Counts the waiting writes and runs their timers. It passes a refused one to the callback.
        self._waiting = WriteWaits(loop, state, self._leave_line)
        self.unwaited: dict[int, bytes] = {}
        self._puts: dict[int, _OrderedPut] = {}  # by ticket, unless they are cancelled
        self._in_flight: dict[bytes, int] = {}  # by name, the ticket of its request
        self._lines: dict[bytes, deque[_OrderedPut]] = {}
        # By name, the claiming thread and when the claim expires.
        self._claims: dict[bytes, tuple[int, float]] = {}
        self._reserved: dict[bytes, tuple[Reservation, ...]] = {}  # by name, in their order

    def add(self, ticket: int, request: Any, waiter: ReplyFuture) -> bool:
        """Register a write, and return whether ``Calls`` is to send it now. If not, this class
        takes over, and sends or refuses the write."""
        if type(request) is Touch:
            name = request.name
        elif request.contexts and counters.is_change(request):
            return True
        else:
            name, *others = request.names
            if others or type(request.names) is ReservedNames:
                self._add_group(ticket, request, waiter)
                return False
        if (
            name in self._in_flight
            or name in self._lines
            or name in self._claims
            or name in self._reserved
        ):
            self._wait(_OrderedPut(ticket, request, [name], waiter, self._now()))
            return False
        self._in_flight[name] = ticket
        self.unwaited[ticket] = name
        return True

    def on_end(self, ticket: int) -> None:
        """A write among the ``unwaited`` is answered or dropped."""
        name = self.unwaited.pop(ticket)
        self._in_flight.pop(name, None)
        if name in self._lines:
            self._advance_soon([name])

    def forget(self, ticket: int) -> bool:
        """Drop a cancelled call that has had to wait. Returns False if no such call has the
        ticket."""
        put = self._puts.pop(ticket, None)
        if put is None:
            return False
        if (sent := put.sent) is None:
            self._waiting.end(put)
            self._advance_soon(put.names)
        elif self._is_unsent(sent.ticket) and not any(map(self._is_wanted, sent.writes)):
            self._drop(sent.ticket)
            sent.set_result(None)
        return True

    def release(self) -> None:
        """Submit all waiting writes in their order. This is called when the runtime closes, which
        then refuses them, or holds them for the member that replaces it."""
        self._lines.clear()
        for put in [*self._puts.values()]:
            if put.timer is not None:
                self._waiting.end(put)
                self._send([put], self._now())

    # --- threads that bypass the event loop -------------------------------------------------------

    def claim(self, request: Any) -> list[bytes] | None:
        """Let the calling thread send a write by itself, and return the names for ``unclaim``.
        Returns None if the write has to go through the event loop, because earlier writes of its
        keys are unanswered, or it is a part of a batch."""
        if type(request) is Touch:
            names = [request.name]
        elif request.contexts and counters.is_change(request):
            return []
        elif type(names := request.names) is ReservedNames:
            return None
        # A thread may claim a key that it has claimed already, because a signal handler must not
        # wait for the call that it has interrupted. An exception from such a handler may skip
        # ``unclaim``, so a claim also expires with the call's timeout.
        thread = get_ident()
        for name in names:
            if name in self._lines or name in self._in_flight or name in self._reserved:
                return None
            if name in self._claims and self._claims.get(name, (thread,))[0] != thread:
                return None
        claim = thread, self._now() + request.budget_ms / 1000
        for name in names:
            self._claims[name] = claim
        return names

    def unclaim(self, names: list[bytes]) -> bool:
        """End a claim, on its thread. Returns whether the loop has to ``advance`` these names."""
        for name in names:
            self._claims.pop(name, None)
        return bool(self._lines) and not self._lines.keys().isdisjoint(names)

    def _is_claimed(self, name: bytes) -> bool:
        if (claim := self._claims.get(name)) and claim[1] <= self._now():
            self._claims.pop(name, None)
        return name in self._claims

    # --- waiting ----------------------------------------------------------------------------------

    def _wait(self, put: _OrderedPut) -> None:
        """Put a write into the line of each of its keys, unless too many writes wait."""
        self._puts[put.ticket] = put
        if not self._waiting.admit(put, self._now()):
            return
        for name in put.names:
            if name not in self._lines:
                self._lines[name] = deque()
            if put.reservation is None:
                self._lines[name].append(put)
            else:
                insort(self._lines[name], put, key=_PLACE)
            if name in self._in_flight:
                self._hurry(self._in_flight[name])
        # ``name`` is the last of its keys. ``advance`` checks all of them.
        if name not in self._in_flight and self._lines[name][0] is put:
            # A thread may have ended its claim just before this write entered the key's line. Then
            # nothing else would send the write.
            self._advance_soon(put.names)

    def _leave_line(self, put: _OrderedPut, refusal: m.Failed) -> None:
        self._answer(put, refusal)
        self._advance_soon(put.names)

    def _first(self, name: bytes) -> _OrderedPut | None:
        """The first write that waits for a key. Those that have ended meanwhile are skipped."""
        line = self._lines.get(name)
        while line and line[0].timer is None:  # only a write that still waits has a timer
            line.popleft()
        if line:
            return line[0]
        self._lines.pop(name, None)
        return None

    def _has_turn(self, put: _OrderedPut) -> bool:
        """Whether no earlier write of its keys is in flight, waiting or reserved."""
        for name in put.names:
            if name in self._in_flight or (name in self._claims and self._is_claimed(name)):
                return False
            if name in self._lines and (self._first(name) or put).place < put.place:
                return False
        return not self._is_behind_batch(put)

    # --- batches ----------------------------------------------------------------------------------

    def _add_group(self, ticket: int, request: m.PutRequest, waiter: ReplyFuture) -> None:
        """Send a request that has several keys or is a part of a batch, or let it wait."""
        now = self._now()
        put = _OrderedPut(ticket, request, request.names, waiter, now)
        put.is_alone = True
        if type(request.names) is ReservedNames:
            put.reservation = reservation = request.names.reservation
            # The batch's first request reserves its keys, and ``_reserve`` sets ``release``. If the
            # process has joined the ring anew since then, ``release`` is that of the old member's
            # ``PutOrder``, and the batch is reserved here a second time.
            is_reserved_here = reservation.release == self._free_soon
            if not is_reserved_here:
                self._reserve(reservation, ticket)
            put.place = reservation.place
        if self._has_turn(put):
            self._puts[ticket] = put
            self._in_flight.update(dict.fromkeys(put.names, 0))  # ``_send`` fills in the ticket
            self._send([put], now)
        else:
            self._wait(put)

    def _reserve(self, reservation: Reservation, place: int) -> None:
        reservation.place = place
        reservation.release = self._free_soon
        if reservation.is_over:  # Its caller has gone before this request came.
            return
        reserved = self._reserved
        contended = reserved.keys() & reservation.names
        behind = {name: (*reserved[name], reservation) for name in contended}
        reserved |= dict.fromkeys(reservation.names, (reservation,))
        reserved |= behind

    def _is_behind_batch(self, put: _OrderedPut) -> bool:
        """Whether an earlier batch has yet to write one of its keys."""
        for name in put.names:
            if name in self._reserved and self._reserved[name][0].place < put.place:
                return True
        return False

    def _free_soon(self, reservation: Reservation) -> None:
        with ignoring(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(partial(self._free, reservation, reservation.names))

    def _free(self, reservation: Reservation, names: Iterable[bytes]) -> None:
        """A batch is done with these keys. Let the later writes of them go."""
        freed = reservation.names.intersection(names)
        reservation.names -= freed
        alone = (reservation,)
        for name in freed:
            if (batches := self._reserved.get(name, alone)) == alone:
                self._reserved.pop(name, None)
            else:
                self._reserved[name] = tuple(
                    [other for other in batches if other is not reservation]
                )
        if waited_for := sorted(self._lines.keys() & freed):
            self._advance_soon(waited_for)

    def refuse_behind_batches(self, refusal: m.Failed) -> None:
        """Refuse the writes that wait for a batch. Otherwise ``release`` would let them overtake
        it."""
        for put in [*self._puts.values()]:
            if put.timer is not None and self._is_behind_batch(put):
                self._waiting.end(put)
                self._answer(put, refusal)

    # --- sending ----------------------------------------------------------------------------------

    def _advance_soon(self, names: Iterable[bytes]) -> None:
        """Schedule ``advance``. It does not run at once, because the protocol core may still be
        handling a reply. The delay also lets the callers that are answered now join the next
        request."""
        self._loop.call_soon(partial(self.advance, names))

    def advance(self, names: Iterable[bytes]) -> None:
        """Send the writes that are first in the lines of these keys, if they have their turn."""
        for first in dict.fromkeys(map(self._first, names)):
            if first is None or not self._has_turn(first):
                continue
            now = self._now()
            if not self._waiting.refuse_if_late(first, now, LAST_ATTEMPT_SECONDS):
                self._send(self._take(first, now), now)

    def _take(self, first: _OrderedPut, now: float) -> list[_OrderedPut]:
        """Remove a write from its lines, and the next ones that can share its request."""
        # Mark the keys as in flight first, or a thread would find them free for a moment. The 0
        # stands for the ticket, which ``_send`` fills in.
        self._in_flight.update(dict.fromkeys(first.names, 0))
        self._waiting.end(first)
        puts = [first]
        later, *other_lines = map(self._first, first.names)  # which also drops the empty lines
        # A put's *context* names the versions that it replaces. Of several puts without a context,
        # only the last is sent, so any number of them may share the request.
        is_bounded = bool(getattr(first.request, "contexts", ()))
        size_bytes = first.size_bytes
        while later and not other_lines and _may_share(first, later, now):
            if self._reserved and self._is_behind_batch(later):
                break
            size_bytes += later.size_bytes
            if is_bounded and (
                len(puts) == limits.BATCH_GROUP_ITEMS or size_bytes > limits.BATCH_GROUP_BYTES
            ):
                break
            self._waiting.end(later)
            puts.append(later)
            later = self._first(first.names[0])
        return puts

    def _send(self, puts: list[_OrderedPut], now: float) -> None:
        sent = _SentPuts(puts, now, self._on_reply)
        request = puts[0].request
        if puts[1:] and type(request) is m.PutRequest:
            sent.shared = SharedPut([*map(_CALL, puts)])
            request = sent.shared.request
        left = min(map(_DEADLINE, puts)) - now
        # A short wait is not deducted, so that the request can still join a batch of new calls.
        if abs(request.budget_ms - left * 1000) > request.budget_ms * UNCOUNTED_SHARE:
            request = request._replace(budget_ms=coarse_ms(left))
        sent.ticket = self._submit(request, sent)
        if sent.writes:  # It may have been answered at once.
            self._in_flight.update(dict.fromkeys(puts[0].names, sent.ticket))

    # --- answers ----------------------------------------------------------------------------------

    def _on_reply(self, sent: _SentPuts, reply: Any) -> None:
        """A request has ended with this reply or exception. Answer its calls, or put them back into
        their line, and let the next writes of its keys go."""
        puts, sent.writes = sent.writes, []
        names = puts[0].names
        # After a failure the keys stay reserved, because the batch may try again.
        if puts[0].reservation and type(reply) is m.PutDone:
            self._free(puts[0].reservation, names)
        if sent.shared and _is_refused(sent.shared.request, reply):
            line = self._lines.setdefault(names[0], deque())
            for put in filter(self._is_wanted, reversed(puts)):
                put.sent = None
                put.is_alone = True
                self._waiting.begin(put)
                line.appendleft(put)
        elif sent.shared and type(reply) is m.PutDone:
            own_replies, _unanswered = sent.shared.split(reply)
            for put, own_reply in zip(puts, own_replies, strict=True):
                self._answer(put, own_reply)
        else:
            for put in puts:
                self._answer(put, reply)
        if puts[1:]:
            # These callers may write again at once. With an empty line in place, the first of them
            # waits there too, and shares the next request with the others.
            self._lines.setdefault(names[0], deque())
        for name in names:
            self._in_flight.pop(name, None)
        if not self._lines.keys().isdisjoint(names):
            self._advance_soon(names)

    def _is_wanted(self, put: _OrderedPut) -> bool:
        return put.ticket in self._puts

    def _answer(self, put: _OrderedPut, reply: Any) -> None:
        if self._puts.pop(put.ticket, None) is not None:
            put.answer(reply)


def _may_share(first: _OrderedPut, later: _OrderedPut, now: float) -> bool:
    """Whether a later write of one key may be in the request of the first."""
    one, other = first.request, later.request
    if first.is_alone or later.is_alone or later.names[1:] or type(one) is not type(other):
        return False
    # The request has the shortest of their timeouts, so a call with much more time left could time
    # out early. Share it only if the remaining times differ by a factor of 2 at most.
    if not 1 / 2 <= (later.deadline - now) / (first.deadline - now) <= 2:
        return False
    if type(one) is Touch:
        return bool(_TOUCH_OPTIONS(one) == _TOUCH_OPTIONS(other))
    if bool(one.contexts) != bool(other.contexts):
        return False
    # Without a context, the last write replaces the others, whatever they would have stored.
    options = PUT_OPTIONS if one.contexts else _QUORUM_OPTIONS
    return bool(options(one) == options(other))


def _is_refused(shared: m.PutRequest, reply: Any) -> bool:
    """Whether nothing of a shared request was applied, and each of its calls may succeed alone."""
    if type(reply) is m.PutDone:
        return bool(reply.errors) and not shared.contexts  # only its last write was tried
    return type(reply) is m.Failed and may_succeed_alone(reply)
