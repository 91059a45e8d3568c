"""The asyncio ordered bucket. After a change, run ``python -m tests.api.generate_blocking``."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import overload

from dynamokv.api import waiting
from dynamokv.api.asynchronous import AsyncBucket, AsyncCopiedBucket
from dynamokv.api.calls import Key, Level
from dynamokv.api.generics import V
from dynamokv.api.ordered.blocking import OrderedBucket
from dynamokv.api.ordered.ranges import RangePages
from dynamokv.api.replies import shown
from dynamokv.api.ring_level import has_key_kinds, require_key_kinds
from dynamokv.util.durations import Duration
from dynamokv.wire.stored.key_kinds import split_item


class AsyncOrderedBucket(AsyncBucket[V]):
    """The keys under one partition key, as returned by ``bucket.ordered(key)``. It has all calls of
    a bucket, and lists its keys sorted by their bytes. A key and the partition key may have 1,016
    bytes together. Calls raise ``UpgradeRequired`` while a member runs a release before 0.6."""

    @property
    def blocking(self) -> OrderedBucket[V]:
        """A blocking version of this object, for ``def`` handlers and other threads: call its
        methods without ``await``. They raise ``UsageError`` on the event loop's own thread."""
        return super().blocking._ordered(self._scope)

    @overload
    def keys(
        self,
        prefix: str = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[str]: ...
    @overload
    def keys(
        self,
        prefix: bytes,
        *,
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[bytes]: ...

    def keys(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[Key]:
        """Iterate over the keys in the order of their bytes. A range is no snapshot. If the levels
        of reads and writes overlap, it has each key that exists throughout exactly once, and none
        that was deleted before.

        Args:
            prefix: only keys that start with it. If it is bytes, all keys are yielded as bytes.
            start, stop: only keys with ``start <= key < stop``, in either direction.
            after: the last key of the previous page; this one goes on behind it.
            limit: the most keys. You get fewer only at the end of the range.
            reverse: begin with the greatest key.
            consistency, timeout: as for ``get``. The timeout applies to each request.

        Raises:
            ReadFailed, Unavailable: too few owners answered. A range needs owners at every level:
                a majority at ``SLOPPY_QUORUM``, and one at ``ANY``.
        """
        wanted = prefix, start, stop, after, limit, reverse
        return self._paged(RangePages(self._scope, *wanted, consistency, timeout), RangePages.keys)

    @overload
    def items(
        self,
        prefix: str = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[tuple[str, V]]: ...
    @overload
    def items(
        self,
        prefix: bytes,
        *,
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[tuple[bytes, V]]: ...

    def items(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterate over (key, value) pairs in the order of the keys' bytes. Arguments and errors are
        those of ``keys``."""
        wanted = prefix, start, stop, after, limit, reverse
        return self._paged(RangePages(self._scope, *wanted, consistency, timeout), RangePages.items)

    async def estimated_count(self) -> int:
        """Return the number of keys under this partition key, by listing them all. While an owner
        has missed deletes, it may be too high."""
        return await self._run(RangePages(self._scope).count())

    async def clear(self, prefix: Key = "") -> int:
        """Delete the keys that start with ``prefix``, by default all, and return their number. Keys
        that are written during the call may remain. After an error, call ``clear`` again."""
        return await self._run(RangePages(self._scope, prefix).clear(self._session))

    async def _open(self) -> None:
        """Each call comes here first."""
        if not self._session.opened:
            await super()._open()
        if not has_key_kinds(self._session):
            await waiting.run_async(self._session, require_key_kinds(self._session, self._scope))

    def _describe(self) -> str:
        return f"{shown(split_item(self._scope.prefix)[0])!r} in {super()._describe()}"


class AsyncCopiedOrderedBucket(AsyncOrderedBucket, AsyncCopiedBucket):
    """An ordered bucket of the asyncio API whose ``get`` uses local copies."""
