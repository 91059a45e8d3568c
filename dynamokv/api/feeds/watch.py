"""Watches of the blocking and the asyncio API. They differ only in how they wait."""

from __future__ import annotations

import copy
import sys
from typing import Any, Generic, Protocol, Self, TypeVar, overload

from dynamokv.api.calls import Key, Scope, nothing
from dynamokv.api.feeds.watcher import Mark, State, Watcher
from dynamokv.api.handles import Handle
from dynamokv.api.sessions.session import Access
from dynamokv.durations import Duration, in_seconds
from dynamokv.errors import ClosedError, DynamoKVError, UsageError
from dynamokv.runtime.thread import ThreadFuture
from dynamokv.threads import check_may_wait

E = TypeVar("E")


class Store(Protocol):
    """What a watch needs from the store or bucket that made it."""

    _scope: Scope
    _session: Access

    @property
    def _run(self) -> Any: ...


class BaseWatch(Handle, Generic[E]):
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

    def __del__(self) -> None:
        self._stop()

    def _stop(self) -> None:
        if self._watcher is not None and not self._watcher.scheduler.is_inherited:
            self._watcher.stop()

    def _running(self, timeout: Duration | None) -> tuple[Watcher, float | None]:
        """The watcher in the present process, and the checked timeout."""
        seconds = seconds_to_wait(timeout)
        scheduler = self._store._session.scheduler()
        if self._watcher is None or self._watcher.scheduler is not scheduler:
            self._watcher = self._kind(scheduler, self._store._scope, self._key)
        return self._watcher, seconds

    def _check_open(self) -> None:
        if self._closed:
            self.close()  # another thread has closed it while it was being started
            raise ClosedError("this watch was closed")
        self._store._session.tie(self)

    def _entry(self, result: State | DynamoKVError | None) -> E | None:
        if isinstance(result, DynamoKVError):
            raise copy.copy(result)  # several callers may get the same error
        if result is None:
            return None
        # First, so that a value that cannot be decoded raises once, and the watch goes on.
        self._seen = result.mark
        entry: E = result.entry(self._default)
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
            ReadFailed: no majority of the key's replicas has answered for the store's timeout.
            UpgradeRequired: a member of the ring runs a release without watches.
            Overloaded: a rate limit, or the limit of watched keys, was reached.
            HandleError: the watch or its store is closed.
        """
        watcher, seconds = self._running(timeout)
        check_may_wait()
        future = ThreadFuture()
        give_up = watcher.look(self._seen, seconds, future)
        try:
            self._check_open()
            result = watcher.scheduler.wait(future, None)
        except BaseException:
            give_up()
            raise
        return self._entry(result)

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
        watcher, seconds = self._running(timeout)
        future = watcher.scheduler.new_future()
        give_up = watcher.look(self._seen, seconds, future)
        try:
            self._check_open()
            result = await watcher.scheduler.wait_async(future, None)
        except BaseException:
            give_up()
            raise
        return self._entry(result)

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
