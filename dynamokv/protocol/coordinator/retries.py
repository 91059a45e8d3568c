"""Retries: if too few of a key's owners are up, a call waits for the missing owners, provided that
they went down only a moment ago.

A member's restart, or a change of a partition's owners, takes a few seconds, and should not fail
the application's calls. But if calls also waited during a long outage, their callers would pile up.
``may_recover`` tells the two cases apart, and in an outage calls fail at once.

Only the process that took the call from the application retries it. It knows the call by a number,
its *ticket*. Each retry starts from the beginning, because the coordinator may have changed. If
several *worker* processes share one member, that member retries their calls.

The table of pending requests passes each failure through ``Retries.intercept``, which holds it back
if the call may wait. When the pause is over, the table calls ``release``, whose ``Requeue`` effects
make the runtime submit the calls again.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from math import inf
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import recover_advice
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Reply, Request, Requeue, Send
from dynamokv.protocol.base.process_state import NotAsked, ProcessState
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.records.keys import partition_of
from dynamokv.ring.regions import Group
from dynamokv.types import Consistency
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages.features import RaiseLevel
from dynamokv.wire.messages.fences import FenceRequest

PAUSE_SECONDS: Final = 0.05
"""Time between two attempts. It can be short, because an attempt that finds its owners down sends
nothing."""

BACKOFF_SHARE: Final = 1 / 4
BACKOFF_SECONDS_MAX: Final = 0.5
"""A repeated write of an atomic key costs a whole round of Paxos. So while such writes keep
failing, their pause grows to this share of the time since the first failure, up to the maximum."""

LAST_ATTEMPT_SECONDS: Final = 0.25
"""No retry begins with less time left than this. It might time out, and the caller would then be
told "perhaps applied" instead of "not applied"."""

BACKGROUND_TICKETS: Final = -(1 << 62)
"""The tickets of the core's own requests, such as the deletes of eviction, are below this number.
Such requests are not retried."""

NOT_SERVED: Final = (m.FailedCode.UNAVAILABLE, m.FailedCode.READ_FAILED)
"""Too few owners have answered, and nothing was changed."""

_WITH_LEVEL: Final = (m.GetRequest, m.ListRange, m.PutRequest, m.Touch)


def is_recent(state: ProcessState, since: float) -> bool:
    """Whether an absence that began at this time may still be a restart."""
    return state.clock.monotonic() < since + state.settings.restart_seconds


def may_recover(state: ProcessState, request: Any) -> bool:
    """Whether the owners that this request lacks are expected to serve it soon."""
    # The members that have lately gone down or come up. A new topology counts as such a change for
    # all that are up.
    changed = {peer for peer, at in state.peers.changed_at.items() if is_recent(state, at)}
    expected = (state.peers.up | changed) - state.peers.full
    needs = _needs_of(state, request)
    # Some owner must have changed lately, and the expected owners must be enough for a quorum.
    return any(changed.intersection(group) for group, _ in needs) and all(
        len(expected.intersection(group)) >= needed for group, needed in needs
    )


def next_attempt(state: ProcessState, request: Any, deadline: float, *, has_waited: bool) -> float:
    """When to retry a request that has found too few owners; 0 if it has to fail."""
    retry_at = state.clock.monotonic() + PAUSE_SECONDS
    has_time = retry_at + LAST_ATTEMPT_SECONDS <= deadline
    # A call that has begun to wait goes on until shortly before its deadline.
    return retry_at if has_time and (has_waited or may_recover(state, request)) else 0


def with_advice(state: ProcessState, request: Any, failure: m.Failed) -> m.Failed:
    """Add advice for the operator to a failure, in two cases: this member's own copy has lost
    writes, or at least half of a key's owners are down and not expected back."""
    if failure.code in NOT_SERVED and state.has_lost_writes(_partitions_of(state, request)):
        own = state.settings.address
        others = [line for line in failure.failed if not line.startswith(f"{own} ")]
        failure = failure._replace(failed=[f"{own} ({NotAsked.IN_DOUBT})", *others])
    has_advice = m.Cause.OWNERS_LOST in failure.cause  # The coordinator has added it already.
    lacks_majority = failure.code in NOT_SERVED and any(
        2 * len(state.peers.up.intersection(owners)) <= len(owners)
        for owners in map(state.ring.owners_of, _partitions_of(state, request))
    )
    # With regions, the missing owners may be healthy behind a broken link, so give no advice.
    may_advise = lacks_majority and not has_advice and not state.ring.regional
    if may_advise and not may_recover(state, request):
        cure = f"start the members that are down; {recover_advice(state.contact)}"
        detail = f"{failure.detail}; {cure}".removeprefix("; ")
        fits = len(detail.encode()) <= limits.TEXT_BYTES_MAX
        advised = failure._replace(detail=detail, cause=failure.cause | m.Cause.OWNERS_LOST)
        return advised if fits else failure
    return failure


