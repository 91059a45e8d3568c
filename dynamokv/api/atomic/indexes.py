"""Secondary indexes of atomic buckets: their entries, and the writes that keep them.

An *entry* is an atomic item in a reserved bucket, whose value is the stored key of the indexed item
(``docs/formats/transactions.md``).

Rules:
    - A write changes an item and its entries in one transaction.
    - The writes of one item by one handle take turns, so that they keep their order.
    - An entry is only a pointer. It counts if the present value of its item has this very entry. So
      one that is *stale*, after a write without the index, neither shows nor blocks anything.
    - An entry expires a little after its item, because other members keep its time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final, Generic

from xxhash import xxh3_128_hexdigest

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.commit import run_step
from dynamokv.api.atomic.queueing import TransactionTurn
from dynamokv.api.atomic.workspace import KeyCopy, Workspace
from dynamokv.api.calls import ITEM, Call, Scope
from dynamokv.api.generics import V
from dynamokv.api.key_errors import describe_key
from dynamokv.api.ordered.sort_keys import SortKeyPart, sort_key
from dynamokv.api.replies import key_and_bucket, shown
from dynamokv.api.sessions.access import Access
from dynamokv.api.values import CBOR
from dynamokv.limits import DURATION_MS_MAX
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire.messages.atomic import Action, AtomicDone, AtomicRequest
from dynamokv.wire.stored.keys import INDEX_BUCKET, atomic_name, split_name

MARGIN_MS: Final = 5000
"""By this much, an entry outlives its item."""

_TIE_BYTES: Final = 48
"""Entries with equal sort keys are ordered by this much of their items' keys."""

NO_ENTRY: Final = KeyCopy(version=1)
"""The state of a deleted entry."""


class Index(Generic[V]):
    """A secondary index, for ``kv.atomic(name, indexes=[...])``.

    Args:
        name: what ``query`` and ``check_index`` call it.
        key: takes a value, and returns its partition key, or the tuple of its partition key and its
            sort key. Each may be anything that ``sort_key`` takes. With None for either, the index
            leaves the item out. The result must depend on the value alone.
        unique: a write raises ``UniqueViolation`` if another item has the same result.
    """

    def __init__(self, name: str, key: Callable[[V], object], *, unique: bool = False) -> None:
        if not isinstance(name, str) or not name or not callable(key) or type(unique) is not bool:
            raise errors.UsageError(
                "an index takes a name, a function, and True or False for unique, as in "
                "Index('email', lambda user: user['email'], unique=True)"
            )
        self.name, self.key, self.unique = name, key, unique

    def __repr__(self) -> str:
        return f"Index({self.name!r}, unique={self.unique})"


class IndexEntries:
    """The entries of one index of one bucket. Items and entries are given by their storage names.

    Attributes:
        items, scope: the settings of the bucket, and those of all entries.
        stem: what the partition keys of its entries begin with.
    """

    def __init__(self, index: Index, items: Scope) -> None:
        self._index, self.items, self.is_unique = index, items, index.unique
        self.scope = items._replace(prefix=atomic_name(INDEX_BUCKET, b""), serializer=CBOR)
        self.stem = sort_key(shown(split_name(items.prefix)[0]), index.name)

    def under(self, partition_key: SortKeyPart) -> Scope:
        """The settings of the entries with this partition key."""
        return self.scope.ordered(self.stem + sort_key(partition_key))

    def entry_of(self, item: bytes, content: bytes) -> bytes | None:
        """The entry that an item with this content should have. Raises ``UsageError``."""
        try:
            keys = self._index.key(calls.decode(self.items, content)) if content else None
            return self._named(item, keys)
        except Exception as error:  # the application's function may raise anything
            raise_interrupt(error)
            raise errors.UsageError(
                f"the index {self._index.name!r} fails for "
                f"{describe_key(item)} ({type(error).__name__}: {error}): "
                "correct the value, or let the index's function return None for it"
            ) from error

    def _named(self, item: bytes, keys: Any) -> bytes | None:
        if isinstance(keys, tuple) and len(keys) != 2:
            raise TypeError("a tuple must be (partition key, sort key); each may be a tuple too")
        partition_key, order = keys if isinstance(keys, tuple) else (keys, ())
        if partition_key is None or order is None:
            return None
        key = b"" if self.is_unique else split_name(item)[1]
        tie = key[:_TIE_BYTES].hex() + (xxh3_128_hexdigest(key) if len(key) > _TIE_BYTES else "")
        # The space sorts below any further part of a sort key.
        return self.under(partition_key).name(f"{sort_key(order) if order != () else ''} {tie}")

    def item_in(self, entry_content: bytes) -> bytes:
        """The item that an entry points at."""
        key: bytes = calls.decode(self.scope, entry_content)
        return self.items.prefix + key

    def pointer_to(self, item: bytes, state: KeyCopy) -> KeyCopy:
        """The state of the entry of an item in this state."""
        return KeyCopy(
            version=1,
            content=calls.encode(self.scope, split_name(item)[1]),
            expires_ms=state.expires_ms and state.expires_ms + MARGIN_MS,
            ttl_ms=state.ttl_ms and min(state.ttl_ms + MARGIN_MS, DURATION_MS_MAX),
        )

    def holder_of(self, space: Workspace, entry: bytes) -> bytes | None:
        """The item of an entry; None if the entry is missing or stale."""
        if not (content := space[entry].content):
            return None
        item = self.item_in(content)
        return item if self.entry_of(item, space[item].content) == entry else None

    def changes(self, space: Workspace, item: bytes, after: KeyCopy) -> dict[bytes, KeyCopy]:
        """The new states of the entries that change with an item. Raises ``UniqueViolation``."""
        before, is_unique, changes = space[item], self.is_unique, {}
        old, new = None, self.entry_of(item, after.content)
        with suppress(errors.UsageError):  # or a value from before the index could not be replaced
            old = self.entry_of(item, before.content)
        if old and old != new and (not is_unique or self.holder_of(space, old) == item):
            changes[old] = NO_ENTRY
        if new and (new != old or after.ttl_ms or after.expires_ms != before.expires_ms):
            if is_unique and (holder := self.holder_of(space, new)) and holder != item:
                raise errors.UniqueViolation(self._index.name, *key_and_bucket(holder))
            changes[new] = self.pointer_to(item, after)
        return changes


