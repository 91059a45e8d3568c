"""Queries of an index: a range of its entries, and then a read of the items that they point at."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, Generic

from dynamokv.api.atomic import calls
from dynamokv.api.atomic.indexes import IndexEntries
from dynamokv.api.atomic.ranges import AtomicRangePages, contents_of
from dynamokv.api.calls import ITEM, Call, Key
from dynamokv.api.generics import V
from dynamokv.api.key_errors import name_key
from dynamokv.api.ordered.sort_keys import SortKeyPart, sort_key
from dynamokv.api.replies import shown
from dynamokv.api.sessions.access import Access
from dynamokv.errors import SerializationError, UsageError, repr_of
from dynamokv.util.durations import Duration
from dynamokv.wire.stored import key_kinds
from dynamokv.wire.stored.keys import split_name

_CURSOR: Final = "ix-"
"""Begins a cursor, so that a key is not taken for one. The rest is hex, which suits a URL."""


class IndexMatch(Generic[V]):
    """One result of ``query``.

    Attributes:
        key, value: the item.
        partition_key: what to pass to ``ordered`` for this item; None for a plain key.
        cursor: pass it as ``after`` to go on behind this item.
    """

    __slots__ = ("cursor", "key", "partition_key", "value")

    def __init__(self, partition_key: Key | None, key: Key, value: V, cursor: str) -> None:
        self.partition_key, self.key, self.value, self.cursor = partition_key, key, value, cursor

    def __repr__(self) -> str:
        under = "" if self.partition_key is None else f"partition_key={self.partition_key!r}, "
        return f"IndexMatch({under}key={self.key!r}, value={self.value!r})"


class QueryPages(AtomicRangePages):
    """One query, and what is left of it. The arguments are those of ``AtomicBucket.query``."""

    def __init__(
        self,
        entries: IndexEntries,
        partition_key: SortKeyPart,
        *,
        prefix: SortKeyPart | None,
        start: SortKeyPart | None,
        stop: SortKeyPart | None,
        after: str | None,
        limit: int | None,
        reverse: bool,
        timeout: Duration | None,
    ) -> None:
        stem = "" if prefix in (None, "") else sort_key(prefix)
        if isinstance(prefix, (str, bytes)):
            stem = stem[:-1]  # without the end of the part, so that longer ones match
        lower, upper = (None if it is None else sort_key(it) for it in (start, stop))
        scope, self._entries = entries.under(partition_key), entries
        super().__init__(
            scope, stem, lower, upper, _entry_key(after), limit, reverse, None, timeout
        )

    def matches(self, session: Access) -> Call[list[IndexMatch[Any]]]:
        """The next page. It may be empty."""
        entries, scope, page = self._entries, self._scope, list[IndexMatch[Any]]()
        pointers = yield from self._contents(session)
        items = {scope.name(key): entries.item_in(it) for key, it in pointers.items()}
        bucket = entries.items._replace(kind=None, budget_ms=scope.budget_ms)
        found = yield from contents_of(
            session, bucket, [split_name(it)[1] for it in items.values()]
        )
        for entry, item in items.items():
            content = found.get(split_name(item)[1], b"")
            if not content or len(page) == self._left:
                continue
            try:
                value = calls.decode(bucket, content)
            except SerializationError as error:
                name_key(error, item)
                raise
            if entries.entry_of(item, content) == entry:
                cursor = _CURSOR + key_kinds.own_key(entry).hex()
                page.append(IndexMatch(*keys_of(item), value, cursor))
        return self._take(page)


def keys_of(name: bytes) -> tuple[Key | None, Key]:
    """The partition key in a storage name, if it has one, and the key."""
    is_item = key_kinds.kind_of(name) is ITEM
    return shown(key_kinds.split_item(name)[0]) if is_item else None, shown(key_kinds.own_key(name))


def _entry_key(cursor: str | None) -> bytes | None:
    if cursor is None or cursor == "":
        return None
    if isinstance(cursor, str) and cursor.startswith(_CURSOR):
        with suppress(ValueError):
            return bytes.fromhex(cursor.removeprefix(_CURSOR))
    raise UsageError(f"after must be the .cursor of the last match, not {repr_of(cursor):.60}")
