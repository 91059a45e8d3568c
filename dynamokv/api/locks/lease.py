"""Leases (Gray and Cheriton, 1989): the holder's side of locks and elections.

A lease is an atomic key that expires. It is taken by a write that expects no value, and is renewed
and deleted by writes that expect the holder's version. So no holder can free the lease of another.

A ``Lease`` waits in two queues. The first is ``queue``, which has the leases of all callers of one
lock object. The lease at its front stays there until it is released. The second is ``Waiters``,
which has all leases of this process that still wait for the same key. ``Waiters`` polls and watches
the key, and says whose turn it is and when to try.

One task on the scheduler (the event loop of the member or client) runs the whole life of a
``Lease``::

    _wait ──taken──> _renew ──released──> _give_back
      │                 └──lost──> waits for the release ──> _give_back
      └──timeout, or released while it waits

That task is a generator. It yields a request and receives its reply, or yields seconds to sleep.
``wake`` ends a sleep early, so ``yield math.inf`` means "until woken".

Rules:
    - The holder counts ``ttl`` from before it first sent a write, and stops a margin early. So it
      stops before the ring lets the lease expire, however long the reply took.
    - The lease is ended by a timer that is separate from the renewals. So a renewal that hangs does
      not delay ``on_lost``.
    - A lease that has ended stays ended, even if a late renewal succeeds.
    - A renewal with an unknown outcome is repeated under its request token, also before a release.
      Otherwise the holder would not know the version that it has to renew or delete.
    - An attempt with an unknown outcome is withdrawn. Otherwise it could leave a lock without a
      holder for a whole ``ttl``.
    - At its timeout, ``acquire`` returns False only if another holder has the lock, and raises for
      any other reason. Otherwise a caller would skip its work during an outage, in the belief that
      somebody else does it.
    - A lease belongs to the process that took it. A forked child holds and releases nothing.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterator
from copy import copy
from typing import Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.locks.waiters import Waiters
from dynamokv.api.plumbing.calls import Call, Key, Scope, milliseconds
from dynamokv.api.plumbing.drivers import Future, settle
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Task, Timer, log
from dynamokv.errors import (
    ClosedError,
    DynamoKVError,
    Indeterminate,
    InvalidKey,
    Unavailable,
    UsageError,
)
from dynamokv.records.keys import LEASE_BUCKET
from dynamokv.runtime.threads.thread import CLOSED
from dynamokv.util import forks
from dynamokv.util.backoff import Backoff
from dynamokv.util.classes import NamedTuple
from dynamokv.util.durations import Duration
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Action

RENEW_AFTER: Final = 0.05
"""The time between two renewals, as a share of ``ttl``. It is small so that a lease survives an
outage that lasts 80 % of ``ttl``. If that outage begins just before a renewal, 12 % of ``ttl``
remain after this share and ``MARGIN``. That is the time for reconnecting, which takes up to a
second."""

MARGIN: Final = 0.03
"""The share of ``ttl`` by which the holder stops early. This leaves time for ``on_lost`` to run,
and allows for clocks that run at slightly different rates."""

RENEWAL_BACKOFF: Final = (0.001, 0.02)
"""Shares of ``ttl``: the first and the longest pause before a failed renewal is repeated."""

BACKOFF_SECONDS: Final = (0.05, 0.4)
"""The first and the longest pause between two attempts to take a lease, or to give it back."""

CANDIDATE_PAUSE: Final = 0.1
"""The longest pause between two attempts of an election's candidate, as a share of ``ttl``."""

REPLY_SECONDS: Final = 1.0
"""The ring always gets this long for a reply, or ``acquire(timeout=0)`` could never succeed."""

REQUEST_TIMEOUT: Final = 0.25
"""Share of ``ttl`` after which an unanswered request fails, so that there is time to repeat it."""

WARNING_SECONDS: Final = 30.0
"""The least time between two logged warnings while a caller waits for an unreachable ring."""

_NO_SUCH_VERSION: Final = 1
"""Versions are timestamps, so a write that expects this one is always refused."""


class Terms(NamedTuple):
    """The checked arguments of a lock or an election. ``ttl`` is in seconds."""

    scope: Scope
    name: Key
    ttl: float


