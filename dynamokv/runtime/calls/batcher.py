"""Automatic request batching: single-key calls that start in the same round of the event loop share
one request.

The cost of a request hardly depends on its number of keys, so many concurrent calls cost little
more than one batch. Each caller gets the reply that its own request would have had.

Rules:
    - Only requests of the same kind share a batch: the same verb, level, timeout and time to live,
      for keys of the same owners. A write with a context travels alone.
    - Writes of one key keep their order, even if they cannot share a batch. Before the second write
      is added, all waiting calls are sent. Reads of one key share one result.
    - Increments have batches of their own, in which those of one counter are added up.
    - An owner serves its own reads of atomic keys. Other requests for these go to the first owner.
      While that owner has a batch of this process, further calls collect in the next batch.
      Otherwise concurrent callers, whose next keys have different first owners, would fall apart
      into ever smaller batches. Forwarded puts collect too, but only behind a large batch of their
      kind, so that a light load does not wait.
    - Calls also collect while ``REQUESTS_MAX`` requests of their kind are unanswered (Nagle's
      algorithm). Otherwise calls that arrive one by one would fill the members' queues with single
      requests, at a fraction of the rate that batches reach.
    - An unreadable key fails only its own call. The other keys of its batch are requested again.
      So does a write that a full member refuses.
    - A batch is limited in keys and in bytes, so that no call waits long for the rest of its batch.
      Each read counts with the average size of recent reads.
"""

from __future__ import annotations

from collections.abc import Callable, Sized
from itertools import chain, count, repeat
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.batch import common_owners
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message, atomic
from dynamokv.wire.messages.atomic import Action
from dynamokv.wire.stored import counters
from dynamokv.wire.stored.keys import partition_of

CALLS_MAX: Final = 32
"""Calls in a batch. A larger batch saves little, and its owners start later."""

COLD_CALLS_MAX: Final = 4
"""Calls in a batch that waits for the disk. All wait for the slowest read, and end in one round."""

BYTES_MAX: Final = 64 * limits.KiB
"""Bytes of values in a batch. They cross a slow link in a tenth of a second."""

WAIT_SECONDS: Final = 0.02
"""How long calls wait at most for the batch before them."""

LARGE_CALLS: Final = 4
"""Forwarded puts wait for a batch before them that has this many calls."""

REQUESTS_MAX: Final = 4
"""Unanswered requests of one kind: enough to keep their owners busy. With a distant owner, a call
waits for a quarter of a round trip at most."""

SMOOTHING: Final = 8
"""The average size of a read is taken over about this many batches."""

_new: Final = tuple.__new__

_INCREMENT: Final = [counters.INCREMENT]

_NOT_TOGETHER: Final = (m.FailedCode.REGROUP, m.FailedCode.RATE_LIMITED)
"""Nothing was done, and a single call may succeed."""

_NOT_READ: Final = (m.FailedCode.UNAVAILABLE, m.FailedCode.READ_FAILED, m.FailedCode.NO_COPY)


class _Batch:
    """Calls that share one request: their tickets and their own requests. It waits while another
    batch of its ``lane`` is under way, or too many requests of its ``kind``."""

    __slots__ = ("bytes", "calls", "deadline", "kind", "lane", "names")

    def __init__(self, kind: object) -> None:
        self.kind = kind
        self.calls: list[tuple[int, Any]] = []
        self.names: list[bytes] = []
        self.bytes = 0.0
        self.deadline = 0.0
        self.lane: object = None


