"""Claims: the right to compute one result, like the leases of memcache (Nishtala et al., 2013).

When a popular result expires, all its callers miss at once, and each would compute it. So a caller
first writes a *claim* into the result's atomic key, and the others wait. A claim is a random
integer that expires unless it is renewed, so a dead caller blocks nobody for long. A result is
never stored as an integer, so the two cannot be confused.

A caller calls ``take``, then ``fulfil`` with its result, and in any case ``end``. The methods that
return a ``Call`` are generators, which yield requests, or the seconds of a pause. The *scheduler*
is the event loop of the member or client, on which a ``Task`` runs such a generator.

Rules:
    - A result only ever replaces its own claim. An invalidation deletes the claim, so a computation
      that began before it stores nothing.
    - A claim is renewed and given up in the background, on the handle's scheduler. So a function
      that blocks its caller's thread keeps its claim, and a caller that is cancelled need not wait
      for the delete.
    - If the ring is too full for a result, its claim is deleted at once. Otherwise the other
      callers would wait for a result that cannot be stored.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Final

from dynamokv.api.atomic.calls import ask
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.replies import lacks_room
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Task
from dynamokv.errors import DynamoKVError, Overloaded, Unavailable
from dynamokv.util.logs import get_logger
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Action

log = get_logger("dynamokv.cached")

RENEW_AFTER: Final = 0.25
"""Share of a claim's lifetime between two renewals. Each renewal wakes the callers that wait."""

RETRY_AFTER: Final = 0.02
"""Share of a claim's lifetime after which a write that has failed is repeated."""

_NO_SUCH_VERSION: Final = 1
"""A version that no key has, because versions are timestamps. A write that expects this version is
always refused, and the refusal says what the key holds."""


def is_claim(content: bytes) -> bool:
    """Whether the content of a key is a claim, and not a result."""
    return content[:1] == atomic.INTEGER


class ResultClaim:
    """One caller's claim on a key, from ``take`` to ``end``.

    Args:
        scope: the settings of the cache's bucket. Their ``ttl_ms`` is the lifetime of a result.
        ttl_ms: the lifetime of the claim.

    Attributes:
        content: the random integer, as the key stores it.
        was_taken: whether the ring has confirmed the claim.
    """

    def __init__(self, scheduler: Scheduler, scope: Scope, key: str, ttl_ms: int) -> None:
        self.content = atomic.integer(int.from_bytes(scheduler.rng.randbytes(8)) >> 1)
        self.was_taken = False
        self._scheduler = scheduler
        self._scope = scope
        self._key = key
        self._ttl_ms = ttl_ms
        self._version = _NO_SUCH_VERSION
        self._renewed = scope.clock.monotonic()
        self._result = b""  # what finally replaces the claim; writing ``b""`` deletes the key
        self._may_be_stored = True  # the key may hold this claim
        self._has_ended = False
        self._task = Task(scheduler, self._keep())

    def take(self, version: int) -> Call[m.AtomicDone]:
        """Claim the key if it still has this version. A refusal says what it holds instead."""
        # The background task is started here, and not in ``__init__``. A caller that is interrupted
        # in ``__init__`` has no object yet on which to call ``end``.
        self._scheduler.post(self._task.start)
        try:
            done = yield from self._write(self.content, version, self._ttl_ms)
        except Overloaded, Unavailable:
            # Nothing was written. After any other error, the key may hold the claim, and
            # ``_settle`` finds that out.
            self._may_be_stored = False
            raise
        self._version = done.version
        self.was_taken = self._may_be_stored = done.applied
        return done

    def fulfil(self, result: bytes) -> Call[None]:
        """Store the result, unless the claim is gone. If this fails, ``end`` keeps trying."""
        self._result = result
        return self._settle()

    def end(self) -> None:
        """Stop renewing. A claim that is still stored is replaced by its result, or deleted."""
        self._has_ended = True
        if not self._scheduler.is_inherited:  # a forked child's copy does not run
            self._scheduler.post_if_open(self._task.wake)

    def _keep(self) -> Call[None]:
        """The background task: renew the claim while it is wanted, and then settle it."""
        # When the member or client closes, it calls each function in ``on_close``. That wakes this
        # task from the pause below.
        self._scheduler.on_close[self._task.wake] = None
        while self._is_wanted:
            yield self._ttl_ms / 1000 * RENEW_AFTER
            if self.was_taken:
                yield from self._with_retries(self._renew)
        del self._scheduler.on_close[self._task.wake]
        yield from self._with_retries(self._settle)

    def _with_retries(self, write: Callable[[], Call[None]]) -> Call[None]:
        """Repeat a write until it is answered, or the claim must have expired."""
        now = self._scope.clock.monotonic
        seconds = self._ttl_ms / 1000
        until = now() + seconds
        while True:
            with contextlib.suppress(DynamoKVError):
                return (yield from write())
            if now() >= until or self._scheduler.closed:
                return None
            yield seconds * RETRY_AFTER

    def _renew(self) -> Call[None]:
        if self._is_wanted and (yield from self._replace(self.content, self._ttl_ms)):
            self._renewed = self._scope.clock.monotonic()

    @property
    def _is_wanted(self) -> bool:
        return self._may_be_stored and not self._has_ended and not self._scheduler.closed

    def _settle(self) -> Call[None]:
        """Replace the claim by the result, or delete it if there is none."""
        try:
            yield from self._replace(self._result, self._scope.ttl_ms)
        except DynamoKVError as error:
            if lacks_room(error):
                self._result = b""
            raise
        self._may_be_stored = False

    def _replace(self, content: bytes, ttl_ms: int) -> Call[bool]:
        """Write in place of the claim. Returns False if the key no longer holds the claim."""
        while self._may_be_stored:
            done = yield from self._write(content, self._version, ttl_ms)
            if not done.applied and done.content != self.content:
                self._on_gone()
                break
            # If the write was refused, a renewal has changed the version, so try again.
            self._version = done.version
            if done.applied:
                return True
        return False

    def _on_gone(self) -> None:
        self._may_be_stored = False
        seconds = self._scope.clock.monotonic() - self._renewed
        if self.was_taken and seconds >= self._ttl_ms / 1000:
            log.warning(
                "the result for %s is not cached, because its claim was not renewed for %.1f s: "
                "if the function blocks the event loop or holds the GIL, raise lock_ttl",
                self._key,
                seconds,
            )

    def _write(self, content: bytes, version: int, ttl_ms: int) -> Call[m.AtomicDone]:
        return ask(self._scope, self._key, None, Action.WRITE, content, version, ttl_ms)