def _needs_of(state: ProcessState, request: Any) -> list[Group]:
    """The quorums that a request needs: groups of owners, each with how many must answer."""
    level = request.level if type(request) in _WITH_LEVEL else Consistency.QUORUM
    # ``requested`` has the owners that requests ask: late in a move, the next owners too.
    owner_sets = {state.ring.requested[it] for it in _partitions_of(state, request)}
    return [group for owners in owner_sets for group in state.needs(level, owners)]


def _partitions_of(state: ProcessState, request: Any) -> Iterable[int]:
    """The partitions that a request of any type reads or writes."""
    if type(request) in (m.Scan, m.ReadPage):
        # A page covers the partitions from that of its first key up to ``until``, exclusive.
        return range(partition_of(request.start), min(request.until, len(state.ring.owners)))
    if type(request) in (RaiseLevel, FenceRequest):
        partitions: Iterable[int] = request.partitions
        return partitions
    names = [request.name] if type(request) is m.Touch else getattr(request, "names", ())
    return [partition_of(state.ring.locate(name)[0]) for name in names]


def is_shared(origin: Origin) -> bool:
    """Whether several calls of this process share a request, so that it may be answered in parts.
    The ticket of a single call is positive. The runtime gives a shared request a negative ticket,
    counting down from -2."""
    return origin.peer == LOCAL and BACKGROUND_TICKETS < origin.id < -1


class FailedCall(NamedTuple):
    """A call, with the id and the outcome of its last attempt."""

    id: int
    request: Any
    deadline: float
    failure: m.Failed


