"""Retries for calls that consist of many requests or transactions, such as an index's build.

Such a call runs its parts concurrently, and then repeats the refused ones one at a time. If they
were repeated together, they would compete for the requests that a rate limit allows, and perhaps no
transaction would get enough requests to commit.

A ``Call`` is a generator that yields requests and receives their replies, or yields the seconds of
a pause. It runs only once. So work that may have to be repeated is passed as ``start``, a function
that makes a new ``Call`` each time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from math import inf
from typing import Any, Final

from dynamokv.api.plumbing.atomic_batch import outcomes_of
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.replies import error_of
from dynamokv.errors import (
    DynamoKVError,
    HandleError,
    IndexNotReady,
    Overloaded,
    QuorumError,
    RateLimited,
)
from dynamokv.util.backoff import Backoff
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages import AtomicBatchDone, Failed

PAUSE_SECONDS_MIN: Final = 0.02
PAUSE_SECONDS_MAX: Final = 1.0
"""The pause after an error starts at the minimum, and doubles with each error up to the maximum."""

WARNING_SECONDS: Final = 30.0
"""How often a call that makes no progress logs the reason. Without these warnings, a call that has
no deadline could hang silently."""

REQUEST_MS_MIN: Final = 1000
"""The least timeout of a request. With less, a request could time out although the owners are
healthy, and its error would blame them."""

_FAILED: Final = object()


def paced[T](scope: Scope, start: Callable[[], Call[T]], until: float = inf) -> Call[T]:
    """Repeat a call while a rate limit refuses it. Gives up one default timeout after the end of
    the first wait, or at the monotonic time ``until`` if that is earlier."""
    while True:
        try:
            return (yield from start())
        except RateLimited as error:
            allowed_at = scope.clock.monotonic() + error.retry_after
            until = min(until, allowed_at + scope.budget_ms / 1000)
            if allowed_at >= until:
                raise
            yield error.retry_after


def within_rate[T](call: Call[T], wait: Callable[[float, str], Iterable[float]]) -> Call[T]:
    """Run a call, and repeat each single request that a rate limit refuses, also within a batch.

    Repeating the whole call would not do: a compare-and-set would begin again with its read, which
    might use up the allowance each time. ``wait(seconds, reason)`` makes the pause before each
    repetition.
    """

    def answered(request: Any, reply: Any) -> Call[Any]:
        """The final reply to a request. The whole request is repeated while it is refused, and then
        those calls of an atomic batch that are refused singly."""
        while error := _rate_limit_in(reply):
            yield from wait(error.retry_after, str(error))
            reply = yield request
        outcomes = reply.outcomes if type(reply) is AtomicBatchDone else []
        while refused := {at: it for at, it in enumerate(map(_rate_limit_in, outcomes)) if it}:
            error = next(iter(refused.values()))
            yield from wait(error.retry_after, str(error))
            names = [request.names[at] for at in refused]
            calls = [request.calls[at] for at in refused]
            again = yield from outcomes_of(request._replace(names=names, calls=calls))
            for at, outcome in zip(refused, again, strict=True):
                outcomes[at] = outcome
        return reply

    # Drive the call by hand. Each request that it yields is passed on, and is repeated for as long
    # as a rate limit refuses it. Only the final reply goes back into the call.
    with closing(call):
        reply = None
        while True:
            try:
                step = call.send(reply)
            except StopIteration as done:
                result: T = done.value
                return result
            first_reply = yield step
            reply = yield from answered(step, first_reply)
            if type(step) is list:  # concurrent requests, whose reply is a list as well
                for at, request in enumerate(step):
                    reply[at] = yield from answered(request, reply[at])


def _rate_limit_in(reply: object) -> RateLimited | None:
    error = error_of(reply) if type(reply) is Failed else None
    return error if type(error) is RateLimited else None


def each_of[T](
    starts: Sequence[Callable[[], Call[T]]],
    at_once: int,
    with_retries: Callable[[Callable[[], Call[T]]], Call[T]],
) -> Call[list[T]]:
    """Run the calls that ``starts`` make, and return their results. They run concurrently, in
    groups of ``at_once``. Each call that fails because of the ring is then repeated alone, by
    ``with_retries``."""

    def attempt(start: Callable[[], Call[T]]) -> Call[Any]:
        try:
            return (yield from start())
        except QuorumError, Overloaded:
            return _FAILED

    results: list[T] = []
    for first in range(0, len(starts), at_once):
        group = starts[first : first + at_once]
        found = yield from together([*map(attempt, group)])
        for start, result in zip(group, found, strict=True):
            results.append((yield from with_retries(start)) if result is _FAILED else result)
    return results


class Retrier:
    """The retries of a call that creates or drops an index or a feed. Such a call must survive
    temporary faults of the ring. So it runs each step as ``with_retries(start)``, which repeats the
    step until it succeeds.

    Args:
        unfinished: the text that begins its errors and warnings, such as "the index is not ready".
        seconds: the timeout of the whole call; None for no limit.
        late: the class of the error that it raises at the timeout.
        patience: the seconds after which a step that keeps failing raises its own error. Unlike the
            timeout, this does not end a long call that makes progress.

    Attributes:
        scope: the settings for its requests.
    """

    def __init__(
        self,
        scope: Scope,
        unfinished: str,
        seconds: float | None,
        late: type[DynamoKVError] = IndexNotReady,
        patience: float = inf,
    ) -> None:
        self._patience = patience
        self._late = late
        self._now = scope.clock.monotonic
        self._unfinished = unfinished
        self._seconds = inf if seconds is None else seconds
        self._until = self._now() + self._seconds
        budget_ms = min(scope.budget_ms, max(self._seconds * 1000, REQUEST_MS_MIN))
        self.scope = scope._replace(budget_ms=round(budget_ms))

    def __call__[T](self, start: Callable[[], Call[T]]) -> Call[T]:
        """Repeat a call until it succeeds. Raises ``late`` if there is no time left."""
        backoff = Backoff(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX)
        warn_at = self._now() + WARNING_SECONDS
        give_up_at = self._now() + self._patience
        while True:
            try:
                return (yield from within_rate(start(), self.wait))
            except RateLimited as error:
                yield from self.wait(error.retry_after, str(error))
            except (QuorumError, Overloaded) as error:
                # A retry does not help if a member is full (``no_room``), or if the handle is
                # closed or was opened before a fork.
                if error.no_room or isinstance(error, HandleError) or self._now() >= give_up_at:
                    raise
                if self._now() >= warn_at:
                    warn_at = self._now() + WARNING_SECONDS
                    get_logger("dynamokv.indexes").warning("%s: %s", self._unfinished, error)
                yield from self.wait(backoff.take(), str(error))

    def wait(self, seconds: float, reason: str) -> Call[None]:
        """Pause. Raises ``late``, with this reason, if the timeout passes."""
        left = self._until - self._now()
        yield max(0.0, min(seconds, left))
        if left <= seconds:
            raise self._late(
                f"{self._unfinished} after the timeout of {self._seconds:g} s ({reason}): repeat "
                "the call to go on"
            )