def terms_of(scope: Scope, name: Key, ttl: Duration) -> Terms:
    """Check the arguments of a lock. Raises ``InvalidKey`` or ``UsageError``."""
    if ttl == math.inf:
        raise UsageError("a lock's ttl must be finite, or a crashed holder keeps the lock forever")
    if not isinstance(name, (str, bytes)):
        raise InvalidKey(
            f"a lock's name must be str or bytes, not {type(name).__name__}: pass str(name)"
        )
    ttl = milliseconds("ttl", ttl) / 1000
    timeout = min(scope.budget_ms / 1000, max(REPLY_SECONDS, ttl * REQUEST_TIMEOUT))
    scope = scope.atomic(LEASE_BUCKET, ttl, timeout)
    scope.name(name)  # raises if the name is no valid key
    return Terms(scope, name, ttl)


class _Write(NamedTuple):
    """A write that takes or renews a lease.

    Attributes:
        token: a unique id, by which the ring recognises a repetition of the write.
        expected: the version that the key must have; 0 for no value.
        sent: when it was first sent, on the monotonic clock.
        postdated: the seconds that were added to both ``sent`` and the ``ttl``, so that this write
            replaces the renewals of a time that a simulated ring skips. Otherwise 0.
    """

    token: bytes
    expected: int
    sent: float
    postdated: float = 0.0


