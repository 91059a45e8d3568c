"""Locks and elections of the blocking API."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable

from dynamokv.api.locks.holder import Holder, timeout_of
from dynamokv.api.locks.lease import Lease
from dynamokv.api.plumbing.calls import Key
from dynamokv.api.plumbing.drivers import run
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.tracing import traced
from dynamokv.errors import ClosedError, UsageError
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import ignoring


class BlockingHolder(Holder):
    """The base of the blocking lock and election, whose callers are threads. ``Holder`` acquires a
    ``Lease``, which stands for one acquisition of the lock. The lease is renewed on an event loop,
    the lease's ``scheduler``."""

    _blocks = True  # ``on_lost`` may make blocking calls, so it gets a thread of its own

    def __init__(
        self, store: BaseStore, name: Key, ttl: Duration, on_lost: Callable[[], object] | None
    ) -> None:
        if inspect.iscoroutinefunction(on_lost):
            raise UsageError("on_lost of a blocking lock cannot be async: pass a plain function")
        super().__init__(store, name, ttl, on_lost)

    def _caller(self) -> object:
        """The identity by which the base class tells apart those who share this object."""
        return threading.current_thread()

    def _call_on_lost(self, lease: Lease) -> None:
        """Run the application's callback for a lost lease. ``_handling`` logs its error, and makes
        a ``release`` within the callback apply to this lease."""
        with self._handling(lease):
            if self._on_lost is not None:
                self._on_lost()

    def _release(self, lease: Lease | None) -> None:
        """Give the lease back, if there is one, and wait for the ring's answer. It does not wait if
        the scheduler is closed, or if the caller runs on the scheduler's thread or on another
        thread of this library."""
        if lease is None:
            return
        future = ThreadFuture()
        lease.release(future)
        if lease.scheduler.may_wait():
            # The wait may time out if the scheduler's loop is blocked or stopped. That loop gives
            # the lease back when it runs again.
            with ignoring(TimeoutError, ClosedError):
                lease.scheduler.wait(future, self._release_seconds())


@traced(reads="locked", others="acquire release __exit__")
class Lock(BlockingHolder):
    """A distributed lock, as returned by ``kv.lock(name)``. It has one holder at a time across all
    processes, is renewed automatically until it is released, and is not reentrant.

    Threads that share this object wait for each other. A holder that is paused or disconnected for
    about ``ttl`` seconds loses the lock: check ``held``, and use the fencing ``token``. If the lock
    was lost, leaving the ``with`` block raises ``LockLost``. ``docs/promises.md`` has the
    guarantees, and the rules for clocks.
    """

    def acquire(
        self, blocking: bool | Duration | None = True, timeout: Duration | None = None
    ) -> bool:
        """Wait for the lock, and return True once it is acquired, or False if another holder has it
        until the timeout. While the ring is unreachable, the call retries and logs a warning.

        Args:
            blocking: False makes a single attempt. A number here is treated as ``timeout``.
            timeout: seconds to wait; None waits without limit, and 0 makes a single attempt. Even
                with a shorter timeout, the call waits up to one second for the ring's reply.

        Raises:
            QuorumError, Overloaded: at the timeout, the ring could not say who holds the lock. It
                was not acquired.
            UsageError: the caller already holds this lock, and would wait forever.
            JoinTimeout: the store had not connected yet, and no member answered in time.
            HandleError: the store is closed, or was opened before a fork.
        """
        timeout = timeout_of(blocking, timeout)
        return run(self._session, self._acquire(self._new_lease(timeout), timeout))

    def release(self) -> None:
        """Release the lock. If the ring is unreachable, this logs a warning, and the release is
        retried in the background.

        Raises:
            LockLost: the lock had been lost, so another holder may have had it.
            UsageError: the lock was not acquired.
        """
        lease, is_lost = self._to_release(must_be_held=True)
        self._release(lease)
        if is_lost:
            self._report_loss()

    def locked(self) -> bool:
        """Ask the ring whether any process holds this lock. To check this object only, use
        ``held``. Raises ``ReadFailed`` or ``Unavailable`` unless a majority of the lock's owners
        answers."""
        locked: bool = self._store._run(self._locked())
        return locked

    def __enter__(self) -> Lock:
        self.acquire()
        return self

    def __exit__(self, _class: object, raised: BaseException | None, _trace: object) -> None:
        lease, is_lost = self._to_release(must_be_held=False)
        self._release(lease)
        if is_lost:
            self._report_loss(raised)


class Election(BlockingHolder):
    """A candidate in a leader election, as returned by ``kv.elect(name)``. It competes while its
    ``with`` block runs, and ``held`` says whether it is the leader. When the leader exits or
    crashes, another candidate takes over."""

    def __enter__(self) -> Election:
        run(self._session, self._acquire(self._new_candidacy(), None))
        return self

    def __exit__(self, *exception: object) -> None:
        self._release(self._current())