class IndexedWrites:
    """Intercepts the writes of a bucket. ``indexes`` has its indexes by name."""

    def __init__(self, scope: Scope, indexes: Iterable[Index], session: Access) -> None:
        if scope.evict:
            raise errors.UsageError("an eviction would leave entries behind: drop evict or indexes")
        self._scope, self._session = scope, session
        self.indexes: dict[str, IndexEntries] = {}
        for index in indexes if isinstance(indexes, Iterable) else [None]:
            if not isinstance(index, Index):
                raise errors.UsageError(
                    "indexes must be a list of dynamokv.Index(name, key), not "
                    f"{errors.repr_of(indexes):.80}"
                )
            if index.name in self.indexes:
                raise errors.UsageError(f"two indexes are called {index.name!r}: rename one")
            self.indexes[index.name] = IndexEntries(index, scope)

    def __call__(self, request: AtomicRequest, timeout: Duration | None) -> Call[AtomicDone] | None:
        """``Scope.intercept``."""
        return None if request.action == Action.READ else self._write(request, timeout)

    def _write(self, request: AtomicRequest, timeout: Duration | None) -> Call[AtomicDone]:
        with TransactionTurn(self._session, timeout, request.names[0]) as turn:
            done, space = yield from run_step(
                self._scope, request.budget_ms, lambda it: (self.answer(it, request), it), turn
            )
        if done.applied and request.action != Action.TOUCH:
            return done._replace(version=space.versions[request.names[0]])
        return done

    def answer(self, space: Workspace, request: AtomicRequest) -> AtomicDone:
        """The step of a request in a transaction. If it raises, it has written nothing."""
        item = request.names[0]
        done, after = space.decide(request)
        if after is not None:
            changes = {item: after}
            for entries in self.indexes.values():
                changes |= entries.changes(space, item, after)
            space.writes |= changes
        return done


def with_indexes(scope: Scope, indexes: Iterable[Index], session: Access) -> Scope:
    """These settings, for a bucket with these indexes."""
    writes = IndexedWrites(scope, indexes, session)
    return scope._replace(intercept=writes) if writes.indexes else scope


def entries_named(scope: Scope, name: str) -> IndexEntries:
    """One of the indexes of a bucket. Raises ``UsageError``."""
    if not isinstance(scope.intercept, IndexedWrites | None):
        raise errors.UsageError(
            "a transaction cannot query or check an index: do that without tx, and pass it the keys"
        )
    if scope.kind is ITEM:
        raise errors.UsageError(
            "an index covers the items of all partition keys: call this on the bucket, without "
            "ordered(). To search within one partition key, make that the index's partition key too"
        )
    if not isinstance(name, str):
        raise errors.UsageError(f"pass the name of an index, not {errors.repr_of(name):.60}")
    declared = scope.intercept.indexes if scope.intercept else {}
    if name not in declared:
        raise errors.UsageError(
            f"this bucket object has the indexes {[*declared]}, and not {name!r}: declare it in "
            "kv.atomic(name, indexes=[...])"
        )
    return declared[name]
