"""Keeps the atomic writes that one process makes to one key in their order (stop-and-wait).

An *atomic* write is decided by consensus among its key's owners. To send such writes in order is
not enough: one may need a round trip more than the next, or be sent back to be repeated. So a key
has one request in flight, and later writes wait in its *line*.

``Calls`` passes each atomic write to ``add``, with its *ticket* (the number of the call) and its
*waiter* (the future for its reply). ``_on_end`` gets the reply, and ``_advance`` sends the next.

Rules:
    - The writes that have waited share the next request, a *batch* whose calls are decided in their
      order. So a busy key does not take a round trip for each write.
    - A write that has to be repeated keeps its place. This module repeats it, because a new attempt
      by its caller would queue behind the later writes. If it may have been applied, it is marked
      ``again``. The owners recognise it by its unique token, and do not apply it twice.
    - A cancelled write that was sent may still be applied, so the next one waits for its answer.
    - A call that writes many keys (``atomic_batches.py``) *claims* those keys. It then counts as
      the request in flight of each key.
    - Locks and elections take no part. Their writes name the version that they replace, and a
      renewal must not wait for an attempt to acquire.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from itertools import chain, repeat
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.runtime.calls.call_queue import coarse_ms
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.runtime.calls.waiting_writes import SentWrites, WaitingWrite, WriteWaits
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic

WRITES_MAX: Final = limits.REQUESTS_KEPT
"""The most writes in one request. A key remembers the tokens of this many writes, so the owners can
recognise every write of a request that is repeated."""

CANCELLED_SECONDS: Final = 1.0
"""A cancelled write holds up its key for this long at most: a few round trips between regions."""

_SEND_AGAIN: Final = (m.FailedCode.REGROUP, m.FailedCode.REPEAT)
"""The failures that ask the sender for another attempt."""

_UNCERTAIN: Final = (m.FailedCode.REPEAT, m.FailedCode.INDETERMINATE)
"""The failures after which the write may have been applied."""


class _KeyLine(deque[WaitingWrite]):
    """The writes of one key that wait. Those that have ended meanwhile are skipped at their turn.

    Attributes:
        in_flight: the number of its unanswered requests.
        seconds: how long its last request took to succeed; 0 after a failure.
    """

    in_flight = 0
    seconds = 0.0


class WriteOrder:
    """The unanswered atomic writes of one process.

    Args:
        submit: starts or queues a request, and returns its ticket.
        is_unsent: whether the request of a ticket still waits in this process.
        forget: drops the request of a ticket.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        state: ProcessState,
        submit: Callable[[Any, ReplyFuture], int],
        is_unsent: Callable[[int], bool],
        forget: Callable[[int], None],
    ) -> None:
        self._loop = loop
        self._now = state.clock.monotonic
        self._submit = submit
        self._is_unsent = is_unsent
        self._forget = forget
        self._lines: dict[bytes, _KeyLine] = {}  # by *name*, which is a key with its bucket
        self._claimed: set[bytes] = set()  # the keys that batches write
        self._writes: dict[int, WaitingWrite] = {}  # by ticket, until answered or cancelled
        # Counts the waiting writes, and refuses them when they are late or too many. A write has a
        # ``timer`` only while it waits, and ``sent`` is the request in flight that carries it.
        self._waiting = WriteWaits(loop, state, self._answer)

    def add(self, ticket: int, request: m.AtomicRequest, waiter: ReplyFuture) -> None:
        """Send a write, or let it wait for the earlier ones of its key."""
        name = request.names[0]
        now = self._now()
        write = WaitingWrite(ticket, request, waiter, now, len(request.content))
        write.is_alone = request.again  # a batch has only first attempts
        self._writes[ticket] = write
        if name not in self._lines and name not in self._claimed:
            self._lines[name] = line = _KeyLine()
            line.in_flight = 1
            sent = SentWrites([write], now, self._on_end)
            sent.ticket = self._submit(request, sent)
        elif self._waiting.admit(write, now):
            self._lines.setdefault(name, _KeyLine()).append(write)

    def claim(self, names: list[bytes]) -> list[bool]:
        """Let later writes of these keys wait for a batch. Returns for each key whether the batch
        has got it. The batch does not get a key that already has an unanswered write."""
        claimed = self._claimed
        results = []
        for name in names:
            if is_free := name not in claimed and name not in self._lines:
                claimed.add(name)
            results.append(is_free)
        return results

    def unclaim(self, names: list[bytes]) -> None:
        """Let the writes go that have waited for a batch."""
        self._claimed.difference_update(names)
        for name in filter(self._lines.__contains__, names):
            self._loop.call_soon(partial(self._advance, name))

    def forget(self, ticket: int) -> bool:
        """Drop a cancelled call. Returns False if the ticket is not that of an atomic write."""
        write = self._writes.pop(ticket, None)
        if write is None:
            return False
        if (sent := write.sent) is None:  # it is still in its line
            self._waiting.end(write)
        elif self._is_unsent(sent.ticket):  # the other writes of its batch return to the line
            self._withdraw(sent)
        elif not any(other.ticket in self._writes for other in sent.writes):  # all cancelled
            self._loop.call_at(self._loop.time() + CANCELLED_SECONDS, partial(self._withdraw, sent))
        return True

    def release(self) -> None:
        """Submit all waiting writes in their order. This is called when the runtime closes, which
        then refuses them, or holds them for the member that replaces it."""
        for line in [*self._lines.values()]:
            while writes := self._take(line, 1):
                line.in_flight += 1
                self._send(writes)

    # --- sending ----------------------------------------------------------------------------------

    def _advance(self, name: bytes) -> None:
        """Send the next writes of a key, unless it has some in flight."""
        line = self._lines.get(name)
        if line is None or line.in_flight or name in self._claimed:
            return
        requests = [self._take(line, WRITES_MAX)]
        if not requests[0]:
            del self._lines[name]
            return
        # The increments of a failed batch are repeated concurrently, each in its own request,
        # because their order does not change their sum.
        while line and all(map(_is_repeated_increment, (requests[0][0], line[0]))):
            if (write := line.popleft()).timer is not None:
                self._waiting.end(write)
                requests.append([write])
        line.in_flight = len(requests)  # set before sending, as a reply may come at once
        for writes in requests:
            self._send(writes)

    def _take(self, line: _KeyLine, most: int) -> list[WaitingWrite]:
        """Remove the first writes that can share a request."""
        writes = list[WaitingWrite]()
        size = 0
        now = self._now()
        while line and len(writes) < most:
            write = line[0]
            if write.timer is None:  # it was cancelled or refused
                line.popleft()
            elif not self._waiting.refuse_if_late(write, now, line.seconds):
                size += write.size_bytes
                is_full = size > limits.BATCH_GROUP_BYTES
                if writes and (is_full or not _may_follow(writes[-1], write)):
                    break
                self._waiting.end(write)
                writes.append(line.popleft())
        return writes

    def _send(self, writes: list[WaitingWrite]) -> None:
        now = self._now()
        first = writes[0].request
        # Rounded down, so that requests with similar deadlines can share a message.
        budget_ms = coarse_ms(min(write.deadline for write in writes) - now)
        if len(writes) == 1:
            request = first._replace(budget_ms=budget_ms)
        else:
            calls = [atomic.encode_call(write.request) for write in writes]
            # ``id`` and ``version`` are filled in when it is sent.
            request = m.AtomicBatch(
                id=0,
                version=0,
                budget_ms=budget_ms,
                names=first.names * len(calls),
                calls=calls,
            )
        sent = SentWrites(writes, now, self._on_end)
        sent.ticket = self._submit(request, sent)

    def _withdraw(self, sent: SentWrites[WaitingWrite]) -> None:
        """Drop a request that is unsent, or whose calls are all cancelled."""
        if not sent.done():
            self._forget(sent.ticket)
            # ``REGROUP`` means "not applied, send it again": its remaining writes wait in line.
            self._on_end(sent, m.Failed.because(0, m.FailedCode.REGROUP, "it was not sent"))

    # --- answers ----------------------------------------------------------------------------------

    def _on_end(self, sent: SentWrites[WaitingWrite], reply: Any) -> None:
        """A request has ended with this reply or exception. Answer its writes, or put them back
        into their line, and let the key's next request go."""
        writes = sent.writes
        sent.writes = []
        name = writes[0].request.names[0]
        line = self._lines[name]
        if type(reply) is m.AtomicDone:
            self._answer(writes[0], reply)
        else:
            for write in reversed(self._answer_or_repeat(writes, reply)):
                if write.ticket in self._writes:  # not cancelled: back to the front of the line
                    write.sent = None
                    self._waiting.begin(write)
                    line.appendleft(write)
        line.in_flight -= 1
        if line:
            line.seconds = 0.0 if type(reply) is m.Failed else self._now() - sent.began
            # Not at once, because the protocol core is still handling this reply.
            self._loop.call_soon(partial(self._advance, name))
        elif not line.in_flight:
            del self._lines[name]

    def _answer_or_repeat(self, writes: list[WaitingWrite], reply: Any) -> list[WaitingWrite]:
        """Answer the writes that have ended with this reply, and return the others."""
        repeated = []
        now = self._now()
        if type(reply) is m.AtomicBatchDone:
            # An empty or missing outcome says that this write has to be sent again, alone.
            outcomes: Iterable[Any] = chain(reply.outcomes, repeat(atomic.ALONE))
            for write, outcome in zip(writes, outcomes, strict=False):
                # An outcome is bytes, unless this process has joined the ring anew. The new
                # member's ``atomic_batches.py`` then runs the batch, and may fail single calls.
                if type(outcome) is m.Failed:
                    self._answer(write, outcome)
                elif outcome:
                    self._answer(write, atomic.decode_outcome(write.ticket, outcome))
                else:
                    write.is_alone = True
                    repeated.append(write)
            return repeated
        # A batch may have failed for its size, or for the shortest timeout of its calls.
        may_repeat = type(reply) is m.Failed and (len(writes) > 1 or reply.code in _SEND_AGAIN)
        # A batch only uses the Paxos promises that the owners have made already. So the first write
        # is repeated as a single request, which can win new ones.
        writes[0].is_alone = True
        for write in writes:
            if may_repeat and write.deadline - now >= 0.001:
                repeated.append(write)
                if reply.code in _UNCERTAIN:
                    write.request = write.request._replace(again=True)
                    write.is_alone = True
            else:
                self._answer(write, reply)
        return repeated

    def _answer(self, write: WaitingWrite, reply: Any) -> None:
        if self._writes.pop(write.ticket, None) is None:
            return
        if write.request.again and type(reply) is m.Failed:
            reply = after_lost_attempt(reply)
        write.answer(reply)


