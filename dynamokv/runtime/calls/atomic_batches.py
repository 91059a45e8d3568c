"""Carries an application's batch of atomic calls to the ring, and collects an outcome for each.

An *atomic* call is decided by Paxos among its key's *owners*, the members that store the key.
A batch may name any number of keys, with different owners. One request for each key would be slow,
and no single member can decide them all. So the batch is split by the members that serve its keys.

``Calls``, which takes all calls of the process, passes an ``AtomicBatch`` to ``add``. The
application gets an ``AtomicBatchDone`` with an outcome for each call. The outcome of a failed call
is a ``Failed`` message.

The keys with the same *coordinator* (their first owner) and the same owners form a *lane*. A lane
sends one *group* of its keys at a time, as one request. So a large batch leaves the members time
for other callers, and a slow coordinator holds up only its own keys.

Rules:
    - A batch of writes *claims* its keys: this process's later writes of a key wait until the batch
      has that key's outcome (``write_order.py``). So no later write overtakes a retry. A key with
      an earlier write under way is sent alone, after that write.
    - A group that a busy member or queue refuses is sent again after a pause, until the deadline.
    - After a group has failed as a whole, one key of each of its partitions goes alone, because
      only a single request can win a partition's Paxos ballot. The usual cause of the failure is
      that the coordinator lacks that ballot, so the other keys follow as one group. After further
      failures, they are retried in smaller groups.
    - A call that may have been applied is marked as a retry. The key's owners recognise it by its
      unique token, and do not apply it twice.
    - A cancelled write that was sent may still be applied, so it keeps its claim until its answer.
    - A batch of reads ends early once its outcomes have ``BATCH_BYTES_MAX`` bytes, and the
      remaining outcomes are empty. Its caller asks for the remaining keys again, with a new
      timeout.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sized
from functools import partial
from itertools import chain, compress
from math import ceil
from operator import not_
from typing import Any, Final, Protocol

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.batch import cut
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.runtime.calls.call_queue import coarse_ms
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.runtime.calls.shared_put import may_succeed_alone
from dynamokv.runtime.calls.write_order import CANCELLED_SECONDS, WriteOrder, after_lost_attempt
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.schema import is_write

type Group = list[int]
"""Positions in a batch."""

FEW_CALLS: Final = 4
"""While the process has other calls, a group with fewer calls than this is sent as single requests.
``batcher.py`` joins these requests with those of the other callers."""

RETRY_PARTS: Final = 4
"""A group that has failed again is split into this many parts. Five such splits isolate a key that
causes the failures."""

_SEND_AGAIN: Final = (m.FailedCode.REGROUP, m.FailedCode.REPEAT)
"""The failures that ask for another attempt. After ``REGROUP`` nothing was applied. After
``REPEAT`` a write may have been."""

_TOO_LATE: Final = Refusal(
    "overloaded_waiting", "the batch timed out before this key was sent: pass a longer timeout"
)


class _Calls(Protocol):
    """What a batch needs of ``Calls``. ``submit`` returns a *ticket*, the number of the request.
    ``has_turn`` says that the request need not wait for earlier writes of its keys."""

    unanswered: Sized

    def submit(self, request: Any, waiter: ReplyFuture, *, has_turn: bool = False) -> int: ...

    def forget(self, ticket: int) -> None: ...

    def is_unsent(self, ticket: int) -> bool: ...


class _BatchCall:
    """One batch that the application has submitted, and its progress.

    Attributes:
        names, calls, outcomes: parallel lists of the keys (each with its bucket), their encoded
            calls, and their outcomes. An outcome is empty until it arrives.
        left: how many outcomes are missing.
        answer_bytes: the size of the outcomes that have arrived.
        requests: its unanswered requests, as an ordered set.
        retried: the positions of the calls whose group has failed before.
    """

    def __init__(
        self, ticket: int, request: m.AtomicBatch, waiter: ReplyFuture, now: float
    ) -> None:
        self.ticket = ticket
        self.waiter = waiter
        self.deadline = now + request.budget_ms / 1000
        self.writes = is_write(request)
        self.names = request.names
        self.calls = [*request.calls]
        self.outcomes: list[Any] = [b""] * len(self.calls)
        self.left = len(self.calls)
        self.answer_bytes = 0
        self.lanes: list[_BatchLane] = []
        self.requests: dict[_SentGroup, None] = {}
        self.retried: set[int] = set()

    def request_for(self, group: Group, budget_ms: int) -> m.AtomicRequest | m.AtomicBatch:
        if len(group) == 1:
            (at,) = group
            return atomic.decode_call(self.names[at], self.calls[at], budget_ms=budget_ms)
        names = [*map(self.names.__getitem__, group)]
        # The first two fields, the id and the ring version, are set when the request is sent.
        return m.AtomicBatch(0, 0, budget_ms, names, [*map(self.calls.__getitem__, group)])

    def mark_as_retries(self, group: Group) -> None:
        for at in group:
            self.calls[at] = atomic.as_retry(self.calls[at])


class _BatchLane:
    """The calls of a batch whose keys have the same coordinator and the same owners.

    Attributes:
        groups: the groups that wait, and are sent one after the other.
        urgent: single calls and refused groups. They go first, and together.
        in_flight: the number of its unanswered requests.
        pause_seconds: the backoff between the last answer and the next request.
    """

    def __init__(self) -> None:
        self.groups: deque[Group] = deque()
        self.urgent: list[Group] = []
        self.in_flight = 0
        self.pause_seconds = 0.0

    def __bool__(self) -> bool:
        return bool(self.urgent or self.groups)

    def send_alone(self, positions: Iterable[int]) -> None:
        self.urgent += [[at] for at in positions]

    def send_next(self, positions: Group, size: int) -> None:
        """Put these calls at the front, in groups of this size."""
        starts = range(0, len(positions), size)
        self.groups.extendleft(positions[at : at + size] for at in reversed(starts))

    def take(self) -> list[Group]:
        """Remove the groups that are sent next."""
        taken = self.urgent or [self.groups.popleft()]
        self.urgent = []
        self.pause_seconds = 0.0
        return taken


class _SentGroup:
    """Receives the reply to one request, as a future would. ``lane`` is ``None`` for a single call
    that waits for an earlier write of its key."""

    ticket = 0

    def __init__(
        self, batch: _BatchCall, lane: _BatchLane | None, group: Group, on_end: Callable[..., None]
    ) -> None:
        self.batch = batch
        self.lane = lane
        self.group = group
        self._on_end = on_end
        batch.requests[self] = None

    def done(self) -> bool:
        return self not in self.batch.requests

    def set_result(self, result: Any, /) -> None:
        del self.batch.requests[self]
        self._on_end(self, result)

    set_exception = set_result


class AtomicBatches:
    """The unanswered atomic batches of one process."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, state: ProcessState, calls: _Calls, order: WriteOrder
    ) -> None:
        self._loop = loop
        self._state = state
        self._now = state.clock.monotonic
        self._calls = calls
        self._order = order
        self._batches: dict[int, _BatchCall] = {}

    def add(self, ticket: int, request: m.AtomicBatch, waiter: ReplyFuture) -> None:
        """Begin a batch."""
        self._batches[ticket] = batch = _BatchCall(ticket, request, waiter, self._now())
        positions = range(batch.left)
        is_free = self._order.claim(batch.names) if batch.writes else [True] * batch.left
        sizes = [*map(len, batch.calls)]
        group_size_min = FEW_CALLS if self._calls.unanswered else 1
        for route in self._by_route(batch, [*compress(positions, is_free)]):
            batch.lanes.append(lane := _BatchLane())
            if len(route) < group_size_min:
                lane.send_alone(route)
            else:
                lane.groups += cut(route, sizes)  # into groups that each fit into a message
        for lane in batch.lanes:
            self._send(batch, lane, request.budget_ms)
        for at in compress(positions, map(not_, is_free)):
            self._submit(_SentGroup(batch, None, [at], self._on_end), request.budget_ms)

    def forget(self, ticket: int) -> bool:
        """Drop a cancelled call. Returns False if the ticket is not that of a batch."""
        if (batch := self._batches.pop(ticket, None)) is None:
            return False
        for lane in batch.lanes:
            self._give_up(batch, lane, b"")
        for request in [*batch.requests]:
            has_claims = batch.writes and request.lane is not None
            if has_claims and not self._calls.is_unsent(request.ticket):
                due = self._loop.time() + CANCELLED_SECONDS
                self._loop.call_at(due, partial(self._withdraw, request))
            else:
                self._withdraw(request)
        return True

    def release(self) -> None:
        """Submit all groups that wait. This is called when the runtime closes, which then refuses
        them, or holds them for the member that replaces it."""
        for batch in [*self._batches.values()]:
            for lane in batch.lanes:
                while lane:
                    self._send(batch, lane, coarse_ms(batch.deadline - self._now()))

    # --- sending ----------------------------------------------------------------------------------

    def _by_route(self, batch: _BatchCall, positions: Group) -> Iterable[Group]:
        """The positions, in groups that one member can serve together."""
        ring = self._state.ring
        # If this member owns a key, it serves the first attempt of a read itself, even if it is not
        # the key's coordinator. A group is marked as retries as a whole, so one call is checked.
        is_own_read = not batch.writes and not any(
            atomic.is_retry(batch.calls[at]) for at in positions[:1]
        )
        by_partition: defaultdict[int, Group] = defaultdict(list)
        partitions = ring.partitions_of(map(batch.names.__getitem__, positions))
        for at, partition in zip(positions, partitions, strict=True):
            by_partition[partition].append(at)
        routes: defaultdict[object, Group] = defaultdict(list)
        for partition, group in by_partition.items():
            owners = ring.requested[partition]  # late in a move, this names the next owners too
            is_served_here = is_own_read and self._state.node_id in owners
            routes[owners, is_served_here or ring.owners[partition][0]] += group
        return routes.values()

    def _advance(self, batch: _BatchCall, lane: _BatchLane) -> None:
        if not lane or batch.ticket not in self._batches:
            return  # The batch was cancelled, or the process closes.
        if (left := batch.deadline - self._now()) < 0.001:
            self._give_up(batch, lane, m.Failed.because(0, *self._state.overloaded(_TOO_LATE)))
        elif not batch.writes and batch.answer_bytes >= limits.BATCH_BYTES_MAX:
            self._give_up(batch, lane, b"")
        else:
            # Budgets are rounded down, so that requests get equal ones and can be joined.
            self._send(batch, lane, coarse_ms(left))

    def _send(self, batch: _BatchCall, lane: _BatchLane, budget_ms: int) -> None:
        groups = lane.take()
        lane.in_flight += len(groups)  # before sending: an answer may come at once
        for group in groups:
            self._submit(_SentGroup(batch, lane, group, self._on_end), budget_ms)

    def _submit(self, request: _SentGroup, budget_ms: int) -> None:
        message = request.batch.request_for(request.group, budget_ms)
        request.ticket = self._calls.submit(message, request, has_turn=request.lane is not None)

    def _give_up(self, batch: _BatchCall, lane: _BatchLane, outcome: bytes | m.Failed) -> None:
        """End the calls that wait in a lane. An empty ``outcome`` means "not sent"."""
        group = [*chain(*lane.urgent, *lane.groups)]
        lane.urgent.clear()
        lane.groups.clear()
        self._settle(batch, lane, group, [outcome] * len(group))

    def _withdraw(self, request: _SentGroup) -> None:
        if not request.done():
            del request.batch.requests[request]
            self._calls.forget(request.ticket)
            self._settle(request.batch, request.lane, request.group, ())

    # --- answers ----------------------------------------------------------------------------------

    def _on_end(self, request: _SentGroup, reply: Any) -> None:
        """A request has ended with this reply or exception."""
        batch, lane, group = request.batch, request.lane, request.group
        if isinstance(reply, Exception):  # The process closes.
            if self._end(batch):
                batch.waiter.set_exception(reply)
            return
        if batch.ticket not in self._batches:  # It was cancelled.
            self._settle(batch, lane, group, ())
        elif type(reply) is m.AtomicDone:
            outcome = atomic.encode_outcome(*reply[1:])  # all fields but the id
            self._settle(batch, lane, group, [outcome])
        elif lane is None:
            self._settle(batch, lane, group, [reply])
        elif type(reply) is m.AtomicBatchDone:
            self._on_outcomes(batch, lane, group, reply.outcomes)
        else:
            self._on_failure(batch, lane, group, reply)
        if lane is not None:
            lane.in_flight -= 1
            if lane and not lane.in_flight:
                # Not at once, because the protocol core is still handling this reply.
                due = self._loop.time() + lane.pause_seconds
                self._loop.call_at(due, partial(self._advance, batch, lane))

    def _on_outcomes(
        self, batch: _BatchCall, lane: _BatchLane, group: Group, outcomes: list[bytes]
    ) -> None:
        # The answer may be cut at its size limit: request the rest in groups of as many calls as it
        # has answered.
        lane.send_next(group[len(outcomes) :], len(outcomes))
        # An empty outcome asks for that call to be sent again, alone.
        alone = [*compress(group, map(not_, outcomes))]
        if not batch.writes:
            batch.mark_as_retries(alone)  # Only the coordinator serves a retried read.
        lane.send_alone(alone)
        self._settle(batch, lane, [*compress(group, outcomes)], filter(None, outcomes))

    def _on_failure(
        self, batch: _BatchCall, lane: _BatchLane, group: Group, failed: m.Failed
    ) -> None:
        if failed.code == m.FailedCode.REPEAT:
            batch.mark_as_retries(group)
        left = batch.deadline - self._now()
        # *Shed* means refused because of load, and not for lack of storage space. ``HELD`` is no
        # load either: a transaction holds the key, and the caller waits for that transaction.
        is_shed = failed.code == m.FailedCode.OVERLOADED and not failed.no_room
        may_repeat = failed.code in _SEND_AGAIN or (len(group) > 1 and may_succeed_alone(failed))
        if is_shed and m.Cause.HELD not in failed.cause and left > 2 * limits.QUEUE_SECONDS:
            lane.pause_seconds = limits.QUEUE_SECONDS  # the time in which a member's queue drains
            lane.urgent.append(group)
        elif may_repeat and left >= 0.001:
            self._retry(batch, lane, group)
        else:
            self._settle(batch, lane, group, [failed] * len(group))

    def _retry(self, batch: _BatchCall, lane: _BatchLane, group: Group) -> None:
        """Put a failed group back into its lane."""
        ring = self._state.ring
        partitions = ring.partitions_of(map(batch.names.__getitem__, group))
        last_of_partition = dict(zip(partitions, group, strict=True))
        alone = set(last_of_partition.values())
        if ring.record.level <= BASE_LEVEL and atomic.is_retry(batch.calls[group[0]]):
            # A member of the previous release treats all calls of a batch as first attempts.
            alone.update(group)
        lane.send_alone(sorted(alone))
        parts = RETRY_PARTS if group[0] in batch.retried else 1
        batch.retried.update(group)
        for route in self._by_route(batch, [at for at in group if at not in alone]):
            lane.send_next(route, ceil(len(group) / parts))

    def _settle(
        self, batch: _BatchCall, lane: _BatchLane | None, group: Group, outcomes: Iterable[Any]
    ) -> None:
        """End these calls, and answer the batch after its last one."""
        for at, outcome in zip(group, outcomes, strict=False):
            if type(outcome) is not m.Failed:
                batch.answer_bytes += len(outcome)
            elif batch.writes and atomic.is_retry(batch.calls[at]):
                outcome = after_lost_attempt(outcome)  # an earlier attempt may have been applied
            batch.outcomes[at] = outcome
        if batch.writes and lane is not None:
            self._order.unclaim([*map(batch.names.__getitem__, group)])
        batch.left -= len(group)
        if not batch.left and self._end(batch):
            batch.waiter.set_result(m.AtomicBatchDone(batch.ticket, batch.outcomes))

    def _end(self, batch: _BatchCall) -> bool:
        """Drop a batch. Returns whether its caller still waits for it."""
        return self._batches.pop(batch.ticket, None) is not None and not batch.waiter.done()
