"""The asyncio API of an atomic bucket. Its blocking twin is ``atomic_blocking.py``; a test compares
their signatures."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any

from dynamokv.api import listing
from dynamokv.api.atomic import batches, calls, updates
from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.api.atomic.calls import AsyncRun, AtomicEntry
from dynamokv.api.atomic.turns import run_steps_async
from dynamokv.api.blocking import Bucket
from dynamokv.api.calls import Items, Key, Scope
from dynamokv.api.handles import Handle
from dynamokv.api.listing import Pages
from dynamokv.api.receipts import BatchResult
from dynamokv.api.sessions.session import Access


class AsyncAtomicBucket(Handle):
    """A bucket whose keys are linearizable: each call sees all that was acknowledged before it.
    There are no siblings, and no consistency levels to choose. A majority of a key's owners
    decides."""

    def __init__(self, run: AsyncRun, scope: Scope, session: Access) -> None:
        self._run = run
        self._scope = scope
        self._session = session

    @property
    def blocking(self) -> AtomicBucket:
        """The same calls without ``await``, for ``def`` handlers and other threads. They run on the
        event loop of this handle, and raise ``UsageError`` on the thread of that loop."""
        view = self._session.for_threads()
        return AtomicBucket(Bucket(view, self._scope)._run, self._scope, view)

    async def keys(self, prefix: Key = "", *, after: Key | None = None) -> AsyncIterator[Key]:
        """All keys that begin with ``prefix``, as a store lists them. A key that is there from the
        start to the end is shown once. ``after``, the last key that was shown, continues."""
        found = Pages(self._scope, prefix, after)
        while not found.over:
            for key in await self._run(found.keys(self._session)):
                yield key

    async def items(
        self, prefix: Key = "", *, after: Key | None = None
    ) -> AsyncIterator[tuple[Key, Any]]:
        """``keys``, each with its value as ``get`` returns it. It is no snapshot: each value is
        read when its page is."""
        found = Pages(self._scope, prefix, after)
        while not found.over:
            page = batches.page_of_items(self._session, self._scope, found)
            for item in await self._run(page):
                yield item

    async def estimated_count(self) -> int:
        """The number of keys: exact up to some thousands, and beyond that within a few percent."""
        return await self._run(listing.estimated_count(self._session, self._scope))

    def __aiter__(self) -> AsyncIterator[Key]:
        """``keys()``."""
        return self.keys()

    async def get(self, key: Key, default: Any = None, *, timeout: float | None = None) -> Any:
        """The value of a key, or ``default``."""
        return await self._run(calls.get(self._scope, key, default, timeout))

    async def read(
        self, key: Key, default: Any = None, *, timeout: float | None = None
    ) -> AtomicEntry[Any]:
        """The value with its ``version``, for ``compare_and_set``, and its ``ttl``."""
        return await self._run(calls.read(self._scope, key, default, timeout))

    async def put(
        self,
        key: Key,
        value: Any,
        *,
        ttl: float | None = None,
        request: Key | None = None,
        timeout: float | None = None,
    ) -> int:
        """Write a value. Returns its version.

        Args:
            ttl: seconds until the value is gone.
            request: a name for this call, unique for the key. If the call is repeated under it, for
                example after ``Indeterminate``, it is applied once. The last 64 calls of a key are
                remembered, for a minute.

        Raises:
            Indeterminate: it may or may not take effect.
            Unavailable: not applied, because no majority of the owners can be reached.
        """
        options: Any = {"ttl": ttl, "request": request, "timeout": timeout}
        return (await self._run(calls.write(self._scope, key, value, **options))).version

    async def delete(
        self,
        key: Key,
        *,
        version: int | None = None,
        request: Key | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Delete a key. Returns whether a value was deleted.

        Args:
            version: delete only if the key still has this version, of a ``read`` or a ``put``.
        """
        options: Any = {"version": version, "request": request, "timeout": timeout}
        return await self._run(calls.delete(self._scope, key, **options))

    async def add(
        self,
        key: Key,
        value: Any,
        *,
        ttl: float | None = None,
        request: Key | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Write a value if there is none. Returns whether it was written."""
        options: Any = {"ttl": ttl, "request": request, "timeout": timeout}
        return await self.compare_and_set(key, value, 0, **options)

    async def compare_and_set(
        self,
        key: Key,
        value: Any,
        version: int,
        *,
        ttl: float | None = None,
        request: Key | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Write a value if the key has this ``version`` of a ``read``, or 0 for no value. Returns
        whether it was written."""
        version = calls.required_version(version)
        options: Any = {"version": version, "ttl": ttl, "request": request, "timeout": timeout}
        return (await self._run(calls.write(self._scope, key, value, **options))).applied

    async def pop(self, key: Key, default: Any = None, *, timeout: float | None = None) -> Any:
        """Delete a key, and return the value that it had, or ``default``. It takes turns and times
        out as ``update`` does."""
        steps = updates.pop(self._session.connection, self._scope, key, default, timeout)
        return await run_steps_async(steps, self._run, self._session)

    async def incr(
        self,
        key: Key,
        delta: int = 1,
        default: int = 0,
        *,
        ttl: float | None = None,
        request: Key | None = None,
        timeout: float | None = None,
    ) -> int:
        """Add ``delta`` to an integer, or to ``default`` if there is no value. Returns the result.
        The ``ttl`` counts only if there is no value, so a window of time ends when it should."""
        options: Any = {"ttl": ttl, "request": request, "timeout": timeout}
        return await self._run(calls.increment(self._scope, key, delta, default, **options))

    async def decr(
        self,
        key: Key,
        delta: int = 1,
        default: int = 0,
        *,
        ttl: float | None = None,
        request: Key | None = None,
        timeout: float | None = None,
    ) -> int:
        """``incr`` by ``-delta``."""
        options: Any = {"ttl": ttl, "request": request, "timeout": timeout}
        return await self.incr(key, calls.negated(delta), default, **options)

    async def touch(
        self, key: Key, ttl: float | None = None, *, timeout: float | None = None
    ) -> bool:
        """Let a value end ``ttl`` seconds from now, or never without a ``ttl`` here and in the
        bucket. Returns whether there is a value. Its version stays."""
        return await self._run(calls.touch(self._scope, key, ttl, timeout))

    async def update(
        self,
        key: Key,
        fn: Callable[[Any], Any],
        *,
        default: Any = None,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Replace a value by ``fn(value)``, and return that. The callers of one handle take turns
        on a key. If another write comes in between, ``fn`` is called again after a backoff.

        Args:
            fn: gets the value, or a copy of ``default`` if there is none; not a coroutine function.
                If it raises an exception, nothing is written.
            ttl: counts only if there is no value; otherwise the expiry stays.
            timeout: seconds for the whole call, with all waiting and all attempts.

        Raises:
            Overloaded: not applied, because the time was over before an attempt succeeded.
            UsageError: not applied, because ``fn`` changed the value in place and returned None.
            Indeterminate, Unavailable: as for ``put``.
        """
        steps = updates.update(
            self._session.connection, self._scope, key, fn, default, ttl, timeout
        )
        return await run_steps_async(steps, self._run, self._session)

    async def batch_get(
        self, keys: Iterable[Key], default: Any = None, *, timeout: float | None = None
    ) -> BatchResult[Any]:
        """The values of many keys, each read by itself: together they are no snapshot. A key that
        fails has its error in ``.errors``; the others are not affected."""
        return await self._run(batches.batch_get(self._scope, keys, default, timeout))

    async def batch_put(
        self, items: Items, *, ttl: float | None = None, timeout: float | None = None
    ) -> BatchResult[int]:
        """Write many keys, given as a mapping or as pairs, and return their versions. It is no
        transaction: a key that fails has its error in ``.errors``; the others are not affected."""
        return await self._run(batches.batch_put(self._scope, items, ttl, timeout))

    async def batch_delete(
        self, keys: Iterable[Key], *, timeout: float | None = None
    ) -> BatchResult[bool]:
        """Delete many keys, and return for each whether it had a value. It is no transaction: a key
        that fails has its error in ``.errors``; the others are not affected."""
        return await self._run(batches.batch_delete(self._scope, keys, timeout))

    async def clear(self) -> int:
        """Delete all keys of the bucket, page by page, and return their number. A key that is
        written meanwhile may stay. After an error, some keys may be deleted: call it again."""
        return await self._run(batches.clear(self._session, self._scope))
