"""A circuit breaker: while each request would only time out, the breaker is *open*, and cached
functions run without their cache. Each handle (a member or a client) has one breaker.

Rules:
    - Only a slow failure opens the breaker. A quick failure delays no caller, and may concern only
      a few keys.
    - The ring is probed in the background, so no caller waits to learn whether it is back.
    - Only outages are tolerated. A wrong call, setting or secret raises, as does a closed handle.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterator
from typing import Final
from weakref import WeakKeyDictionary

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.cached.claims import log
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Task
from dynamokv.api.plumbing.tracing import traced_call
from dynamokv.errors import (
    DiskFull,
    DynamoKVError,
    HandleError,
    JoinTimeout,
    Overloaded,
    QuorumError,
)
from dynamokv.util import forks

OUTAGES: Final = (QuorumError, Overloaded, JoinTimeout, DiskFull)

SLOW_SECONDS: Final = 0.1
"""A failure counts as slow if it took at least this long, or at least half of the timeout."""

BACKOFF_SECONDS: Final = (0.01, 0.25)
"""The first and the longest pause before an overloaded ring is asked again. A lookup
(``lookup.py``) backs off from the one to the other. The probe always takes the longest."""

WARNING_SECONDS: Final = 30.0
"""The least time between two warnings of one handle."""


class Breaker:
    """The breaker of one handle in one process. Any thread may use it."""

    def __init__(self) -> None:
        # The breaker is open while one of the next two attributes is set.
        self._connecting: ConnectionState | None = None  # an attempt to connect, in the background
        self._probing: Scheduler | None = None  # runs the probe
        self._next_warning = -math.inf

    @staticmethod
    def of(session: Access) -> Breaker:
        """The breaker that the cached functions of a handle share."""
        return _breakers.get(session) or _breakers.setdefault(session, Breaker())

    def admits(self, session: Access) -> bool:
        """Whether a call should ask the ring. If an attempt to connect has timed out, this begins
        the next one."""
        if (scheduler := self._probing) is not None:
            return scheduler.closed  # a call of a closed handle is let through, so that it raises
        # An attempt ``is_waited_for`` until it has an outcome. Only a timeout keeps the breaker
        # open: after any other error, the call connects by itself, and so gets that error.
        if (attempt := self._connecting) is not None and not attempt.is_waited_for:
            retries = isinstance(attempt.error, JoinTimeout) and not session.opened
            self._connecting = session.open_soon() if retries else None
        return self._connecting is None

    @contextlib.contextmanager
    def tolerating(self, session: Access, scope: Scope, key: str) -> Iterator[None]:
        """Suppress and log an outage of the ring within the ``with`` block. If the failure was
        slow, or an attempt to connect has timed out, also open the breaker."""
        began = scope.clock.monotonic()
        try:
            yield
        except HandleError:
            raise
        except OUTAGES as error:
            if call := traced_call.get():
                call.note_error(error)
            now = scope.clock.monotonic()
            if now >= self._next_warning:
                self._next_warning = now + WARNING_SECONDS
                log.warning("cached functions run without their cache: %s", error)
            if isinstance(error, JoinTimeout):
                self._connecting = session.open_soon()
            elif session.opened and _was_slow(scope, began) and self._probing is None:
                self._open(session.scheduler(), scope, key)

    def _open(self, scheduler: Scheduler, scope: Scope, key: str) -> None:
        try:
            self._probing = scheduler
            scheduler.post(Task(scheduler, self._probe(scheduler, scope, key)).start)
        except BaseException:
            # A signal handler has raised. Without a probe, the breaker would stay open forever.
            self._probing = None
            raise

    def _probe(self, scheduler: Scheduler, scope: Scope, key: str) -> Call[None]:
        """Read the key again and again, and close the breaker once a read succeeds or fails
        quickly. A refusal by an overloaded ring leaves the breaker open. This generator runs on the
        handle's event loop (the *scheduler*), and yields requests, or the seconds of a pause."""
        while not scheduler.closed:
            began = scope.clock.monotonic()
            try:
                yield from atomic_calls.exists(scope, key)
            except Overloaded:
                yield BACKOFF_SECONDS[1]
                continue
            except DynamoKVError:
                if _was_slow(scope, began):
                    continue
            break
        self._probing = None


def _was_slow(scope: Scope, began: float) -> bool:
    """Whether ``SLOW_SECONDS`` have passed, or half of the bucket's timeout."""
    return scope.clock.monotonic() - began >= min(SLOW_SECONDS, scope.budget_ms / 2000)


_breakers: WeakKeyDictionary[Access, Breaker] = WeakKeyDictionary()

forks.in_child(_breakers.clear)
