"""Listings: the keys of a store or bucket, page by page, and the counts and clears that use them.

Keys come ordered by partition, which is a hash of the key, and then by name. This order is fixed
when the ring is founded. So the last key of a page is enough to resume after it, in any process and
at any time.

The calls are generators that yield requests, and receive their replies. ``scope`` has the settings
of the listed bucket, and ``session`` is the connection to the ring.

Rules:
    - A page has a bounded size, and only a few are read ahead (``read_ahead.py``). So a listing
      needs the same memory for any number of keys.
    - A call that deletes what it lists also lists the keys that have expired by this process's
      clock. For readers whose clocks are behind it, those keys still have their values.
    - A listing shows one kind of key: ordinary ones, the items of ordered buckets, or counters.
    - If an atomic key is listed with several versions (siblings), it is *undecided*: the versions
      are Paxos proposals, and the newest may never be chosen. So the key is read, to learn whether
      it exists. A key that a transaction has locked is read too, or the listing would show an
      insert that is then aborted.
"""

from __future__ import annotations

import sys
from bisect import bisect_left
from functools import partial
from itertools import compress, filterfalse
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.batches import batches
from dynamokv.api.listings.paged import ExpiringPages, Paged, next_expiry_ms
from dynamokv.api.listings.read_ahead import ReadAhead, Span
from dynamokv.api.listings.tallies import tallied
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import ITEM, ORDINARY, Call, Key, Scope, is_shown, writing
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.key_errors import raise_for_page
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.siblings.resolvers import keep_all, latest
from dynamokv.errors import UsageError
from dynamokv.records import key_kinds
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.context import has_context
from dynamokv.records.intents import HELD_MS
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Action

COUNTED: Final = 4096
"""How many keys are listed as a sample, to estimate the number of all keys. The standard error is
then 1.6 %."""

FULL_PAGE_ROWS: Final = 8 * limits.SCAN_PAGE_ITEMS
"""The least that a full page adds to ``Pages.rows``. A full page may show few rows, because it
leaves out deleted ones. An owner reads ``2 * SCAN_PAGE_ITEMS`` rows for a page, and counts four
deleted rows as one."""

_GONE: Final = object()

_ATOMIC: Final = row_keys.atomic_name(b"", b"")[0]
"""The first byte of a storage name is the length of the bucket's name. For an atomic key, this
number is added to it."""