class Batcher:
    """The open batches of one process.

    Args:
        begin: starts a request under a ticket.
        answer: delivers the reply of each call that was in a batch.
        flush_within: calls ``flush`` after this many seconds.

    Attributes:
        kind_of: by ticket, the kind of each unanswered request that was sent from here.
        is_cold: whether a read or a write of a name needs this member's disk. While messages are
            ``held`` for that, such calls have batches of their own, to keep no others waiting.
    """

    def __init__(
        self,
        state: ProcessState,
        begin: Callable[[int, Any], None],
        answer: Callable[[int, Message], None],
        flush_within: Callable[[float], object],
    ) -> None:
        self._state = state
        self._begin = begin
        self._answer = answer
        self._flush_within = flush_within
        self.held: Sized = ()
        self.is_cold: Callable[[bytes, bool], bool]
        self._open: dict[Any, _Batch] = {}
        # Keys written in this round, or by puts that wait.
        self._written: set[bytes] = set()
        self._under_way: dict[int, _Batch] = {}
        self._read_bytes = 0.0
        # Requests for atomic keys that wait, and the lanes that have a batch under way.
        self._atomic: dict[Any, _Batch] = {}
        self._busy: set[object] = set()
        self.kind_of: dict[int, object] = {}
        # How many of them each kind has.
        self._unanswered: dict[object, int] = {}
        # Tickets of batches are negative, those of calls positive.
        self._last_ticket = -1

    def add(self, ticket: int, request: Any) -> bool:
        """Add a call to a batch, which ``flush`` sends. Returns whether a request was started at
        once."""
        kind, begun = type(request), False
        if kind is m.GetRequest:
            options, size = request[2:5], self._read_bytes
        elif kind is m.PutRequest and not request.contexts and not request.expires_ms:
            options, size = request[2:7], len(request.values[0])
        elif kind is m.AtomicRequest and not request.again:
            if request.action != Action.READ or not self._state.ring.owns(request.names[0]):
                return self._add_atomic(ticket, request)
            options, size = (kind, request.budget_ms), self._read_bytes
        elif kind is m.PutRequest and request.contexts == _INCREMENT and not request.expires_ms:
            options, size = (counters.INCREMENT, request[2:7]), counters.AMOUNT_BYTES
        else:
            return self._add_alone(ticket, request)
        names, writes = request.names, kind is m.PutRequest
        if len(names) != 1:
            return self._add_alone(ticket, request)
        name = names[0]
        if writes:
            if name in self._written and not request.contexts:
                self.flush(every_put=True)
                begun = True
            self._written.add(name)
        batch_key = options
        if not self._state.ring.owns_all:
            batch_key = common_owners(self._state, name, writes=writes), options
        if self.held and self.is_cold(name, writes):
            batch_key, size = (batch_key, "cold"), max(size, BYTES_MAX / COLD_CALLS_MAX)
        batch = self._open.get(batch_key)
        if batch is not None and batch.bytes + size > BYTES_MAX:
            self._send(batch)
            batch, begun = None, True
        if batch is None:
            batch = self._open[batch_key] = _Batch(batch_key)
            if writes and not (self._state.ring.owns_all or self._state.ring.owns(name)):
                batch.lane = batch_key
        batch.calls.append((ticket, request))
        batch.bytes += size
        if len(batch.calls) < CALLS_MAX:
            return begun
        self._send(self._open.pop(batch_key))
        return True

    def _add_atomic(self, ticket: int, request: m.AtomicRequest) -> bool:
        state = self._state
        row, owners = state.ring.locate(request.names[0])
        owner = state.ring.owners[partition_of(row)][0]
        batch_key = owner, owners, request.budget_ms
        batch = self._atomic.get(batch_key)
        if batch is None:
            batch = self._atomic[batch_key] = _Batch(batch_key)
            batch.lane = owner
        batch.calls.append((ticket, request))
        batch.bytes += len(request.content)
        if len(batch.calls) < CALLS_MAX and batch.bytes < BYTES_MAX:
            return False
        self._send(self._atomic.pop(batch_key))
        return True

    def _must_wait(self, batch: _Batch) -> bool:
        if batch.lane not in self._busy and self._unanswered.get(batch.kind, 0) < REQUESTS_MAX:
            return False
        now = self._state.clock.monotonic()
        batch.deadline = batch.deadline or now + WAIT_SECONDS
        return now < batch.deadline

    def _flush_atomic(self) -> None:
        batches, self._atomic = self._atomic, {}
        for batch_key, batch in batches.items():
            if self._must_wait(batch):
                self._atomic[batch_key] = batch
            else:
                self._send(batch)

    def _add_alone(self, ticket: int, request: Any) -> bool:
        self.flush(every_put=True)
        self._begin(ticket, request)
        return True

    def flush(self, *, every_put: bool = False) -> None:
        """Send the batches that need not wait, at the end of a round. ``every_put``: also the puts
        that would, because a later call must not overtake them."""
        self._written.clear()
        if self._open:
            batches, self._open = self._open, {}
            for batch_key, batch in batches.items():
                if self.kind_of and not every_put and self._must_wait(batch):
                    self._open[batch_key] = batch
                    puts = [it for _, it in batch.calls if type(it) is m.PutRequest]
                    self._written.update([put.names[0] for put in puts])
                else:
                    self._send(batch)
        if self._atomic:
            self._flush_atomic()
        if self._open or self._atomic:
            self._flush_within(WAIT_SECONDS)

    def request_ended(self, ticket: int) -> bool:
        """A request is answered or dropped. Returns whether calls may have waited for that."""
        kind = self.kind_of.pop(ticket, None)
        if kind is None:
            return False
        if left := self._unanswered.pop(kind) - 1:
            self._unanswered[kind] = left
        return kind in self._open or kind in self._atomic

    def forget(self, ticket: int) -> None:
        """Drop a cancelled call. A request that was already started continues."""
        self.request_ended(ticket)
        for batch in [*self._open.values(), *self._atomic.values()]:
            batch.calls = [call for call in batch.calls if call[0] != ticket]

    def has_unsent_atomic(self, ticket: int) -> bool:
        """Whether this call for an atomic key is in a batch that still waits."""
        return any(call[0] == ticket for batch in self._atomic.values() for call in batch.calls)

    def take_back(self, ticket: int) -> list[tuple[int, Any]]:
        """The calls of a batch that was not applied; none if the ticket is not a batch's."""
        batch = self._under_way.pop(ticket, None)
        return [] if batch is None else batch.calls

    def reply(self, ticket: int, reply: Any) -> bool:
        """Distribute the reply of a batch to its calls. Returns False if the ticket is not a
        batch's."""
        batch = self._under_way.pop(ticket, None)
        if batch is None:
            return False
        self.request_ended(ticket)
        if batch.lane is not None:
            self._busy.discard(batch.lane)
        if type(reply) is m.GetDone:
            self._reads(batch, reply)
        elif type(reply) is m.PutDone:
            self._writes(batch, reply)
        elif type(reply) is m.AtomicBatchDone:
            self._atomic_replies(batch, reply)
        elif (
            reply.code in _NOT_TOGETHER
            or (reply.code == m.FailedCode.OVERLOADED and reply.no_room)
            or (type(batch.calls[0][1]) is m.GetRequest and reply.code in _NOT_READ)
        ):
            self._begin_each(batch, reply)
        else:
            for caller, _ in batch.calls:
                self._answer(caller, reply)
        return True

    def _send(self, batch: _Batch) -> None:
        calls = batch.calls
        if not calls:
            return
        self._unanswered[batch.kind] = self._unanswered.get(batch.kind, 0) + 1
        if len(calls) == 1:
            self.kind_of[calls[0][0]] = batch.kind
            self._begin(*calls[0])
            return
        request = calls[0][1]
        names = [call.names[0] for _, call in calls]
        if batch.lane and (len(calls) >= LARGE_CALLS or type(request) is m.AtomicRequest):
            self._busy.add(batch.lane)
        if type(request) is m.AtomicRequest:
            packed = [atomic.encode_call(call) for _, call in calls]
            joined: Any = m.AtomicBatch(0, 0, request.budget_ms, names, packed, [])
        elif type(request) is m.PutRequest and request.contexts:
            joined = _added_up([call for _, call in calls])
        elif type(request) is m.PutRequest:
            joined = request._replace(names=names, values=[call.values[0] for _, call in calls])
        else:
            joined = request._replace(names=list(dict.fromkeys(names)))
        batch.names = joined.names
        batch.deadline = self._state.clock.monotonic() + request.budget_ms / 1000
        self._last_ticket -= 1
        self._under_way[self._last_ticket] = batch
        self.kind_of[self._last_ticket] = batch.kind
        self._begin(self._last_ticket, joined)

    def _reads(self, batch: _Batch, reply: m.GetDone) -> None:
        _, epoch, needed, replicas, records, seals = reply
        size = sum(map(len, records)) / max(1, len(records))
        self._read_bytes += (size - self._read_bytes) / SMOOTHING
        indexes = dict(zip(batch.names, range(len(records)), strict=False))
        answer = self._answer
        for caller, request in batch.calls:
            at = indexes.get(request.names[0])
            if at is None:
                # The answer was cut at its size limit: request the rest of the keys.
                left = max(1, round((batch.deadline - self._state.clock.monotonic()) * 1000))
                self._begin(caller, request._replace(budget_ms=left))
                continue
            done = (caller, epoch, needed, replicas, [records[at]], seals and [seals[at]])
            answer(caller, _new(m.GetDone, done))

    def _begin_each(self, batch: _Batch, reply: m.Failed) -> None:
        """Repeat each call alone. Some key of the batch cannot be read, has no room, or its bucket
        has no allowance left, and only its call must fail; or the keys have different owners now,
        and nothing was done yet."""
        left = round((batch.deadline - self._state.clock.monotonic()) * 1000)
        for caller, request in batch.calls:
            if left > 0:
                self._begin(caller, request._replace(budget_ms=left))
            else:
                self._answer(caller, reply)

    def _atomic_replies(self, batch: _Batch, reply: m.AtomicBatchDone) -> None:
        left = max(1, round((batch.deadline - self._state.clock.monotonic()) * 1000))
        outcomes = chain(reply.outcomes, repeat(atomic.ALONE))
        for (caller, request), outcome in zip(batch.calls, outcomes, strict=False):
            if outcome:
                self._answer(caller, atomic.decode_outcome(caller, outcome))
            else:
                # A read that this node could not serve goes to the coordinator.
                again = request.action == Action.READ
                self._begin(caller, request._replace(budget_ms=left, again=again))

    def _writes(self, batch: _Batch, reply: m.PutDone) -> None:
        _, epoch, needed, replicas, sloppy, hinted, contexts, errors = reply
        indexes = dict(zip(batch.names, count()))
        for caller, request in batch.calls:
            at = indexes[request.names[0]]
            context, error = contexts[at : at + 1], errors and errors[at : at + 1]
            done = (caller, epoch, needed, replicas, sloppy, hinted, context, error)
            self._answer(caller, _new(m.PutDone, done))


def _added_up(increments: list[m.PutRequest]) -> m.PutRequest:
    """One request with the sum of the increments of each counter."""
    sums: dict[bytes, int] = {}
    for it in increments:
        sums[it.names[0]] = sums.get(it.names[0], 0) + counters.decode_amount(it.values[0])
    values = [*map(counters.encode_amount, sums.values())]
    return increments[0]._replace(names=[*sums], values=values, contexts=_INCREMENT * len(sums))
