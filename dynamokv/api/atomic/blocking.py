"""The blocking API of an atomic bucket. Its asyncio twin is ``atomic_async.py``; a test compares
their signatures."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from dynamokv.api import listing
from dynamokv.api.atomic import batches, calls, updates
from dynamokv.api.atomic.calls import AtomicEntry, Run
from dynamokv.api.atomic.turns import run_steps
from dynamokv.api.calls import Items, Key, Scope
from dynamokv.api.handles import Handle
from dynamokv.api.listing import Pages
from dynamokv.api.receipts import BatchResult
from dynamokv.api.sessions.session import Access

_MISSING = object()


class AtomicBucket(Handle):
    """A bucket whose keys are linearizable: each call sees all that was acknowledged before it.
    There are no siblings, and no consistency levels to choose. A majority of a key's owners
    decides."""

    def __init__(self, run: Run, scope: Scope, session: Access) -> None:
        self._run = run
        self._scope = scope
        self._session = session

    def keys(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[Key]:
        """All keys that begin with ``prefix``, as a store lists them. A key that is there from the
        start to the end is shown once. ``after``, the last key that was shown, continues."""
        found = Pages(self._scope, prefix, after)
        while not found.over:
            yield from self._run(found.keys(self._session))

    def items(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[tuple[Key, Any]]:
        """``keys``, each with its value as ``get`` returns it. It is no snapshot: each value is
        read when its page is."""
        found = Pages(self._scope, prefix, after)
        while not found.over:
            page = batches.page_of_items(self._session, self._scope, found)
            yield from self._run(page)

    def estimated_count(self) -> int:
        """The number of keys: exact up to some thousands, and beyond that within a few percent."""
        return self._run(listing.estimated_count(self._session, self._scope))

    def __iter__(self) -> Iterator[Key]:
        """``keys()``."""
        return self.keys()

    def get(self, key: Key, default: Any = None, *, timeout: float | None = None) -> Any:
        """The value of a key, or ``default``."""
        return self._run(calls.get(self._scope, key, default, timeout))

    def read(
        self, key: Key, default: Any = None, *, timeout: float | None = None
    ) -> AtomicEntry[Any]:
        """The value with its ``version``, for ``compare_and_set``, and its ``ttl``."""
        return self._run(calls.read(self._scope, key, default, timeout))

    def put(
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
        return (self._run(calls.write(self._scope, key, value, **options))).version

    def delete(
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
        return self._run(calls.delete(self._scope, key, **options))

    def add(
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
        return self.compare_and_set(key, value, 0, **options)

    def compare_and_set(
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
        return (self._run(calls.write(self._scope, key, value, **options))).applied

    def pop(self, key: Key, default: Any = None, *, timeout: float | None = None) -> Any:
        """Delete a key, and return the value that it had, or ``default``. It takes turns and times
        out as ``update`` does."""
        steps = updates.pop(self._session.connection, self._scope, key, default, timeout)
        return run_steps(steps, self._run, self._session)

    def incr(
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
        return self._run(calls.increment(self._scope, key, delta, default, **options))

    def decr(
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
        return self.incr(key, calls.negated(delta), default, **options)

    def touch(self, key: Key, ttl: float | None = None, *, timeout: float | None = None) -> bool:
        """Let a value end ``ttl`` seconds from now, or never without a ``ttl`` here and in the
        bucket. Returns whether there is a value. Its version stays."""
        return self._run(calls.touch(self._scope, key, ttl, timeout))

    def update(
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
        return run_steps(steps, self._run, self._session)

    def batch_get(
        self, keys: Iterable[Key], default: Any = None, *, timeout: float | None = None
    ) -> BatchResult[Any]:
        """The values of many keys, each read by itself: together they are no snapshot. A key that
        fails has its error in ``.errors``; the others are not affected."""
        return self._run(batches.batch_get(self._scope, keys, default, timeout))

    def batch_put(
        self, items: Items, *, ttl: float | None = None, timeout: float | None = None
    ) -> BatchResult[int]:
        """Write many keys, given as a mapping or as pairs, and return their versions. It is no
        transaction: a key that fails has its error in ``.errors``; the others are not affected."""
        return self._run(batches.batch_put(self._scope, items, ttl, timeout))

    def batch_delete(
        self, keys: Iterable[Key], *, timeout: float | None = None
    ) -> BatchResult[bool]:
        """Delete many keys, and return for each whether it had a value. It is no transaction: a key
        that fails has its error in ``.errors``; the others are not affected."""
        return self._run(batches.batch_delete(self._scope, keys, timeout))

    def clear(self) -> int:
        """Delete all keys of the bucket, page by page, and return their number. A key that is
        written meanwhile may stay. After an error, some keys may be deleted: call it again."""
        return self._run(batches.clear(self._session, self._scope))

    def __getitem__(self, key: Key) -> Any:
        """``get``, but raises ``KeyError`` if there is no value."""
        value = self.get(key, _MISSING)
        if value is _MISSING:
            raise KeyError(key)
        return value

    def __setitem__(self, key: Key, value: Any) -> None:
        """``put``. ``bucket[key] += 1`` is two calls, and not atomic: use ``incr``."""
        self.put(key, value)

    def __delitem__(self, key: Key) -> None:
        """``delete``, but raises ``KeyError`` if there is no value."""
        if not self.delete(key):
            raise KeyError(key)

    def __contains__(self, key: Key) -> bool:
        """Whether there is a value. It costs one read."""
        return self._run(calls.exists(self._scope, key))