class Pages(ExpiringPages):
    """One listing of keys, and how far it is.

    A *storage name* is the prefix of a bucket, followed by a key. A *row* is the number of a
    partition, followed by a storage name. Members list rows, each with its stored *record* (its
    versions and expiries), but without the values.

    Args:
        prefix: list only the keys that begin with it. If it is bytes, all keys are shown as bytes.
        after: list only the keys that come after this key.
        with_hidden: also list the keys that still store a value, although they have expired, or a
            clear has marked them for deletion.
        of_items: list the items of ordered buckets, whose partition keys begin with ``prefix``.
            Each is shown by its stored key, which has both partition key and sort key.
        spans: list only these ranges of partitions.

    Attributes:
        start: where the next page begins; empty for the first one.
        partitions: the number of partitions of the ring.
        shown: how many keys have been listed that are not hidden.
        hidden: the names that ``names`` has last returned only because of ``with_hidden``.
        rows: about how many rows the members have read so far, also those of deleted keys.

    Raises:
        InvalidKey, KeyTooLarge: one of the arguments is no valid key.
    """

    def __init__(
        self,
        scope: Scope,
        prefix: Key = "",
        after: Key | None = None,
        *,
        with_hidden: bool = False,
        of_items: bool = False,
        spans: list[Span] | None = None,
    ) -> None:
        super().__init__(scope)
        self.start = b""
        self.partitions = self.rows = self.shown = 0
        self.hidden: set[bytes] = set()
        self._is_shown = partial(is_shown, scope)
        self._with_hidden = with_hidden
        self._spans = spans
        self._is_text = isinstance(prefix, str)
        everything = isinstance(prefix, (str, bytes)) and not prefix
        self._prefix = scope.prefix if everything else scope.name(prefix)
        self._kind = ITEM if of_items else scope.kind
        self._stem = self._prefix[len(scope.prefix) :]  # the prefix without the bucket
        if of_items:
            self._prefix = scope.prefix + key_kinds.ITEMS + self._stem[: key_kinds.KEY_BYTES_MAX]
        # The storage name at which the listing begins, and a suffix: b"\0" to leave that name out,
        # or b"" to include it.
        self._first = None if after is None else (scope.name(after), b"\0")
        # The records of the last page by their rows; empty if none of them can expire.
        self._heads: dict[bytes, bytes] = {}
        self._ahead: ReadAhead | None = None
        # The page whose undecided keys are being read. If those reads fail, the next call resumes
        # with this page.
        self._taken: m.Scanned | m.Page | None = None

    def names(self, session: Access, skipped: int = 0) -> Call[list[bytes]]:
        """The storage names of the next page, without their first ``skipped`` bytes. After an
        error, the next call gives the same page."""
        state = session.running().state
        self.partitions = len(state.ring.owners)
        if self._ahead is None:
            self.start = row_keys.partition_range(0)[0]
            if self._first is not None:
                name, suffix = self._first
                self.start = state.ring.locate(name)[0] + suffix
            self._ahead = ReadAhead(self._spans or [(self.start, self.partitions)], self._request)
        if (page := self._taken) is None:
            _, page = yield from self._ahead.next_page()
            self.start = page.following
            # A page that ends inside a partition is full. It may still show few keys, because it
            # leaves out deleted rows.
            is_full = row_keys.is_data_row(page.following)
            self.rows += max(len(page.keys), FULL_PAGE_ROWS if is_full else 0)
            # Leave out the keys of other kinds; ``_kind`` is None if all are wanted. Only the names
            # of items and counters contain ``SEPARATOR``. So if one search of the whole page finds
            # none, the keys need not be checked one by one.
            if self._kind and (self._kind is ITEM or key_kinds.SEPARATOR in b"".join(page.keys)):
                page = self._of_own_kind(page)
        keys = page.keys
        first = row_keys.ROW_PREFIX_BYTES + skipped
        self._heads = {}
        # Some rows may be deleted, expired or undecided.
        if not records.are_lasting(page.records):
            self._taken = page
            keys = yield from self._existing(page)
            self._heads = dict(zip(page.keys, page.records, strict=True))
        self._taken = None
        self.over = self._ahead.over
        self.shown += len(keys)
        self.hidden = set()
        if self._with_hidden and len(keys) < len(page.keys):
            existing = keys
            keys = list(compress(page.keys, map(records.has_value, page.records)))
            self.hidden = {key[first:] for key in set(keys).difference(existing)}
        return [key[first:] for key in keys]

    def _existing(self, page: m.Scanned | m.Page) -> Call[list[bytes]]:
        """The rows of a page for which ``get`` would return a value."""
        exists = [*map(self._is_shown, page.records)]
        # ``with_hidden`` is for calls that delete what they list. They need not read an undecided
        # key, because the delete decides it.
        if not self._with_hidden and _may_be_undecided(page.records):
            undecided = [*compress(range(len(exists)), map(_is_undecided, page.keys, page.records))]
            for start in range(0, len(undecided), limits.CALLS_AT_ONCE):
                part = undecided[start : start + limits.CALLS_AT_ONCE]
                found = yield from together([self._read(page.keys[at]) for at in part])
                for at, done in zip(part, found, strict=True):
                    exists[at] = done.applied  # for a read: whether the key has a value
        return [*compress(page.keys, exists)]

    def _read(self, row: bytes) -> Call[m.AtomicDone]:
        name = row[row_keys.ROW_PREFIX_BYTES :]
        bucket = self._scope._replace(prefix=_bucket_prefix(name)).of_any_kind()
        # ``again`` exempts the read from rate limits, which its page has passed already.
        return ask(bucket, name.removeprefix(bucket.prefix), None, Action.READ, again=True)

    def _of_own_kind(self, page: m.Scanned | m.Page) -> m.Scanned:
        """The page without the keys of other kinds than this listing shows."""
        wanted = [self._is_wanted(key[row_keys.ROW_PREFIX_BYTES :]) for key in page.keys]
        if wanted and not wanted[-1]:
            self.skip_neighbours(page.keys[-1][row_keys.ROW_PREFIX_BYTES :])
        keys = [*compress(page.keys, wanted)]
        found = [*compress(page.records, wanted)]
        return m.Scanned(id=page.id, following=page.following, keys=keys, records=found)

    def _is_wanted(self, name: bytes) -> bool:
        kind = key_kinds.kind_of(name)
        if kind is ITEM and self._scope.kind is not ITEM:
            # A prefix may run past the end of a shorter partition key, into the separator.
            return self._kind is ITEM and key_kinds.split_item(name)[0].startswith(self._stem)
        return kind is self._kind

    def skip_neighbours(self, name: bytes) -> None:
        """Skip the keys that are stored next to this item or counter, if the next page would begin
        among them. For an item, these are the other items of its partition key. For a counter, they
        are the other counters of its bucket."""
        shared = name.removesuffix(key_kinds.own_key(name))
        is_item_or_counter = key_kinds.kind_of(name) is not ORDINARY
        if is_item_or_counter and self.start.startswith(shared, row_keys.ROW_PREFIX_BYTES):
            self.skip_to(row_keys.prefix_range(row_keys.partition_of(self.start), shared)[1])

    def skip_to(self, position: bytes) -> None:
        """Skip the rows before ``position``, which lies further on in the present partition."""
        assert self._ahead is not None
        self._ahead.skip_to(position)

    def keys(self, session: Access) -> Call[list[Key]]:
        """The next page of keys."""
        wall_ms = self._scope.clock.wall_ms()
        keys: list[Any] = yield from self.names(session, len(self._scope.prefix))
        first = row_keys.ROW_PREFIX_BYTES + len(self._scope.prefix)
        as_listed = shown if self._is_text else bytes
        self.expiries = {
            as_listed(row[first:]): expires_ms
            for row, record in self._heads.items()
            if (expires_ms := next_expiry_ms(record, wall_ms))
        }
        try:
            return list(map(bytes.decode, keys)) if self._is_text else keys
        except UnicodeDecodeError:
            return list(map(shown, keys))

    def items(self, session: Access) -> Call[list[tuple[Key, Any]]]:
        """The next page of keys, with their values."""
        keys = yield from self.keys(session)
        found = yield from batches.batch_get(
            session,
            self._scope,
            keys,
            default=_GONE,
            consistency=None,
            timeout=None,
            value_of=self.noting_expiries(),
        )
        raise_for_page(self._scope.prefix, keys, found.errors)
        return [(key, value) for key in keys if (value := found[key]) is not _GONE]

    def _go_back(self, key: Key, count: int) -> None:
        """Let the next page begin with this key, whose result has expired before its use. The
        base class calls this."""
        self._first = (self._scope.name(key), b"")
        self._ahead = None

    def _request(self, start: bytes, until: int) -> m.Scan:
        """The request for the page that begins at the row ``start``, in the partitions below
        ``until``. With ``own=False``, the receiver asks a quorum of the owners."""
        return m.Scan(
            id=0,
            version=0,
            budget_ms=self._scope.budget_ms,
            own=False,
            start=start,
            until=until,
            prefix=self._prefix,
        )


