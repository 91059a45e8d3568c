"""Generated from ``api/sets/asynchronous.py``: edit that."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from functools import partial
from typing import Any, overload

from dynamokv.api.atomic.calls import Run
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Key, Level
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.receipts import Entry
from dynamokv.api.sets import calls
from dynamokv.api.sets.changes import SetChange
from dynamokv.util.durations import Duration


class SetBucketMethods(BaseStore):
    """The methods that ``SetBucket`` has from ``AsyncSetBucket``."""

    _run: Run
    _paged: Callable[..., Iterator[Any]]

    def get(
        self, key: Key, *, consistency: Level | None = None, timeout: Duration | None = None
    ) -> set[Any]:
        """Return the items of ``key`` as a new Python set, which is empty for a missing key.

        Raises:
            ReadFailed, Unavailable: too few owners answered.
            SerializationError: the key holds an ordinary value.
        """
        return self._run(calls.get(self._scope, key, consistency, timeout))

    def contains(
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
        return self._run(calls.contains(self._scope, key, item, consistency, timeout))

    def read(
        self, key: Key, *, consistency: Level | None = None, timeout: Duration | None = None
    ) -> Entry[set[Any]]:
        """Read the set ``key`` like ``get``, but return its metadata as well as its items.

        Returns:
            An ``Entry`` whose ``value`` is the set, and whose ``exists`` is False if the set is
                empty. If ``receipt.sloppy`` is True, too few owners have answered, and items may be
                missing. At ``ANY``, one owner is enough, even if it is cut off: to tell a partial
                set from a whole one, read at ``SLOPPY_QUORUM``.
        """
        return self._run(calls.read(self._scope, key, consistency, timeout))

    def explain(self, key: Key, *, timeout: Duration | None = None) -> dict[str, Any]:
        """Ask each owner of ``key`` what it holds, and repair nothing. Arguments, result and errors
        are those of ``explain`` on a member or client."""
        from dynamokv.api.inspection.explain import explain  # few applications need it

        return self._run(explain(self, key, timeout))

    def add(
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
            self._run(change.in_turn(self._session))

    def discard(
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
            self._run(change.in_turn(self._session))

    def delete(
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
            self._run(change.in_turn(self._session))

    @overload
    def keys(self, prefix: str = "", *, after: Key | None = None) -> Iterator[str]: ...
    @overload
    def keys(self, prefix: bytes, *, after: Key | None = None) -> Iterator[bytes]: ...
    def keys(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[Key]:
        """Iterate over the keys that start with ``prefix`` and have items, in a fixed but unsorted
        order. To resume an iteration, pass the last key that you received as ``after``. The errors
        are those of ``get``."""
        pages = Pages(self._scope, prefix, after)
        return self._paged(pages, partial(calls.page_of_keys, self._scope))

    @overload
    def items(
        self, prefix: str = "", *, after: Key | None = None
    ) -> Iterator[tuple[str, set[Any]]]: ...
    @overload
    def items(
        self, prefix: bytes, *, after: Key | None = None
    ) -> Iterator[tuple[bytes, set[Any]]]: ...
    def items(
        self, prefix: Key = "", *, after: Key | None = None
    ) -> Iterator[tuple[Key, set[Any]]]:
        """Iterate over (key, set) pairs for the keys that ``keys`` yields. Sets are read page by
        page, so the result is not a snapshot."""
        pages = Pages(self._scope, prefix, after)
        return self._paged(pages, partial(calls.page_of_items, self._scope))

    def clear(self, prefix: Key = "") -> int:
        """``delete`` each set whose key starts with ``prefix``, and return their number. Items
        that are added during the call may remain. After an error, call ``clear`` again."""
        pages = Pages(self._scope, prefix, with_hidden=True)
        count = 0
        while not pages.over:
            page = self._run(calls.page_to_clear(self._session, self._scope, pages))
            for key, state in page:
                self.delete(key)
                count += bool(state.adds)
        return count
