"""Watches of the blocking and the asyncio API. They differ only in how they wait."""

from __future__ import annotations

import copy
import sys
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, Generic, Protocol, Self, TypeVar, overload

from dynamokv.api.calls import Call, Key, Scope, nothing
from dynamokv.api.feeds.watcher import Mark, State, Watcher
from dynamokv.api.handles import Handle
from dynamokv.api.sessions.access import Access
from dynamokv.api.sessions.scheduler import Action, Scheduler
from dynamokv.api.waiting import Future, Until, run, run_async
from dynamokv.durations import Duration, in_seconds
from dynamokv.errors import ClosedError, DynamoKVError, UsageError
from dynamokv.interrupts import raise_interrupt

E = TypeVar("E")


class Store(Protocol):
    """What a watch needs from the store or bucket that made it."""

    _scope: Scope
    _session: Access

    @property
    def _run(self) -> Any: ...


class BaseFeed(Handle):
    """A watch or a subscription. Its work on the scheduler ends when it is garbage collected.

    It has no ``__del__``, where Python would drop the exception of a signal handler. So no code
    runs when a closed one is collected."""

    _finalizer: weakref.finalize[..., Any] | None = None

    def _ends_with(self, scheduler: Scheduler, stop: Callable[[], None]) -> None:
        """Call ``stop`` when this object is collected, except in a forked child."""
        self._detach()
        self._finalizer = weakref.finalize(self, _unless_inherited, scheduler, stop)
        self._finalizer.atexit = False

    def _detach(self) -> None:
        if self._finalizer is not None:
            self._finalizer.detach()

    def _check_open(self) -> None:
        """Raises ``ClosedError`` if this feed or its store is closed."""
        raise NotImplementedError

    def _wait(self, scheduler: Scheduler, begin: Callable[[Future], Action]) -> Call[Any]:
        """The result of some work on the scheduler. ``begin`` returns what gives that work up."""
        give_up: Action | None = None

        def begin_unless_closed(future: Future) -> None:
            nonlocal give_up
            give_up = begin(future)
            self._check_open()  # afterwards, or a concurrent ``close`` could miss this wait

        try:
            result = yield Until(scheduler, begin_unless_closed)
            if isinstance(result, DynamoKVError):
                raise copy.copy(result)  # several callers may get the same error
            return result
        except BaseException:
            if give_up is not None:
                give_up()
            raise


def _unless_inherited(scheduler: Scheduler, stop: Callable[[], None]) -> None:
    if not scheduler.is_inherited:
        stop()


class BaseWatch(BaseFeed, Generic[E]):
    """What both kinds of watch share: the key, and the last state that the caller has got."""

    _watcher: Watcher | None = None

    def __init__(
        self, store: Store, kind: type[Watcher], key: Key, default: Any, seen: E | None = None
    ) -> None:
        name = store._scope.name(key)
        self._store = store
        self._kind = kind
        self._key = key
        self._default = default
        self._seen: Mark | None = None if seen is None else kind.mark_of(seen, name)
        self._closed = False

    def close(self) -> None:
        """End the watch, and with it any loop over it. Any thread may call this. A watch also ends
        when it is garbage collected, or when its store is closed."""
        self._closed = True
        self._stop()

    def _stop(self) -> None:
        if self._watcher is not None and not self._watcher.scheduler.is_inherited:
            self._watcher.stop()
        self._detach()

    def _describe(self) -> str:
        return f"{self._key!r} of {self._store!r}{', closed' * self._closed}"

    def _running(self) -> Watcher:
        """The watcher in the present process."""
        scheduler = self._store._session.scheduler()
        if self._watcher is None or self._watcher.scheduler is not scheduler:
            self._watcher = self._kind(scheduler, self._store._scope, self._key)
            self._ends_with(scheduler, self._watcher.stop)
        return self._watcher

    def _check_open(self) -> None:
        if self._closed:
            self.close()  # another thread has closed it while it was being started
            raise ClosedError("this watch was closed")
        self._store._session.tie(self)

    def _next(self, seconds: float | None) -> Call[E | None]:
        watcher = self._running()
        look = partial(watcher.look, self._seen, seconds)
        result: State | None = yield from self._wait(watcher.scheduler, look)
        if result is None:
            return None
        try:
            entry: E = result.entry(self._default)
        except Exception as error:
            raise_interrupt(error)
            self._seen = result.mark  # a value that cannot be decoded raises once
            raise
        self._seen = result.mark
        return entry


class Watch(BaseWatch[E]):
    """The states of a key, as returned by ``kv.watch(key)``. Iterate over it to get the present
    entry, and then an entry for each later state. States may be skipped if the key changes faster
    than they are taken. After an error, the watch continues with the next call."""

    @overload
    def get(self, timeout: None = None) -> E: ...

    @overload
    def get(self, timeout: Duration | None) -> E | None: ...

    def get(self, timeout: Duration | None = None) -> E | None:
        """Wait for the next state of the key, and return its entry.

        Args:
            timeout: seconds to wait for a change; None waits without limit.

        Returns:
            The entry, or None if the key has not changed within the timeout.

        Raises:
            ReadFailed: no majority of the key's owners has answered for the store's timeout.
            UpgradeRequired: a member of the ring runs a release without watches.
            Overloaded: a rate limit, or the limit of watched keys, was reached.
            HandleError: the watch or its store is closed.
        """
        return run(self._store._session, self._next(seconds_to_wait(timeout)))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E:
        try:
            return self.get()
        except ClosedError:
            # At the end of the interpreter, a daemon thread would print the error.
            if self._closed or (self._watcher and self._watcher.scheduler.exiting):
                raise StopIteration from None
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class AsyncWatch(BaseWatch[E]):
    """The states of a key, as returned by ``kv.watch(key)`` in the asyncio API. Use ``async for``
    to get the present entry, and then an entry for each later state. Otherwise it is like
    ``Watch``. A call that is cancelled loses no state."""

    @overload
    async def get(self, timeout: None = None) -> E: ...

    @overload
    async def get(self, timeout: Duration | None) -> E | None: ...

    async def get(self, timeout: Duration | None = None) -> E | None:
        """Wait for the next state of the key, and return its entry, or None if the key has not
        changed within ``timeout`` seconds. The errors are those of ``Watch.get``."""
        await self._store._run(nothing())
        return await run_async(self._store._session, self._next(seconds_to_wait(timeout)))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> E:
        try:
            return await self.get()
        except ClosedError:
            if self._closed:
                raise StopAsyncIteration from None
            raise

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()


def seconds_to_wait(timeout: Duration | None) -> float | None:
    """A checked timeout; None for no limit. Raises ``UsageError``."""
    if timeout is None:
        return None
    timeout = in_seconds(timeout)
    if isinstance(timeout, bool) or not isinstance(timeout, (int, float)) or not timeout >= 0:
        raise UsageError(
            f"timeout must be a number of seconds, 0 or more, or None for no limit, not {timeout!r}"
        )
    return None if timeout > sys.float_info.max else timeout
