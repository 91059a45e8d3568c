"""The blocking ordered bucket. ``python -m tests.api.generate_blocking`` writes its calls."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, overload

from dynamokv.api.blocking import Bucket, CopiedBucket
from dynamokv.api.calls import Key, Level
from dynamokv.api.generics import V
from dynamokv.api.ordered.ranges import RangePages
from dynamokv.api.replies import shown
from dynamokv.util.durations import Duration
from dynamokv.wire.stored.key_kinds import split_item

if TYPE_CHECKING:
    from dynamokv.api.ordered.asynchronous import AsyncOrderedBucket


class OrderedBucket(Bucket[V]):
    """The keys under one partition key, as returned by ``bucket.ordered(key)``. It has all calls of
    a bucket, and lists its keys sorted by their bytes. A key and the partition key may have 1,016
    bytes together. Calls raise ``UpgradeRequired`` while a member runs a release before 0.6."""

    @property
    def asyncio(self) -> AsyncOrderedBucket[V]:
        """An asyncio version of this object, which shares its connection. Its calls can be awaited
        on any event loop, and never block that loop."""
        return super().asyncio._ordered(self._scope)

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
    ) -> Iterator[str]: ...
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
    ) -> Iterator[bytes]: ...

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
    ) -> Iterator[Key]:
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
    ) -> Iterator[tuple[str, V]]: ...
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
    ) -> Iterator[tuple[bytes, V]]: ...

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
    ) -> Iterator[tuple[Key, V]]:
        """Iterate over (key, value) pairs in the order of the keys' bytes. Arguments and errors are
        those of ``keys``."""
        wanted = prefix, start, stop, after, limit, reverse
        return self._paged(RangePages(self._scope, *wanted, consistency, timeout), RangePages.items)

    def estimated_count(self) -> int:
        """Return the number of keys under this partition key, by listing them all. While an owner
        has missed deletes, it may be too high."""
        return self._run(RangePages(self._scope).count())

    def clear(self, prefix: Key = "") -> int:
        """Delete the keys that start with ``prefix``, by default all, and return their number. Keys
        that are written during the call may remain. After an error, call ``clear`` again."""
        return self._run(RangePages(self._scope, prefix).clear(self._session))

    def __reversed__(self) -> Iterator[str]:
        return self.keys(reverse=True)

    def _describe(self) -> str:
        return f"{shown(split_item(self._scope.prefix)[0])!r} in {super()._describe()}"


class CopiedOrderedBucket(OrderedBucket, CopiedBucket):
    """An ordered bucket of the blocking API whose ``get`` uses local copies."""