def after_lost_attempt(failed: m.Failed) -> m.Failed:
    """Adapt the failure of a write whose earlier attempt may have been applied, so that it does not
    claim "not applied". Only ``Cause.INDEXED`` (the writer does not know the bucket's indexes and
    feeds) rules out the earlier attempts too."""
    if m.Cause.INDEXED in failed.cause:
        return failed
    return failed._replace(code=m.FailedCode(failed.code).if_uncertain)


def _may_follow(earlier: WaitingWrite, later: WaitingWrite) -> bool:
    """Whether a write may come after another one in a batch. Both must have the same action, so
    increments are not mixed with puts and deletes.

    A write whose condition fails leaves no token, so it is decided anew if its batch is repeated.
    It must not succeed then because of a later write of that batch. For example, a delete that
    found no value would remove the value of the put that came after it.
    """
    first, second = earlier.request, later.request
    if first.action != second.action or earlier.is_alone or later.is_alone:
        return False
    return _needs_value(first) in (None, _needs_value(second))


def _needs_value(request: m.AtomicRequest) -> bool | None:
    """True for a write that needs its key to have any value (a delete), and False for one that
    needs it to have none (an ``add``). None for all others: a write that names a version can fail
    too, but that version never comes back."""
    if request.action != atomic.WRITE:
        return None
    if request.content:
        return False if request.expected == 0 else None
    return True if request.expected == atomic.ANY_VERSION else None


def _is_repeated_increment(write: WaitingWrite) -> bool:
    return bool(write.request.again and write.request.action == atomic.INCREMENT)
