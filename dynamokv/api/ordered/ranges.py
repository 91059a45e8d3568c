"""Range queries: the items of an ordered bucket, page by page.

The *items* of an ordered bucket share a partition key, so they have the same owners, and are sorted
by their *sort keys*. An iterator calls ``keys`` or ``items`` for each page, until ``over`` is set.
These methods are generators that yield requests, and receive their replies.

Rules:
    - A page is fetched in two steps. The owners list the sort keys, and an ordinary batch then
      reads those keys. Without that read, an owner that has missed a delete would bring the item
      back. An owner that holds a read lease is known to have missed no write. So it sends the
      records along, which saves the second step.
    - Pages follow each other until the caller has its ``limit``, or the range ends. So deleted
      items never cause a short result.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from copy import copy
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.batches import batches
from dynamokv.api.listings.paged import ExpiringPages
from dynamokv.api.ordered.sort_keys import is_sort_key
from dynamokv.api.plumbing.calls import Call, Key, Level, Scope, is_shown, writing
from dynamokv.api.plumbing.key_errors import raise_for_page
from dynamokv.api.plumbing.record_reads import read_records
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.receipts import BatchResult
from dynamokv.api.serializers.key_names import shown
from dynamokv.errors import InvalidKey, UsageError, repr_of
from dynamokv.records.keys import end_of_prefix
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.ranges import ListRange, RangeListed

FIRST_PAGE_ITEMS: Final = 32
"""Without a limit, pages begin at this size, and double. So ``next(bucket.items())`` is cheap."""

GONE: Final = object()
"""What the read of a page returns for a key that was listed but has no value."""


class RangePages(ExpiringPages):
    """One range, and what is left of it. The arguments are those of ``OrderedBucket.keys``.

    A query of an index sets ``_is_unchecked``, to have ``_check_bounds`` see its first page.
    """

    _is_unchecked = False

    def __init__(
        self,
        scope: Scope,
        prefix: Key = "",
        start: Key | None = None,
        stop: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
        through: Key | None = None,
    ) -> None:
        if type(reverse) is not bool:
            raise UsageError(f"reverse must be True or False, not {repr_of(reverse)}")
        if limit is not None and (type(limit) is bool or not isinstance(limit, int) or limit < 0):
            raise UsageError(
                f"limit must be an int of 0 or more, or None for all, not {repr_of(limit)}"
            )
        if consistency is not None or timeout is not None:
            level = scope.level_of(consistency)
            budget_ms = scope.budget_of(timeout)
            scope = scope._replace(level=level, budget_ms=budget_ms)
        super().__init__(scope)
        self._reverse = reverse
        self._is_text = isinstance(prefix, str)
        self._left = sys.maxsize if limit is None else int(limit)  # results still to hand out
        self._page_items = FIRST_PAGE_ITEMS if limit is None else int(limit)
        # Sort keys with start <= key < stop are left. An empty stop is no bound.
        self._start = self._bound("start", start)
        self._stop = self._bound("stop", stop)
        if last := self._bound("through", through):
            if stop is not None:
                raise UsageError(
                    "a range has one end: pass stop to exclude it, or through to include it"
                )
            # If ``through`` comes from ``sort_key``, the range includes the keys that add further
            # parts: ``through=sort_key(day)`` includes ``sort_key(day, id)``.
            self._stop = end_of_prefix(last) if is_sort_key(last) else last + b"\0"
        # ``start == stop`` is a valid, empty range. But with ``through``, ``_stop`` lies just
        # beyond the last included key, so a start that equals ``_stop`` is above ``through``.
        if self._stop and (self._start >= self._stop if last else self._start > self._stop):
            raise UsageError(
                f"{crossed_bounds(start, stop, through)}. Keys sort as text; for numbers, use "
                "sort_key() or --sort-key"
            )
        self.over = limit == 0
        if stem := self._bound("prefix", prefix):
            self._narrow(stem, end_of_prefix(stem))
        if cursor := self._bound("after", after):
            self._go_on_after(cursor)

    def keys(self, session: Access) -> Call[list[Key]]:
        """The next page of sort keys. It may be empty. A key is listed as ``doubtful`` if some
        owner lacks it, or has siblings of it. Only those keys are read, to learn whether they
        exist. The listing has no expiry times, so a key that expires after its page was listed is
        still handed out."""
        scope = self._scope
        listed = yield from self._list(scope.clock.wall_ms())
        names = [scope.prefix + key for key in listed.doubtful]
        found = yield from read_records(session, scope, names, scope.level)
        # ``[0]`` is the record, and ``is_shown`` says whether ``get`` would return a value for it.
        gone = {key for key in listed.doubtful if not is_shown(scope, found[scope.prefix + key][0])}
        return self._take(self._shown([key for key in listed.sort_keys if key not in gone]))

    def items(self, session: Access) -> Call[list[tuple[Key, Any]]]:
        """The next page of sort keys, with their values."""
        listed = yield from self._list(self._scope.clock.wall_ms(), with_records=True)
        keys = self._shown(listed.sort_keys)
        # An owner with a read lease has sent the records of the first few keys. The rest are read.
        known = dict(zip(keys, listed.records, strict=False))
        found = yield from batches.batch_get(
            session,
            self._scope,
            keys,
            default=GONE,
            consistency=None,
            timeout=None,
            value_of=self.noting_expiries(),
            known=known,
        )
        return self._take_items(keys, found)

    def count(self, session: Access) -> Call[int]:
        """The number of keys."""
        count = 0
        while not self.over:
            count += len((yield from self.keys(session)))
        return count

    def clear(self, session: Access) -> Call[int]:
        """Delete all items, and return their number. A second pass deletes the items that are
        hidden from this process by its clock or its resolver, but that others may still see."""
        count = 0
        hidden = copy(self)
        while not self.over:
            count += yield from self._delete(session, (yield from self.keys(session)))
        # At the time 0 nothing has expired, and no listed key is read to see whether it exists.
        while not hidden.over:
            yield from self._delete(session, (yield from hidden._list(wall_ms=0)).sort_keys)
        return count

    def _delete(self, session: Access, keys: Sequence[Key]) -> Call[int]:
        options = writing(self._scope)
        (yield from batches.batch_delete(session, options, keys, timeout=None)).raise_for_errors()
        return len(keys)

    def _list(self, wall_ms: int, *, with_records: bool = False) -> Call[RangeListed]:
        """Ask the owners for the next page, and move past it. They leave out the keys that have
        expired at ``wall_ms``."""
        request = ListRange(
            id=0,
            version=0,
            budget_ms=self._scope.budget_ms,
            level=self._scope.level,
            names=[self._scope.prefix],
            start=self._start,
            stop=self._stop,
            reverse=self._reverse,
            limit=min(self._page_items, limits.RANGE_ROWS_MAX),
            wall_ms=wall_ms,
            with_records=with_records,
        )
        reply = yield request
        if type(reply) is not RangeListed:
            raise error_of(reply)
        if self._is_unchecked:
            yield from self._check_bounds(request, reply.sort_keys)
            self._is_unchecked = False
        # Pages grow even if the caller gave a limit, because a stale owner may list thousands of
        # deleted keys before the next item.
        self._page_items = max(self._page_items, 2 * len(reply.sort_keys))
        if reply.cursor:
            self._go_on_after(reply.cursor)
        else:
            self.over = True
        return reply

    def _check_bounds(self, request: ListRange, keys: list[bytes]) -> Call[None]:
        """A subclass that sets ``_is_unchecked`` may examine the first request and its keys."""
        yield from ()

    def _take(self, page: list[Any]) -> list[Any]:
        """Cut a page to what is left of the caller's limit, and count it against that."""
        del page[self._left :]
        self._left -= len(page)
        self.over |= not self._left
        return page

    def _take_items(self, keys: list[Key], found: BatchResult[Any]) -> list[tuple[Key, Any]]:
        # A page may have keys beyond the caller's limit. The errors of those keys are not raised.
        errors = found.errors
        keys = self._take([it for it in keys if found.get(it) is not GONE])
        raise_for_page(self._scope.prefix, keys, errors)
        return [(key, found[key]) for key in keys]

    def _shown(self, keys: list[bytes]) -> list[Key]:
        """The keys as the caller gets them: as ``str`` if ``prefix`` was a ``str`` and the key is
        valid UTF-8, and otherwise as ``bytes``."""
        return [*map(shown, keys)] if self._is_text else [*keys]

    def _go_back(self, key: Key, count: int) -> None:
        """Let the next page begin with this key, whose result has expired before its use. ``count``
        results of the last page were not handed out."""
        first = key.encode() if isinstance(key, str) else key
        if self._reverse:
            self._stop = first + b"\0"
        else:
            self._start = first
        self._left += count

    def _go_on_after(self, sort_key: bytes) -> None:
        if self._reverse:
            self._narrow(start=b"", stop=sort_key)
        else:
            self._narrow(start=sort_key + b"\0", stop=b"")

    def _narrow(self, start: bytes, stop: bytes) -> None:
        """Intersect the rest of the range with this one. An empty ``stop`` is no bound."""
        self._start = max(self._start, start)
        self._stop = min(self._stop or stop, stop or self._stop)
        self.over |= b"" < self._stop <= self._start

    def _bound(self, argument: str, key: Key | None) -> bytes:
        """A checked argument; empty if it sets no bound."""
        if key is None and argument != "prefix":
            return b""
        if not isinstance(key, (str, bytes)):
            raise InvalidKey(
                f"{argument} must be str or bytes, not {type(key).__name__}: pass a key of the "
                "bucket, or one from dynamokv.sort_key()"
            )
        if not key and argument in ("stop", "through"):
            raise InvalidKey(
                f"{argument} is empty, and no key is below that: pass None for no bound"
            )
        if not key:
            return b""
        return self._scope.name(key)[len(self._scope.prefix) :]


def crossed_bounds(start: object, stop: object, through: object) -> str:
    """The message for a range that begins above its end."""
    end = f"stop={stop!r}" if through is None else f"through={through!r}"
    return f"start={start!r} is above {end}: start is the lower bound, also with reverse=True"