class Retries:
    """The calls of one process that are between two attempts. They count for admission control.

    Attributes:
        waiting: the calls, by ticket. They are retried together, in this order.
        due: when they are retried, in the clock's monotonic seconds.
    """

    def __init__(self, state: ProcessState) -> None:
        self.waiting: dict[int, FailedCall] = {}
        self.due = inf
        self._state = state
        self._last_id_before_close = inf  # infinite until ``close``
        # When the present series of failing atomic writes began, and until when a further failure
        # counts as part of it.
        self._failing_since = self._failing_until = -inf
        # By ticket, the original deadline of each call that has waited at least once.
        self._deadlines: OrderedDict[int, float] = OrderedDict()

    def intercept(self, operation: PendingOperation[Any], effects: list[Effect]) -> list[Effect]:
        """Filter the last effects of a failed request. A ``Reply`` to the application is held back
        if the call waits for a retry. A failure that is sent to a peer always passes."""
        passed: list[Effect] = []
        for effect in effects:
            if not isinstance(effect, (Reply, Send)) or type(effect.message) is not m.Failed:
                passed.append(effect)
                continue
            failure = with_advice(self._state, operation.request, effect.message)
            failure = failure._replace(cause=failure.cause | operation.cause)
            if isinstance(effect, Reply):
                call = FailedCall(operation.id, operation.request, operation.deadline, failure)
                passed += self.on_failed(effect.ticket, call)
            else:
                passed.append(effect._replace(message=failure))
        return passed

    def on_failed(self, ticket: int, call: FailedCall) -> list[Effect]:
        """Let a call wait for another attempt, and return no effects. Or return its ``Reply``, if
        it must not or cannot wait."""
        state = self._state
        failure = call.failure
        deadlines = self._deadlines
        now = state.clock.monotonic()
        # Forget the oldest calls, whose deadlines have passed.
        while deadlines and next(iter(deadlines.values())) < now:
            deadlines.popitem(last=False)
        if _is_repeatable(call):
            # A write of an atomic (Paxos) key has a unique token, so it is safe to repeat. After
            # the pause, ``REPEAT`` tells the caller to do that itself. The caller thereby knows
            # that the write may have been applied, even if the repetition is refused.
            call = call._replace(failure=failure._replace(code=m.FailedCode.REPEAT))
        elif failure.code not in NOT_SERVED:
            # In particular, a put that may have been applied never begins again: it could undo a
            # later write. Its coordinator has already tried to resend the version that it made.
            return [Reply(ticket, failure)]
        retry_at = next_attempt(state, call.request, call.deadline, has_waited=ticket in deadlines)
        if not retry_at or ticket < BACKGROUND_TICKETS:
            return [Reply(ticket, failure)]
        if self._last_id_before_close < inf:
            # This member is closing, so reply at once. ``call.failure`` may have become ``REPEAT``
            # above, on which a worker repeats its call at the next member. But if a repetition
            # (``again``) reaches this member after the close, it comes from this very process.
            # Another ``REPEAT`` would send it here again for ever, so it gets the original
            # ``failure``.
            is_own = call.id > self._last_id_before_close and getattr(call.request, "again", False)
            return [Reply(ticket, failure if is_own else call.failure)]
        if call.failure.code == m.FailedCode.REPEAT:
            retry_at = max(
                retry_at, min(self._backed_off(now), call.deadline - LAST_ATTEMPT_SECONDS)
            )
        self.waiting[ticket] = call._replace(deadline=deadlines.setdefault(ticket, call.deadline))
        self.due = min(self.due, retry_at)
        # Resetting ``idle_until`` makes the node work out anew when it has to wake up.
        state.deadlines.idle_until = -inf
        state.load.admission.enter(call.id, now, message_bytes(call.request), reads=False)
        return []

    def _backed_off(self, now: float) -> float:
        """When to repeat an atomic write. Each repetition arrives as a new call, so the backoff
        cannot be kept per call: all atomic writes share one backoff."""
        if now > self._failing_until:
            self._failing_since = now
        retry_at = now + min(BACKOFF_SHARE * (now - self._failing_since), BACKOFF_SECONDS_MAX)
        self._failing_until = retry_at + LAST_ATTEMPT_SECONDS
        return retry_at

    def release(self, now: float) -> list[Effect]:
        """Begin the next attempt of each waiting call. If too little time is left, or the caller
        has to repeat the call itself, reply with its failure."""
        effects: list[Effect] = []
        for ticket, (_, request, deadline, failure) in [*self.waiting.items()]:
            self.forget(ticket)
            seconds_left = deadline - now
            if failure.code in NOT_SERVED and seconds_left >= LAST_ATTEMPT_SECONDS:
                again = request._replace(budget_ms=round(seconds_left * 1000))
                effects.append(Requeue(Request(ticket, again)))
            else:
                effects.append(Reply(ticket, failure))
        self.due = inf
        return effects

    def forget(self, ticket: int) -> None:
        """Drop a call, if it waits."""
        if call := self.waiting.pop(ticket, None):
            self._state.load.admission.leave(call.id)

    def close(self) -> list[Effect]:
        """Answer all waiting calls, and let no further call wait. Workers then take their calls to
        the next member that they share."""
        self._last_id_before_close = self._state.requests.last_id
        return self.release(inf)


def _is_repeatable(call: FailedCall) -> bool:
    """Whether the call's outcome is unknown (``INDETERMINATE``), and a repetition would find it
    out. A failure with the cause ``MAYBE_APPLIED`` stays unknown however often it is repeated."""
    return (
        type(call.request) is m.AtomicRequest
        and call.failure.code == m.FailedCode.INDETERMINATE
        and m.Cause.MAYBE_APPLIED not in call.failure.cause
    )