class Lease:
    """One acquisition of a lock, from ``acquire`` to ``release``. Any thread may use the methods
    under the heading "from any thread". All others run on the scheduler.

    Args:
        queue: the leases of one lock object. Only the first one asks the ring.
        on_lost: called on the scheduler when the lease is lost.

    Attributes:
        token: the fencing token: the version of the key when the lease was taken.
        wanted: False once the lease was released, or its caller has stopped waiting.
        owner: the thread or task that acquired it.
    """

    _waiters: Waiters

    def __init__(
        self,
        scheduler: Scheduler,
        terms: Terms,
        queue: deque[Lease],
        on_lost: Callable[[Lease], None],
    ) -> None:
        self.scheduler = scheduler
        self.token = 0
        self.wanted = True
        self.owner: object = None
        self._scope, self._name, self._ttl = terms
        self._key = terms.scope.name(terms.name)
        self._now = terms.scope.clock.monotonic
        self._queue = queue
        self._on_lost = on_lost
        self._origin = forks.origin()
        self._task = Task(scheduler, self._run())
        self._backoff_seconds = BACKOFF_SECONDS
        self._acquiring: Future | None = None
        self._releasing: list[Future] = []
        self._timer: Timer | None = None
        self._deadline = math.inf
        # At this time the lease makes an attempt, even if other waiters of this process are ahead.
        # So a caller with a short timeout gets at least one attempt.
        self._out_of_turn = math.inf
        self._next_warning = -math.inf
        self._error: DynamoKVError | None = None
        # While the lease is held: the last write that the ring confirmed, and the version it made.
        self._confirmed: _Write | None = None
        self._version = 0
        self._uncertain: _Write | None = None  # a renewal whose outcome is unknown
        self._lost = False
        self._as_of = -math.inf  # only a simulated ring sets it, by ``renew_as_of``

    # --- from any thread --------------------------------------------------------------------------

    @property
    def inherited(self) -> bool:
        """Whether this is a forked child's copy of its parent's lease."""
        return self._origin.is_inherited

    @property
    def held(self) -> bool:
        """Whether this process still holds the lease, so that no other holder can have it."""
        return self.wanted and self._now() < self._end and not self.inherited

    @property
    def lost(self) -> bool:
        """Whether the lease has ended without a release."""
        return -math.inf < self._end <= self._now() or self._lost

    def acquire(self, timeout: float | None, future: Future) -> None:
        """Take the lease, and renew it until ``release``. The future gets True, False if another
        holder has the lease at the timeout, or an error."""
        self._deadline = math.inf if timeout is None else self._now() + timeout
        if timeout is not None and timeout < REPLY_SECONDS:
            self._out_of_turn = self._deadline
        self._acquiring = future
        # ``on_close`` and ``on_ring_lost`` are dicts that serve as ordered sets of callbacks.
        self.scheduler.on_close[self._on_close] = None
        self.scheduler.post(self._start)

    def release(self, future: Future | None = None) -> None:
        """Stop waiting for the lease, or give it back. The future is set when the ring has
        confirmed the release, or when the first attempt has failed. After a failure, the attempts
        continue in the background."""
        self.wanted = False
        self.scheduler.post_if_open(lambda: self._stop(future))

    def loss_handled(self) -> None:
        """The application's ``on_lost`` has returned. Only a ``Candidacy`` waits for that."""

    # --- as one of the waiters --------------------------------------------------------------------

    @property
    def stands_aside(self) -> bool:
        """Whether later waiters go ahead of this lease. They do while an earlier caller of the same
        lock object has lost its lease and has not released it yet, because until then this lease
        could not take even a free lock."""
        return self._queue[0] is not self and self._queue[0]._lost

    def wake(self) -> None:
        """Tell the lease that its turn has come, or that the time of its next attempt has
        changed."""
        self._task.wake()

    # --- for a simulated ring that skips time -----------------------------------------------------

    @property
    def renewed_at(self) -> float:
        """When the last renewal was sent; ``-inf`` if that renewal failed, or if the lease is not
        held."""
        confirmed = self._confirmed
        return confirmed.sent if confirmed and self.held and not self._error else -math.inf

    def renew_as_of(self, time: float) -> None:
        """Replace all renewals up to this future time by a single renewal with a longer ``ttl``."""
        self._as_of = time
        self._task.wake()

    # --- the life of a lease ----------------------------------------------------------------------

    @property
    def _end(self) -> float:
        """When this process has to stop using the lease; ``-inf`` while it has none."""
        confirmed = self._confirmed
        return -math.inf if confirmed is None else confirmed.sent + self._ttl * (1 - MARGIN)

    @property
    def _active(self) -> bool:
        return self.wanted and not self.scheduler.closed

    def _start(self) -> None:
        if self.scheduler.closed:
            self._on_close()
            return
        self._queue.append(self)
        self.scheduler.on_ring_lost[self._on_ring_lost] = None
        if self._deadline < math.inf:
            self._set_timer(max(self._deadline - self._now(), REPLY_SECONDS), self._time_out)
        self._join_waiters()
        self._task.start()

    def _join_waiters(self) -> None:
        self._waiters = Waiters.join(self.scheduler, self._scope.clock, self._key, self)

    def _run(self) -> Call[None]:
        yield from self._hold()
        while self._active:
            # The lease is lost, but the application may still be at work until it releases.
            yield math.inf
        if not self.wanted:
            self._stop_holding()
            yield from self._give_back(self._version, self._uncertain, leave_on_failure=True)
        self._leave()
        self.scheduler.on_close.pop(self._on_close, None)
        self.scheduler.on_ring_lost.pop(self._on_ring_lost, None)

    def _hold(self) -> Call[None]:
        """Take the lease, and renew it until it is released or lost."""
        taken = yield from self._wait(self._waiters)
        self._waiters.leave(self)
        if taken:
            yield from self._renew()

    def _wait(self, waiters: Waiters) -> Call[bool]:
        """Try to take the lease each time that ``waiters`` says an attempt is due, until the
        caller's timeout. Returns whether the lease is held now."""
        pauses = self._backoff(*self._backoff_seconds)
        while self._active:
            due = min(waiters.next_attempt(self), self._out_of_turn)
            if self._queue[0] is not self:
                due = math.inf
            if self._now() >= due:
                self._out_of_turn = math.inf
                waiters.attempt_begins()
                taken = yield from self._take()
                waiters.attempt_ended(pauses.__next__)
                if taken:
                    return True
                # Without an error, another holder has the lock. Watch for its release.
                if self._active and waiters.error is None and self._now() < self._deadline:
                    waiters.watch()
            elif self._now() < self._deadline:
                yield min(due, self._deadline) - self._now()
                continue
            if self._now() >= self._deadline:
                self._time_out()
        return False

    def _take(self) -> Call[bool]:
        """One attempt. Returns whether the lease is held now."""
        write = self._new_write(0)  # the version 0 expects a key without a value
        try:
            version = yield from self._send(write)
        except DynamoKVError as error:
            if isinstance(error, TimeoutError):  # the write may have been applied
                self._in_background(self._withdraw(write))
            self._attempt_failed(error)
            return False
        if version and self._active and self._now() < write.sent + self._ttl * (1 - MARGIN):
            self.token = version
            self._lost = False
            self._error = None
            self._waiters.error = None
            self._confirm(write, version)
            self._answer(True)
            return True
        # The ring has granted the lease too late, or nobody wants it any more.
        if version:
            self._in_background(self._give_back(version, None))
            self._attempt_failed(
                Indeterminate(needed=1, got=0, detail="the reply took longer than ttl")
            )
        else:
            self._attempt_failed(None)
        return False

    def _attempt_failed(self, error: DynamoKVError | None) -> None:
        """Record a failed attempt. ``error`` is None if another holder has the lease."""
        self._waiters.error = error
        if isinstance(error, UsageError) and self._acquiring is not None:
            self._abort(error)
        elif error and self._active and self._next_warning <= self._now() < self._deadline:
            self._next_warning = self._now() + WARNING_SECONDS
            log.warning("cannot take the lock %r, and will try again: %s", self._name, error)

    def _time_out(self) -> None:
        """End the wait, because the caller's timeout is over. The caller gets False if another
        holder has the lock, and an error if the ring has failed or has not answered."""
        if not self._active:
            return
        if self._queue[0].token:  # an earlier caller of this lock object has the lock
            self._abort(False)
        elif error := self._waiters.error:
            self._abort(copy(error))  # other waiters may raise it too
        # ``asked`` is when the attempt that still awaits its answer began; infinite without one.
        elif self._now() - self._waiters.asked >= REPLY_SECONDS / 2:
            self._abort(
                Unavailable(needed=0, got=0, detail=f"no reply for the lock {self._name!r} in time")
            )
        else:
            self._abort(False)

    def _abort(self, result: DynamoKVError | bool) -> None:
        self.wanted = False
        self._answer(result)
        self._stop(None)

    def _renew(self) -> Call[None]:
        """Renew the lease until it is released or lost. After a failure, retry with backoff."""
        pauses = None
        while (confirmed := self._confirmed) and self._active:
            # A renewal is due at once if ``renew_as_of`` has asked for one.
            due = confirmed.sent + self._ttl * RENEW_AFTER if confirmed.sent >= self._as_of else 0.0
            yield next(pauses) if pauses else max(0.0, due - self._now())
            if not self.held:
                return
            write = self._uncertain or self._new_write(self._version)
            try:
                version = yield from self._send(write)
            except DynamoKVError as error:
                self._error = error
                if isinstance(error, TimeoutError):  # the write may have been applied
                    self._uncertain = write
                pauses = pauses or self._backoff(*(self._ttl * part for part in RENEWAL_BACKOFF))
                continue
            self._version = version
            self._uncertain = None
            self._error = None
            pauses = None
            if not version:
                self._lose("it has expired in the ring, or was overwritten")
            elif self.held:
                self._confirm(write, version)

    def _confirm(self, write: _Write, version: int) -> None:
        self._confirmed = write
        self._version = version
        self._set_timer(self._end - self._now(), self._expire)

    def _expire(self) -> None:
        self._lose(
            f"it was not renewed in time ({self._error or 'no reply, or this process paused'})"
        )

    def _on_ring_lost(self) -> None:
        self._lose("the ring was founded again")

    def _lose(self, reason: str) -> None:
        if self._confirmed is not None:
            self._lost = True
            self._confirmed = None
            self._on_lost(self)
            log.warning("the lock %r is lost: %s", self._name, reason)
            self._task.wake()
            if waiters := Waiters.find(self.scheduler, self._key):
                waiters.wake()

    def _stop_holding(self) -> None:
        """Stop the timer. If the lease expired unnoticed while the process was paused, report that
        loss first."""
        if self.lost:
            self._expire()
        self._confirmed = None
        if self._timer is not None:
            self._timer.cancel()

    def _stop(self, future: Future | None) -> None:
        self._stop_holding()
        self._answer(False)
        if future is not None:
            self._releasing.append(future)
        # If there is a held lease to give back, ``_run`` does that first, and then leaves.
        if self._lost or not self._version or self.scheduler.closed or self._task.done():
            self._leave()
        self._task.wake()

    def _on_close(self) -> None:
        """The handle is closing. A lock that is held is not given back, because the application may
        still be at work."""
        if self.wanted:
            self._lose("its handle was closed")
        self._answer(ClosedError(CLOSED))
        self._stop(None)

    def _leave(self) -> None:
        """Let ``release`` return, and the next user of the lock object take its turn."""
        if self in self._queue:
            was_first = self._queue[0] is self
            self._waiters.leave(self)
            self._queue.remove(self)
            if was_first and self._queue:
                self._queue[0]._task.wake()
        while self._releasing:
            settle(self._releasing.pop(), None)

    def _answer(self, result: DynamoKVError | bool) -> None:
        future = self._acquiring
        self._acquiring = None
        if future is not None:
            settle(future, result)

    # --- leaving nothing behind -------------------------------------------------------------------

    def _withdraw(self, attempt: _Write) -> Call[None]:
        """Undo an attempt whose outcome is unknown. The write is sent again with the same token,
        but expects a version that cannot exist. If the first write was applied, the ring reports
        its version, and that lease is given back. If not, the ring remembers the token as refused,
        so the first write cannot be applied later."""
        void = attempt._replace(expected=_NO_SUCH_VERSION)
        version = yield from self._retry(lambda: self._send(void, again=True))
        yield from self._give_back(version or 0, None)

    def _give_back(
        self, version: int, renewal: _Write | None, leave_on_failure: bool = False
    ) -> Call[None]:
        """Delete the lease if it has this version, or the version that ``renewal`` made.
        ``renewal`` is a write whose outcome is unknown, so it is repeated first to learn that
        version."""
        if renewal is not None:
            version = (yield from self._retry(lambda: self._send(renewal), leave_on_failure)) or 0

        def delete() -> Call[None]:
            call = atomic_calls.ask(self._scope, self._name, None, Action.WRITE, expected=version)
            done = yield from _with_token(call, self._new_write(version).token, again=False)
            if done.applied and (waiters := Waiters.find(self.scheduler, self._key)):
                waiters.on_release(done.version)

        if version:
            yield from self._retry(delete, leave_on_failure)

    def _retry[T](
        self, call: Callable[[], Call[T]], leave_on_failure: bool = False
    ) -> Call[T | None]:
        """Repeat a call until it succeeds. Give up after ``ttl``, because by then the lease has
        expired by itself. With ``leave_on_failure``, the callers of ``release`` do not wait beyond
        the first failure."""
        until = self._now() + self._ttl
        pauses = self._backoff(*BACKOFF_SECONDS)
        while True:
            try:
                return (yield from call())
            except DynamoKVError as error:
                if self._releasing:
                    log.warning("cannot release the lock %r yet: %s", self._name, error)
                if leave_on_failure:
                    self._leave()
            if self._now() >= until or self.scheduler.closed:
                return None
            yield next(pauses)

    # --- requests and timers ----------------------------------------------------------------------

    def _new_write(self, expected: int) -> _Write:
        unique = self.scheduler.rng.randbytes(atomic.UNIQUE_BYTES)
        token = atomic.dated_token(self._scope.clock.wall_ms(), unique)
        now = self._now()
        return _Write(token, expected, max(now, self._as_of), max(0.0, self._as_of - now))

    def _send(self, write: _Write, *, again: bool = False) -> Call[int]:
        """Send a write. Returns the version that it made, or 0 if it was refused."""
        # The value, 1, is a placeholder: the owners store the lease's ``ttl`` in its place.
        ttl = self._ttl + write.postdated if write.postdated else None
        call = atomic_calls.write(self._scope, self._name, 1, version=write.expected, ttl=ttl)
        done = yield from _with_token(call, write.token, again=again)
        return done.version if done.applied else 0

    def _backoff(self, first: float, longest: float) -> Iterator[float]:
        """Exponential backoff with jitter."""
        backoff = Backoff(min(first, longest), longest)
        while True:
            yield backoff.take() * (1 + self.scheduler.rng.random()) / 2

    def _set_timer(self, seconds: float, action: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.scheduler.call_later(seconds, action)

    def _in_background(self, steps: Call[None]) -> None:
        Task(self.scheduler, steps).start()


class Candidacy(Lease):
    """The lease of a candidate in an election. It is taken again after each loss, once ``on_lost``
    has returned. ``acquire`` is answered after the first attempt, and no timeout ends the
    attempts."""

    _in_on_lost = False

    def loss_handled(self) -> None:
        """Compete again."""
        self.scheduler.post_if_open(self._compete_again)

    def _start(self) -> None:
        self._backoff_seconds = (BACKOFF_SECONDS[0], self._ttl * CANDIDATE_PAUSE)
        self._out_of_turn = -math.inf
        self._set_timer(REPLY_SECONDS, lambda: self._answer(False))
        super()._start()

    def _hold(self) -> Call[None]:
        while True:
            yield from super()._hold()
            if not self._active:
                return
            self._stop_holding()
            while self._active and self._in_on_lost:
                yield math.inf
            self._in_background(self._give_back(self._version, self._uncertain))
            self._version = 0
            self._uncertain = None
            self._join_waiters()

    def _attempt_failed(self, error: DynamoKVError | None) -> None:
        super()._attempt_failed(error)
        self._answer(False)

    def _lose(self, reason: str) -> None:
        self._in_on_lost |= self._confirmed is not None
        super()._lose(reason)

    def _compete_again(self) -> None:
        self._in_on_lost = False
        self._task.wake()


def _with_token[T](call: Call[T], token: bytes, *, again: bool) -> Call[T]:
    """Run a call, and put this idempotency token into its requests. With ``again``, the ring
    remembers the token even if it refuses the write."""
    try:
        request = next(call)
        while True:
            request = call.send((yield request._replace(token=token, again=again or request.again)))
    except StopIteration as done:
        result: T = done.value
        return result