class PartitionKeys(Paged):
    """A listing of the partition keys that have items. Once it has found a partition key, it skips
    the further items of that key."""

    def __init__(self, scope: Scope, prefix: Key) -> None:
        if scope.kind is ITEM:
            raise UsageError("an ordered bucket has one partition key: list those of its parent")
        self._last = b""  # the last partition key of the previous page
        self._pages = Pages(scope, prefix, of_items=True)
        self._is_text = isinstance(prefix, str)

    def keys(self, session: Access) -> Call[list[Key]]:
        """The next page."""
        names = yield from self._pages.names(session)
        self.over = self._pages.over
        found = dict.fromkeys([key_kinds.split_item(name)[0] for name in names])
        found.pop(self._last, None)
        if names:
            self._last = key_kinds.split_item(names[-1])[0]
            self._pages.skip_neighbours(names[-1])
        return [*map(shown, found)] if self._is_text else [*found]


def _may_be_undecided(heads: list[bytes]) -> bool:
    """A quick test of a whole page for siblings, and for keys that a transaction holds. The record
    of a held key has the expiry ``HELD_MS``, which is stored in 6 bytes."""
    return not records.are_single(heads) or HELD_MS.to_bytes(6) in b"".join(heads)


def _is_undecided(row: bytes, record: bytes) -> bool:
    is_atomic = row_keys.is_atomic_row(row) and not row_keys.is_lock_row(row)
    is_single = records.are_single([record])
    return is_atomic and (not is_single or records.last_expiry_ms(record) == HELD_MS)


def buckets(session: Access, scope: Scope, atomic: bool) -> Call[list[Key]]:
    """The names of all ordinary buckets with keys, or of all atomic ones, sorted by their bytes."""
    # A resolver decides which of a key's concurrent versions count. Each bucket's own resolver is
    # unknown here. Most resolvers keep a value even beside a newer delete, as ``keep_all`` does.
    scope = scope._replace(resolver=latest if atomic else keep_all)
    found = yield from bucket_prefixes(session, scope)
    # The transient buckets, such as those of locks and feeds, hold no data of the application.
    of_application = filterfalse(row_keys.is_transient_name, found)
    wanted = [it for it in of_application if (it[0] >= _ATOMIC) == atomic]
    return [shown(bucket) for bucket in sorted(it[1:] for it in wanted) if bucket]


