"""The asyncio bucket of sets: the public methods of ``kv.sets(name)``.

Most methods only build a *call*, a generator that yields requests and receives their replies, and
pass it to ``_run``, which drives it to its result. ``_scope`` has the bucket's settings, and
``_session`` is its connection to the ring. A write is a ``SetChange``, which takes the items to add
and those to remove (None for all), and runs ``in_turn``: after the key's earlier changes.
``clear`` also deletes expired sets (``with_hidden``), but counts only those with items (``adds``).

The blocking bucket's methods are generated from these. After a change, run
``python -m tests.api.generate_blocking``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Hashable
from functools import partial
from typing import Any, overload

from dynamokv.api.atomic.calls import AsyncRun
from dynamokv.api.listings.iterators import paged_async
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing import drivers
from dynamokv.api.plumbing.calls import Key, Level, Scope
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.view import for_threads
from dynamokv.api.plumbing.tracing import traced
from dynamokv.api.receipts import Entry
from dynamokv.api.sets import calls
from dynamokv.api.sets.blocking import SetBucket
from dynamokv.api.sets.changes import SetChange
from dynamokv.util.durations import Duration


@traced(reads="get contains read", others="add discard delete clear", listings="keys items")
class AsyncSetBucket(BaseStore):
    """A namespace whose values are sets, as returned by ``kv.sets(name)``. Concurrent changes of a
    set merge, and an add wins over a concurrent discard. ``ttl`` and ``timeout`` are in seconds;
    for them and for ``consistency``, None uses the bucket's default."""

    def __init__(self, run: AsyncRun, scope: Scope, session: Access) -> None:
        self._run: AsyncRun = run
        self._scope = scope
        self._session = session

    @property
    def blocking(self) -> SetBucket:
        """A blocking version of this object, for ``def`` handlers and other threads: call its
        methods without ``await``. They raise ``UsageError`` on the event loop's own thread."""
        view = for_threads(self._session)
        return SetBucket(partial(drivers.run, view), self._scope, view)

    async def get(
        self, key: Key, *, consistency: Level | None = None, timeout: Duration | None = None
    ) -> set[Any]:
        """Return the items of ``key`` as a new Python set, which is empty for a missing key.

        Raises:
            ReadFailed, Unavailable: too few owners answered.
            SerializationError: the key holds an ordinary value.
        """
        return await self._run(calls.get(self._scope, key, consistency, timeout))

    async def contains(
        self,
        key: Key,
        item: Hashable,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Return whether the set ``key`` has ``item``; False for a missing key. It reads like
        ``get``, but is several times quicker for a large set of strings, bytes, integers or UUIDs.

        Raises:
            ReadFailed, Unavailable: too few owners answered.
            SerializationError: the key holds an ordinary value, or no set can have this item.
            UsageError: the item is not hashable.
        """
        return await self._run(calls.contains(self._scope, key, item, consistency, timeout))

    async def read(
        self, key: Key, *, consistency: Level | None = None, timeout: Duration | None = None
    ) -> Entry[set[Any]]:
        """Read the set ``key`` like ``get``, but return its metadata as well as its items.

        Returns:
            An ``Entry`` whose ``value`` is the set, and whose ``exists`` is False if the set is
                empty. If ``receipt.sloppy`` is True, too few owners have answered, and items may be
                missing. At ``ANY``, one owner is enough, even if it is cut off: to tell a partial
                set from a whole one, read at ``SLOPPY_QUORUM``.
        """
        return await self._run(calls.read(self._scope, key, consistency, timeout))

    async def explain(self, key: Key, *, timeout: Duration | None = None) -> dict[str, Any]:
        """Ask each owner of ``key`` what it holds, and repair nothing. Arguments, result and errors
        are those of ``explain`` on a member or client."""
        from dynamokv.api.inspection.explain import explain  # few applications need it

        return await self._run(explain(self, key, timeout))

    async def add(
        self,
        key: Key,
        *items: Hashable,
        ttl: Duration | None = None,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Add items to the set ``key``, and create the set if it is missing. At ``SLOPPY_QUORUM``
        and ``ANY``, this succeeds even if no owner of the key is reachable.

        Args:
            items: hashable values that the serializer can store, such as ``str``, ``int``, tuples.
            ttl: seconds until the whole set expires. If neither the call nor the bucket sets a
                ``ttl``, the old expiry time is kept, unless no reachable member has the set.

        Raises:
            Indeterminate: too few owners confirmed in time; the add may still take effect.
            ValueTooLarge: the set would exceed 500 KiB. Nothing was added.
            ReadFailed, Unavailable, Overloaded, UsageError: nothing was added.
        """
        with SetChange(self._scope, key, items, (), ttl, consistency, timeout) as change:
            await self._run(change.in_turn(self._session))

    async def discard(
        self,
        key: Key,
        *items: Hashable,
        ttl: Duration | None = None,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> None:
        """Remove items from the set ``key``. A missing item is not an error, and an item that is
        added concurrently stays. Options and errors are those of ``add``.

        At ``SLOPPY_QUORUM`` and ``ANY``, an add that only unreachable members know counts as
        concurrent. If no owner of the key is reachable, discarding an item that ``get`` does not
        show raises ``Unavailable``.
        """
        with SetChange(self._scope, key, (), items, ttl, consistency, timeout) as change:
            await self._run(change.in_turn(self._session))

    async def delete(
        self, key: Key, *, consistency: Level | None = None, timeout: Duration | None = None
    ) -> None:
        """Remove all items from the set ``key``. A missing key is not an error, and items that are
        added concurrently stay. Options and errors are those of ``add``, but at every level it
        raises ``Unavailable`` if no owner of the key is reachable."""
        with SetChange(
            self._scope,
            key,
            added=(),
            removed=None,
            ttl=None,
            consistency=consistency,
            timeout=timeout,
        ) as change:
            await self._run(change.in_turn(self._session))

    @overload
    def keys(self, prefix: str = "", *, after: Key | None = None) -> AsyncIterator[str]: ...
    @overload
    def keys(self, prefix: bytes, *, after: Key | None = None) -> AsyncIterator[bytes]: ...

    def keys(self, prefix: Key = "", *, after: Key | None = None) -> AsyncIterator[Key]:
        """Iterate over the keys that start with ``prefix`` and have items, in a fixed but unsorted
        order. To resume an iteration, pass the last key that you received as ``after``. The errors
        are those of ``get``."""
        pages = Pages(self._scope, prefix, after)
        return self._paged(pages, partial(calls.page_of_keys, self._scope))

    @overload
    def items(
        self, prefix: str = "", *, after: Key | None = None
    ) -> AsyncIterator[tuple[str, set[Any]]]: ...
    @overload
    def items(
        self, prefix: bytes, *, after: Key | None = None
    ) -> AsyncIterator[tuple[bytes, set[Any]]]: ...

    def items(
        self, prefix: Key = "", *, after: Key | None = None
    ) -> AsyncIterator[tuple[Key, set[Any]]]:
        """Iterate over (key, set) pairs for the keys that ``keys`` yields. Sets are read page by
        page, so the result is not a snapshot."""
        pages = Pages(self._scope, prefix, after)
        return self._paged(pages, partial(calls.page_of_items, self._scope))

    async def clear(self, prefix: Key = "") -> int:
        """``delete`` each set whose key starts with ``prefix``, and return their number. Items
        that are added during the call may remain. After an error, call ``clear`` again."""
        pages = Pages(self._scope, prefix, with_hidden=True)
        count = 0
        while not pages.over:
            page = await self._run(calls.page_to_clear(self._session, self._scope, pages))
            for key, state in page:
                await self.delete(key)
                count += bool(state.adds)
        return count

    def __aiter__(self) -> AsyncIterator[str]:
        return self.keys()

    _paged = paged_async
