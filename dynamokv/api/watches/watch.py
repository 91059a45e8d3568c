"""What ``kv.watch(key)`` returns, in the blocking and the asyncio API. ``kv.wait`` uses it too.

The two classes differ only in how they wait. Their shared work is the generator ``_next``, which
yields what it waits for. ``run`` drives it on a thread, and ``run_async`` in a task.
"""

from __future__ import annotations

from functools import partial
from typing import Any, overload

from dynamokv.api.plumbing.calls import Call, Key, nothing
from dynamokv.api.plumbing.drivers import run, run_async, seconds_to_wait
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.markers import unshared
from dynamokv.api.plumbing.polls.base import AsyncReceiver, BaseReceiver, BlockingReceiver
from dynamokv.api.watches.watcher import StateMark, WatchedState, Watcher
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt


class BaseWatch[E](BaseReceiver):
    """What both kinds of watch share: the key, and the last state that the caller has got.

    A ``Watcher`` of the class ``kind`` follows the key on the scheduler, which runs the background
    work of the member or client. The base class keeps it as ``_intake``, and closes it with the
    watch. ``_seen`` identifies the caller's last state.
    """

    _NOUN = "watch"
    _intake: Watcher | None

    def __init__(
        self, store: BaseStore, kind: type[Watcher], key: Key, default: Any, seen: E | None = None
    ) -> None:
        name = store._scope.name(key)
        self._store = store
        self._kind = kind
        self._key = key
        self._default = default
        self._seen: StateMark | None = None if seen is None else kind.mark_of(seen, name)

    def _describe(self) -> str:
        return f"{self._key!r} of {self._store!r}{', closed' * self._closed}"

    def _running(self) -> Watcher:
        """The watcher, which is started at first use, and again for a new scheduler, as after a
        fork."""
        scheduler = self._store._session.scheduler()
        if self._intake is None or self._intake.scheduler is not scheduler:
            self._set_intake(self._kind(scheduler, self._store._scope, self._key))
        assert self._intake is not None
        return self._intake

    def _next(self, seconds: float | None) -> Call[E | None]:
        """The entry of the next state after ``_seen``; None if none comes within these seconds."""
        watcher = self._running()
        # ``_wait`` passes a future to ``begin``, and returns what the watcher sets it to.
        begin = partial(watcher.wait, self._seen, seconds)
        result: WatchedState | None = yield from self._wait(watcher.scheduler, begin)
        if result is None:
            return None
        try:
            # ``unshared`` copies a mutable default, so that each entry has its own.
            entry: E = result.entry(unshared(self._default, self._store._scope.serializer))
        except Exception as error:
            raise_interrupt(error)  # the exception of a signal handler must not skip a state
            self._seen = result.mark  # a value that cannot be decoded raises once
            raise
        self._seen = result.mark
        return entry


class Watch[E](BaseWatch[E], BlockingReceiver[E]):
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
            Overloaded: a rate limit, or the limit of watched keys, was reached.
            HandleError: the watch or its store is closed.
        """
        return run(self._store._session, self._next(seconds_to_wait(timeout)))


class AsyncWatch[E](BaseWatch[E], AsyncReceiver[E]):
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
        # ``_next`` needs the store's scheduler. This empty call opens the store if it is not open
        # yet.
        await self._store._run(nothing())
        return await run_async(self._store._session, self._next(seconds_to_wait(timeout)))