def bucket_prefixes(session: Access, scope: Scope, keys_max: int = sys.maxsize) -> Call[set[bytes]]:
    """The storage prefixes of the buckets that have keys. The search stops after about ``keys_max``
    keys."""
    pages = Pages(scope._replace(prefix=b"").of_any_kind())
    found: set[bytes] = set()
    while not pages.over and keys_max > 0:
        names = yield from pages.names(session)
        keys_max -= len(names)
        found.update(map(_bucket_prefix, names))
        if row_keys.is_data_row(pages.start):
            # The page ended within a bucket of this partition. If it is known, skip the rest.
            prefix = _bucket_prefix(pages.start[row_keys.ROW_PREFIX_BYTES :])
            if prefix in found:
                partition = row_keys.partition_of(pages.start)
                pages.skip_to(row_keys.prefix_range(partition, prefix)[1])
    return found


def _bucket_prefix(name: bytes) -> bytes:
    """The part of a storage name that all keys of its bucket share: a length byte, and the
    bucket's name."""
    return name[: 1 + name[0] % _ATOMIC]


def estimated_count(session: Access, scope: Scope) -> Call[int]:
    """The number of keys, and of the items of ordered buckets.

    The members' own counts cover most partitions (``tallies.py``). In the other partitions, the
    number of keys is estimated from a sample. But all their items are listed, because items are not
    spread evenly: one partition may have any share of them.
    """
    count, spans = yield from tallied(session.running().state, scope)
    if not spans:
        return count
    count += yield from _extrapolated_count(session, scope, spans)
    items = Pages(scope, of_items=True, spans=spans)
    while not items.over:
        yield from items.names(session)
    return count + items.shown


def _extrapolated_count(session: Access, scope: Scope, spans: list[Span]) -> Call[int]:
    """The number of keys in some spans, estimated from those in the first partitions. Hashing
    spreads the keys evenly over all partitions, so any set of partitions is a fair sample."""
    pages = Pages(scope, spans=spans)
    partitions = [it for start, until in spans for it in range(row_keys.partition_of(start), until)]
    count = 0
    while not pages.over:
        count += len((yield from pages.names(session)))
        reached = row_keys.partition_of(pages.start)
        if count >= COUNTED and pages.start == row_keys.partition_range(reached)[0]:
            return round(count * len(partitions) / bisect_left(partitions, reached))
    return count


def clear_bucket(session: Access, scope: Scope, prefix: Key = "") -> Call[int]:
    """Delete the keys of an ordinary bucket that have this prefix. Returns their number."""
    count = 0
    for pages in (yield from pages_to_clear(session, scope, prefix)):
        count += yield from _delete_all(session, scope, pages)
    return count


def pages_to_clear(session: Access, scope: Scope, prefix: Key) -> Call[list[Pages]]:
    """What a clear deletes: the keys with this prefix, and without a prefix also all items.

    A prefix never selects partition keys, because "1" would select "10" and "17" too. If a
    partition key begins with the prefix, this raises ``UsageError``, because the caller may expect
    the items of that partition key to be deleted.
    """
    keys = Pages(scope, prefix, with_hidden=True)
    if not prefix:
        return [keys, Pages(scope, with_hidden=True, of_items=True)]
    listed = PartitionKeys(scope, prefix)
    while not listed.over:
        if found := (yield from listed.keys(session)):
            raise UsageError(
                f"nothing was deleted, because the partition key {found[0]!r} begins with "
                f"{prefix!r}, and a prefix selects only plain keys: delete the items of one "
                "partition key with ordered(partition_key).clear(), and these plain keys with "
                f"batch_delete(keys({prefix!r}))"
            )
    return [keys]


def _delete_all(session: Access, scope: Scope, pages: Pages) -> Call[int]:
    # ``of_any_kind`` takes the keys as they are stored, which is how items are listed.
    options = writing(scope.of_any_kind())
    count = 0
    while not pages.over:
        # Several pages make one batch, whose requests are then full, and cost less for each key.
        keys: list[bytes] = []
        hidden: set[bytes] = set()
        while not pages.over and len(keys) < limits.BATCH_ITEMS_MAX - FULL_PAGE_ROWS:
            keys += yield from pages.names(session, len(scope.prefix))
            hidden |= pages.hidden
        receipts = yield from batches.batch_delete(session, options, keys, timeout=None)
        receipts.raise_for_errors()
        # A delete that leaves a set in place returns a token without a context.
        count += sum(has_context(it.context) for key, it in receipts.items() if key not in hidden)
    return count
