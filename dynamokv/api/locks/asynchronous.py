"""Locks and elections of the asyncio API. Their blocking twins are in ``locks.py``."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import threading
import time
from collections.abc import Coroutine
from types import TracebackType
from typing import Any, Protocol

from dynamokv.api.locks.holder import Holder, Store, acquire_seconds, timeout_of
from dynamokv.api.locks.lease import REPLY_SECONDS, Lease
from dynamokv.api.sessions.scheduler import log
from dynamokv.errors import DynamoKVError, JoinTimeout, UsageError

_tasks: set[asyncio.Task[None]] = set()
"""Running ``on_lost`` coroutines. The event loop holds only weak references to its tasks."""


class _OpeningStore(Store, Protocol):
    async def _open(self) -> None: ...


class AsyncHolder(Holder):
    """A holder whose callers are tasks."""

    _store: _OpeningStore

    def _caller(self) -> object:
        with contextlib.suppress(RuntimeError):  # a simulated ring also runs without a loop
            if task := asyncio.current_task():
                return task
        return threading.current_thread()

    def _call_on_lost(self, lease: Lease) -> None:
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
        except RuntimeError:  # a simulated ring, advanced outside of a loop
            asyncio.run(self._await_on_lost(lease, result))
        else:
            task = loop.create_task(self._await_on_lost(lease, result))
            _tasks.add(task)
            task.add_done_callback(_tasks.discard)

    async def _await_on_lost(self, lease: Lease, coroutine: Coroutine[Any, Any, object]) -> None:
        with self._handling(lease):
            await coroutine

    async def _connect(self, timeout: float | None) -> float | None:
        """Connect a client at its first call. Returns what is left of the timeout."""
        if self._session.opened:
            return timeout
        if timeout == 0:
            await self._store._open()
            return timeout
        began, name = time.monotonic(), self._terms.name
        try:
            async with asyncio.timeout(None if timeout is None else max(timeout, REPLY_SECONDS)):
                while not self._session.opened:
                    try:
                        await self._store._open()
                    except JoinTimeout as error:
                        log.warning("cannot take the lock %r, and will try again: %s", name, error)
        except TimeoutError:
            raise JoinTimeout(f"no member answered in time for the lock {name!r}") from None
        return None if timeout is None else max(0.0, timeout - (time.monotonic() - began))

    async def _acquire(self, lease: Lease, timeout: float | None) -> bool:
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        try:
            lease.acquire(timeout, future)
            result = await lease.scheduler.wait_async(future, acquire_seconds(timeout))
            return self._acquired(lease, result)
        except BaseException:
            lease.release()
            raise

    async def _release(self, lease: Lease | None) -> None:
        if lease is None:
            return
        if not lease.scheduler.serves(asyncio.get_running_loop()):
            lease.release()
            return
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        lease.release(future)
        with contextlib.suppress(TimeoutError):
            await lease.scheduler.wait_async(future, self._release_seconds())


class AsyncLock(AsyncHolder):
    """A lock with one holder in the whole ring at a time. It is renewed until it is released.

    Tasks that share the object wait for each other. It is not reentrant. A holder that is paused
    or cut off for about ``ttl`` loses the lock: see ``held`` and ``token``.
    """

    async def acquire(
        self, blocking: bool | float | None = True, timeout: float | None = None
    ) -> bool:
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
        timeout = await self._connect(timeout_of(blocking, timeout))
        return await self._acquire(self._new_lease(timeout), timeout)

    async def release(self) -> None:
        """Let the next holder have the lock. If the ring is unreachable, log a warning and keep
        trying in the background. A lock that was lost is released with a warning too.

        Raises:
            UsageError: the lock was not acquired.
        """
        await self._release(self._to_release(must_be_held=True))

    async def locked(self) -> bool:
        """Whether any holder in the ring has the lock now. ``held`` says whether this object has.

        Raises:
            ReadFailed, Unavailable: no majority answered.
        """
        locked: bool = await self._store._run(self._locked())
        return locked

    async def __aenter__(self) -> AsyncLock:
        await self.acquire()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._release(self._to_release(must_be_held=False))


class AsyncElection(AsyncHolder):
    """A candidate, which stands within its ``async with`` block. One candidate in the ring is
    elected at a time: ``held`` says whether it is this one. If it stops, another one follows."""

    _connecting: asyncio.Task[None] | None = None

    async def __aenter__(self) -> AsyncElection:
        if self._connecting is not None:
            raise UsageError("this candidate stands already: call elect() for another one")
        try:
            await self._connect(0)
        except JoinTimeout as error:
            log.warning("the candidate for %r waits for its ring: %s", self._terms.name, error)
            self._connecting = asyncio.create_task(self._stand_once_connected())
        else:
            await self._acquire(self._new_candidacy(), None)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        connecting, self._connecting = self._connecting, None
        if connecting is not None:
            connecting.cancel()
        await self._release(self._current())

    async def _stand_once_connected(self) -> None:
        try:
            await self._connect(None)
            await self._acquire(self._new_candidacy(), None)
        except DynamoKVError as error:
            log.error("the candidate for %r cannot stand: %s", self._terms.name, error)
