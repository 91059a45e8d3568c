"""Locks and elections of the asyncio API.

The base class ``Holder`` has the logic, and this file adds the waiting. Each acquisition of a lock
is a ``Lease``: an atomic key that expires unless it is renewed. It is renewed on the *scheduler*,
the event loop of the member or client, which need not be the caller's loop. ``_acquire`` returns a
generator, which ``run_async`` drives until the lease is taken or the timeout has passed.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from dynamokv.api.locks.holder import Holder, timeout_of
from dynamokv.api.locks.lease import REPLY_SECONDS, Lease
from dynamokv.api.plumbing.drivers import run_async
from dynamokv.api.plumbing.sessions.application_loop import running_loop
from dynamokv.api.plumbing.sessions.scheduler import Action, Scheduler, log
from dynamokv.api.plumbing.tracing import traced
from dynamokv.errors import DynamoKVError, JoinTimeout, UsageError
from dynamokv.util import real_time
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import ignoring, raise_interrupt

_tasks: set[asyncio.Task[None]] = set()
"""Running ``on_lost`` coroutines. The event loop holds only weak references to its tasks."""


class AsyncHolder(Holder):
    """The base of the asyncio lock and election, whose callers are tasks."""

    def _caller(self) -> object:
        with ignoring(RuntimeError):  # a simulated ring also runs without a loop
            if task := asyncio.current_task():
                return task
        return threading.current_thread()

    def _way_to_application(self, scheduler: Scheduler) -> Callable[[Action], None]:
        """A function that runs ``on_lost`` on the event loop that acquires the lock. If that loop
        has ended by then, ``on_lost`` runs on a thread."""
        loop = running_loop()
        # A *foreign* loop runs on another thread than the scheduler.
        if loop is None or not scheduler.is_foreign(loop):
            return super()._way_to_application(scheduler)

        def call(action: Action) -> None:
            if not scheduler.exiting:
                try:
                    loop.call_soon_threadsafe(action)
                except RuntimeError:
                    scheduler.call_application(action, blocks=True)

        return call

    def _call_on_lost(self, lease: Lease) -> None:
        """Run the application's callback for a lost lease, and await it if it is a coroutine. A
        candidate in an election competes again only after that (``loss_handled``)."""
        result = None
        try:
            result = self._on_lost() if self._on_lost is not None else None
        except Exception:
            log.exception("on_lost of the lock %r raised an error", self._terms.name)
        if not inspect.iscoroutine(result):
            lease.loss_handled()
            return
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:  # the acquiring loop has ended, or a simulated ring runs without one
            asyncio.run(self._await_on_lost(lease, result))
        else:
            task = loop.create_task(self._await_on_lost(lease, result))
            _tasks.add(task)
            task.add_done_callback(_tasks.discard)

    async def _await_on_lost(self, lease: Lease, coroutine: Coroutine[Any, Any, object]) -> None:
        with self._handling(lease):  # logs any error, and ends with ``loss_handled``
            await coroutine

    async def _connect(self, timeout: float | None) -> float | None:
        """Connect a client at its first call. Returns what is left of the timeout."""
        if self._session.opened:
            return timeout
        if timeout == 0:
            await self._store._open()
            return timeout
        began = real_time.monotonic()
        name = self._terms.name
        try:
            async with real_time.timeout(None if timeout is None else max(timeout, REPLY_SECONDS)):
                while not self._session.opened:
                    try:
                        await self._store._open()
                    except JoinTimeout as error:
                        log.warning("cannot take the lock %r, and will try again: %s", name, error)
        except TimeoutError as error:
            raise_interrupt(error)  # raises only if the error comes from a signal handler
            raise JoinTimeout("cannot acquire the lock: no member answered in time") from None
        return None if timeout is None else max(0.0, timeout - (real_time.monotonic() - began))

    async def _release(self, lease: Lease | None) -> None:
        """Give the lease back, if there is one. Wait for the ring's answer, unless the scheduler
        has stopped, or can no longer wake a task of this loop."""
        if lease is None:
            return
        if not lease.scheduler.serves(asyncio.get_running_loop()):
            lease.release()
            return
        future = lease.scheduler.new_future()
        lease.release(future)
        with ignoring(TimeoutError):
            await lease.scheduler.wait_async(future, self._release_seconds())


@traced(reads="locked", others="acquire release __aexit__")
class AsyncLock(AsyncHolder):
    """A distributed lock for asyncio, as returned by ``kv.lock(name)``. It has one holder at a time
    across all processes, is renewed automatically until it is released, and is not reentrant.

    Tasks that share this object wait for each other. A holder that is paused or disconnected for
    about ``ttl`` seconds loses the lock: check ``held``, and use the fencing ``token``. If the lock
    was lost, leaving the ``async with`` block raises ``LockLost``. ``docs/promises.md`` has the
    guarantees, and the rules for clocks.
    """

    async def acquire(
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
        timeout = await self._connect(timeout_of(blocking, timeout))
        return await run_async(self._session, self._acquire(self._new_lease(timeout), timeout))

    async def release(self) -> None:
        """Release the lock. If the ring is unreachable, this logs a warning, and the release is
        retried in the background.

        Raises:
            LockLost: the lock had been lost, so another holder may have had it.
            UsageError: the lock was not acquired.
        """
        lease, is_lost = self._to_release(must_be_held=True)
        await self._release(lease)
        if is_lost:
            self._report_loss()

    async def locked(self) -> bool:
        """Ask the ring whether any process holds this lock. To check this object only, use
        ``held``. Raises ``ReadFailed`` or ``Unavailable`` unless a majority of the lock's owners
        answers."""
        locked: bool = await self._store._run(self._locked())
        return locked

    async def __aenter__(self) -> AsyncLock:
        await self.acquire()
        return self

    async def __aexit__(self, _class: object, raised: BaseException | None, _trace: object) -> None:
        lease, is_lost = self._to_release(must_be_held=False)
        await self._release(lease)
        if is_lost:
            self._report_loss(raised)


class AsyncElection(AsyncHolder):
    """A candidate in a leader election, as returned by ``kv.elect(name)``. It competes while its
    ``async with`` block runs, and ``held`` says whether it is the leader. When the leader exits or
    crashes, another candidate takes over."""

    _connecting: asyncio.Task[None] | None = None

    async def __aenter__(self) -> AsyncElection:
        if self._connecting is not None:
            raise UsageError("this election is already running: call elect() for a new candidate")
        try:
            await self._connect(0)
        except JoinTimeout as error:
            log.warning("the election %r waits for a connection: %s", self._terms.name, error)
            self._connecting = asyncio.create_task(self._compete_once_connected())
        else:
            await run_async(self._session, self._acquire(self._new_candidacy(), None))
        return self

    async def __aexit__(self, *exception: object) -> None:
        connecting = self._connecting
        self._connecting = None
        if connecting is not None:
            connecting.cancel()
        await self._release(self._current())

    async def _compete_once_connected(self) -> None:
        try:
            await self._connect(None)
            await run_async(self._session, self._acquire(self._new_candidacy(), None))
        except DynamoKVError as error:
            log.error("cannot take part in the election %r: %s", self._terms.name, error)
