"""Locks and elections of the blocking API. Their asyncio twins are in ``locks_async.py``."""

from __future__ import annotations

import contextlib
import inspect
import threading
from collections.abc import Callable
from types import TracebackType

from dynamokv.api.calls import Key
from dynamokv.api.locks.holder import Holder, Store, acquire_seconds, timeout_of
from dynamokv.api.locks.lease import Lease
from dynamokv.api.sessions.session import STUCK
from dynamokv.errors import ClosedError, Indeterminate, UsageError
from dynamokv.runtime.thread import ThreadFuture
from dynamokv.threads import check_may_wait


class BlockingHolder(Holder):
    """A holder whose callers are threads."""

    _blocks = True

    def __init__(
        self, store: Store, name: Key, ttl: float, on_lost: Callable[[], object] | None
    ) -> None:
        if inspect.iscoroutinefunction(on_lost):
            raise UsageError("on_lost of a blocking handle cannot be async: pass a plain function")
        super().__init__(store, name, ttl, on_lost)

    def _caller(self) -> object:
        return threading.current_thread()

    def _call_on_lost(self, lease: Lease) -> None:
        with self._handling(lease):
            if self._on_lost is not None:
                self._on_lost()

    def _acquire(self, lease: Lease, timeout: float | None) -> bool:
        future = ThreadFuture()
        try:
            check_may_wait()
            lease.acquire(timeout, future)
            try:
                result = lease.scheduler.wait(future, acquire_seconds(timeout))
            except TimeoutError:
                raise Indeterminate(1, 0, (), STUCK) from None
            return self._acquired(lease, result)
        except BaseException:
            lease.release()
            raise

    def _release(self, lease: Lease | None) -> None:
        if lease is None:
            return
        future = ThreadFuture()
        lease.release(future)
        if lease.scheduler.may_wait():
            # A loop that is blocked or stopped gives the lease back when it runs again.
            with contextlib.suppress(TimeoutError, ClosedError):
                lease.scheduler.wait(future, self._release_seconds())


class Lock(BlockingHolder):
    """A lock with one holder in the whole ring at a time. It is renewed until it is released.

    Threads that share the object wait for each other. It is not reentrant. A holder that is paused
    or cut off for about ``ttl`` loses the lock: see ``held`` and ``token``.
    """

    def acquire(self, blocking: bool | float | None = True, timeout: float | None = None) -> bool:
        """Wait for the lock. While the ring is unreachable, keep trying and log a warning.

        Args:
            blocking: False tries once. A number in its place is the ``timeout``.
            timeout: the longest wait in seconds; None for no limit, 0 to try once. The ring always
                gets one second to reply.

        Returns:
            True if the lock is held now. False at the timeout: another holder had the lock, or the
            ring was unreachable, which is logged as a warning.

        Raises:
            UsageError: the caller holds this lock already, and would wait for itself.
            HandleError: the handle is closed, or was opened before a fork.
        """
        timeout = timeout_of(blocking, timeout)
        return self._acquire(self._new_lease(timeout), timeout)

    def release(self) -> None:
        """Let the next holder have the lock. If the ring is unreachable, log a warning and keep
        trying in the background. A lock that was lost is released with a warning too.

        Raises:
            UsageError: the lock was not acquired.
        """
        self._release(self._to_release(must_be_held=True))

    def locked(self) -> bool:
        """Whether any holder in the ring has the lock now. ``held`` says whether this object has.

        Raises:
            ReadFailed, Unavailable: no majority answered.
        """
        locked: bool = self._store._run(self._locked())
        return locked

    def __enter__(self) -> Lock:
        self.acquire()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._release(self._to_release(must_be_held=False))


class Election(BlockingHolder):
    """A candidate, which stands within its ``with`` block. One candidate in the ring is elected
    at a time: ``held`` says whether it is this one. If it stops, another one follows."""

    def __enter__(self) -> Election:
        self._acquire(self._new_candidacy(), None)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._release(self._current())
