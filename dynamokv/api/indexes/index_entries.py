"""The entries of a secondary index: which ones an item has, and how a write changes them.

An index is stored as ordinary data, so that it is replicated, moved and backed up like any other.
An *entry* is an atomic item in a reserved bucket (``docs/formats/indexes.md``):

    partition key   the bucket, the index, and the value by which a query finds the item
    sort key        the item's sort key in the index, a space, and a tie-breaker from its own key
    value           the stored key of the item

A unique index has no tie-breaker, so two items with the same value compete for one entry.

This module also looks an index up by its name.

A ``KeyCopy`` is the *state* of a key in a transaction: its version, content and expiry. Its
``ttl_ms`` is 0 unless the transaction has set one. ``space[name]`` is the state that the
transaction sees, and adds the key to the transaction's reads. A *storage name* is a key with the
prefix of its bucket.

Rules:
    - A write changes an item and its entries in one transaction (``index_upkeep``).
    - An *odd* item, whose value cannot be indexed, has no entries. A write of such a value is
      refused. An odd item that is stored already can be replaced or deleted, and blocks no write of
      another item. One exception: an item that a bucket object cannot decode keeps its unique
      value, because that object may just have another ``type``.
    - An entry is only a pointer. It counts only if the present value of its item still yields this
      entry. Otherwise it is *stale*. A build may leave a stale entry, but no query shows it, and it
      blocks no unique value.
    - An entry expires a little after its item. The entry is stored on other members, whose clocks
      may differ, and it must not vanish while the item exists.
"""

from __future__ import annotations

from typing import Final

from xxhash import xxh3_128_hexdigest

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import BucketCatalog, StoredIndex, catalogs_of, load
from dynamokv.api.indexes.index_definitions import Index, keys_in
from dynamokv.api.ordered.sort_keys import SortKeyPart, sort_key
from dynamokv.api.plumbing.calls import ITEM, ORDINARY, Call, Scope
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.serializers.key_names import shown, whole_key
from dynamokv.api.serializers.values import CBOR, TypedSerializer
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.limits import DURATION_MS_MAX, KEY_BYTES_MAX
from dynamokv.records.keys import INDEX_BUCKET, atomic_name, split_name
from dynamokv.util.classes import NamedTuple
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt

MARGIN_MS: Final = 5000
"""By this much, an entry outlives its item."""

_TIE_BYTES: Final = 48
"""Entries with equal sort keys are ordered by this much of their items' keys."""

_FIELDS_NEED_CBOR: Final = (
    "an index by fields needs the default serializer, so use that, or an index by a function"
)

NO_ENTRY: Final = KeyCopy(version=1)
"""The state of a deleted entry: it has no content. As in ``pointer_to``, the version is only
provisional, and the commit gives the real one."""


class IndexEntries:
    """The entries of one index of one bucket. Items and entries are given by their storage names.

    Attributes:
        index: the definition.
        items: the options for requests to the indexed bucket.
        scope: the options for requests to the reserved bucket that has all entries.
        stem: what the partition keys of its entries begin with.
    """

    def __init__(self, index: Index, items: Scope) -> None:
        self.index = index
        self.items = whole_bucket(items)
        self.is_unique = index.unique
        self.scope, self.stem = place_of_entries(items, index.name)
        # The settings that decode an item: plain CBOR for an index by fields, and the bucket's own
        # for one by a function, which is ``index.key``.
        self._values = self.scope if index.key is None else self.items
        self._last_under: tuple[str | None, Scope] = None, self.scope

    def under(self, partition_key: SortKeyPart) -> Scope:
        """The settings of the entries with this partition key."""
        # The matches of a query share their partition key, so the last settings are kept.
        encoded = sort_key(partition_key)
        last_encoded, scope = self._last_under
        if last_encoded != encoded:
            scope = self.scope.ordered(self.stem + encoded)
            self._last_under = encoded, scope
        return scope

    def entries_of(self, item: bytes, content: bytes) -> set[bytes]:
        """The entries of an item with this content. Raises ``UsageError`` if it is odd."""
        if not content:
            return set()
        key = b"" if self.is_unique else split_name(item)[1]
        entries = set()
        tie_breaker = key[:_TIE_BYTES].hex() + (
            xxh3_128_hexdigest(key) if len(key) > _TIE_BYTES else ""
        )
        try:
            for partition_key, order in keys_in(self.index, calls.decode(self._values, content)):
                # The space sorts below any further part of a sort key.
                entry = f"{sort_key(order) if order != () else ''} {tie_breaker}"
                entries |= {self.under(partition_key).name(entry)}
        except Exception as error:  # the application's function may raise anything
            raise_interrupt(error)
            raise self._refusal(item, error) from error
        return entries

    def entries_or_empty(self, item: bytes, content: bytes) -> set[bytes]:
        """``entries_of`` for a value that is stored already. An odd item has none."""
        try:
            return self.entries_of(item, content)
        except errors.UsageError:
            return set()

    def entries_as_read(self, item: bytes, content: bytes) -> set[bytes] | None:
        """The entries of an item once the bucket object's class has read it and written it again.
        None if the class cannot do that."""
        try:
            rewritten = calls.encode(self.items, calls.decode(self.items, content))
        except errors.UsageError:
            return None
        return self.entries_or_empty(item, rewritten)

    @property
    def misfit(self) -> str:
        """The start of the error message for a class or function that would make the index
        wrong."""
        typed = self.items.serializer
        kind = f" with type={typed.value_type.name}" if type(typed) is TypedSerializer else ""
        return f"{self.index} does not suit the bucket {self.items.bucket!r}{kind}"

    def _refusal(self, item: bytes, error: Exception) -> errors.UsageError:
        cause = f"{type(error).__name__}: {error}"
        cure = "correct the value, or let the index's function return None for it"
        if self.index.key is None:
            cure = f"correct the value, or set the field to None to leave it out of {self.index}"
            if isinstance(error, errors.SerializationError):
                cause = "it has another serializer"
                cure = _FIELDS_NEED_CBOR
        return errors.UsageError(
            f"the index {self.index.name!r} fails for {describe_key(item)} ({cause}): {cure}"
        )

    def item_in(self, entry_content: bytes) -> bytes:
        """The item that an entry points at."""
        key: bytes = calls.decode(self.scope, entry_content)
        return self.items.prefix + key

    def may_have_outlived_item(self, entry: KeyCopy) -> bool:
        """Whether an entry is about to expire. An entry outlives its item by ``MARGIN_MS``. So it
        is no fault if such an entry points at an item that is gone, or was stored again with other
        keys."""
        # The item expires one margin before the entry. The second margin allows for a clock that
        # is ahead of this one.
        return 0 < entry.expires_ms <= self.scope.clock.wall_ms() + 2 * MARGIN_MS

    def points_at(self, entry_content: bytes, item: bytes) -> bool:
        """Whether an entry exists, and points at this item."""
        return bool(entry_content) and self.item_in(entry_content) == item

    def pointer_to(self, item: bytes, state: KeyCopy) -> KeyCopy:
        """The state of an entry that points at ``item``, given the item's ``state``."""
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
        return item if entry in self.entries_or_empty(item, space[item].content) else None

    def changes(
        self, space: Workspace, item: bytes, after: KeyCopy, *, is_complete: bool
    ) -> dict[bytes, KeyCopy]:
        """The new states of the entries that change with an item. ``is_complete`` says that all
        items have their entries. Otherwise the entries that should stay are read too, and written
        if they are missing. Raises ``UniqueViolation`` or ``UsageError``."""
        before = space[item]
        is_unique = self.is_unique
        changes = {}
        new = old = self.entries_or_empty(item, before.content)
        # A write that changes only the expiry keeps the version, and is allowed for an odd item.
        # But a complete index by a function has no odd items. If the function fails there, the
        # fault is in this process, and the write must raise: otherwise the item would get a new
        # expiry, and its entries would not.
        if after.version != before.version or (is_complete and self.index.key):
            new = self.entries_of(item, after.content)
        keeps_expiry = not after.ttl_ms and after.expires_ms == before.expires_ms
        if is_complete and keeps_expiry and new == old:
            return {}
        for entry in sorted(old - new):
            # A unique entry may point at another item with the same value, and then stays.
            if not is_unique or self.holder_of(space, entry) == item:
                changes[entry] = NO_ENTRY
        for entry in sorted(new):
            pointer = self.pointer_to(item, after)
            if entry in old and keeps_expiry and (is_complete or _serves(space[entry], pointer)):
                continue
            if is_unique and entry not in old:
                self._check_decoding(space, entry, item)
            if not is_unique or (holder := self.holder_of(space, entry)) in (None, item):
                changes[entry] = pointer
            # Another item holds the entry. That is allowed only if this item already had the same
            # value, as a duplicate from before the index was created.
            elif holder and entry not in old:
                raise errors.UniqueViolation(self.index.name, *whole_key(holder))
        return changes

    def _check_decoding(self, space: Workspace, entry: bytes, item: bytes) -> None:
        """Raise ``UsageError`` if the entry points at another item that cannot be decoded for the
        index's function. Without this check, that item would count as odd, and lose its unique
        value."""
        if self.index.key is None or not (pointer := space[entry].content):
            return
        if (other := self.item_in(pointer)) != item and (content := space[other].content):
            try:
                calls.decode(self.items, content)
            except errors.SerializationError as error:
                raise self._refusal(other, error) from error


def _serves(found: KeyCopy, pointer: KeyCopy) -> bool:
    """Whether the entry ``found`` can stay in place of ``pointer``: it points at the same item, and
    lasts long enough. It may expire up to ``MARGIN_MS`` before ``pointer`` would, because it then
    still lasts as long as the item."""
    lasts = not found.expires_ms or 0 < pointer.expires_ms <= found.expires_ms + MARGIN_MS
    return found.content == pointer.content and lasts


class FoundIndex(NamedTuple):
    """An index of a bucket object.

    Attributes:
        stored: the index's definition and state, as the bucket's list of indexes has them.
    """

    entries: IndexEntries
    stored: StoredIndex


def index_named(scope: Scope, name: str, timeout: Duration | None = None) -> Call[FoundIndex]:
    """The stored index with this name, in whatever state, from a fresh read of the bucket's
    *catalog* (its list of indexes). Mistakes in the arguments raise ``UsageError`` at once. An
    unknown name raises it when the returned call runs."""
    check_whole_bucket(scope)
    if not isinstance(name, str):
        raise errors.UsageError(f"pass the name of an index, not {errors.repr_of(name):.60}")

    def find() -> Call[FoundIndex]:
        return index_in((yield from load(scope, timeout)), scope, name)

    return find()


def index_in(catalog: BucketCatalog, scope: Scope, name: str) -> FoundIndex:
    """Like ``index_named``, but with this catalog. A declaration in ``indexes=`` only supplies the
    function of an index, and does not make the index exist."""
    declared = next((it for it in scope.indexes if it.name == name), None)
    stored = catalog.named(name)
    if stored is None or stored.is_dropped:
        kind = errors.UnfinishedIndex if declared else errors.UsageError
        others = ", ".join(repr(it.name) for it in catalog.stored)
        raise kind(
            f"the bucket {scope.bucket!r} has no index {name!r}{others and f', only {others}'}: "
            "call create_index(), which is also the only way to bring back one that was dropped"
        )
    check_declaration(declared, stored, scope)
    index = stored.definition or declared
    assert index is not None  # ``check_declaration`` has raised for a missing function
    return FoundIndex(IndexEntries(index, scope), stored)


def check_declaration(declared: Index | None, stored: StoredIndex, scope: Scope) -> None:
    """Raise ``UsageError`` if a bucket object lacks the function of a stored index. Also raise if
    it declares a different index under the same name, because the application would then rely on an
    index that does not exist."""
    is_by_function = stored.field is None and stored.each is None
    if is_by_function:
        if declared is None or declared.unique != stored.unique:
            unique = ", unique=True" if stored.unique else ""
            raise errors.UsageError(
                f"the bucket {scope.bucket!r} has the index {stored.name!r} by a function, which "
                "this bucket object lacks, so the call was refused: declare it in kv.atomic("
                f"{scope.bucket!r}, indexes=[Index({stored.name!r}, function{unique})])"
            )
    elif declared is not None:
        own = declared.name, declared.field, declared.each, declared.sort_by, declared.unique
        # The first fields of a ``StoredIndex`` are its definition, in this order.
        if own != stored[: len(own)]:
            raise errors.UsageError(
                f"the bucket {scope.bucket!r} stores {stored.definition}, and this bucket object "
                "declares another index of that name, so the call was refused: remove the "
                "declaration, or give it another name"
            )


def whole_bucket(scope: Scope) -> Scope:
    """These options for the whole bucket, even if they come from ``ordered`` and so cover only one
    partition key."""
    prefix = atomic_name(split_name(scope.prefix)[0], b"")
    return scope._replace(prefix=prefix, kind=ORDINARY, key_bytes_max=KEY_BYTES_MAX, intercept=None)


def place_of_entries(scope: Scope, name: str) -> tuple[Scope, str]:
    """The ``scope`` and ``stem`` that ``IndexEntries`` has. They depend only on the bucket and the
    index's name."""
    # Entries take the settings of the internal bucket of catalogs, with another prefix.
    entries = catalogs_of(scope)._replace(prefix=atomic_name(INDEX_BUCKET, b""))
    return entries, sort_key(shown(split_name(scope.prefix)[0]), name)


def check_serializer(scope: Scope, index: Index) -> None:
    """Raise ``UsageError`` for an index by fields in a bucket object without the default
    serializer, because the index could read none of its values."""
    if index.key is None and scope.untyped().serializer is not CBOR:
        raise errors.UsageError(f"{index} cannot read this bucket's values: {_FIELDS_NEED_CBOR}")


def check_whole_bucket(scope: Scope) -> None:
    """Raise ``UsageError`` for a bucket object that cannot query, check, create or drop indexes."""
    if scope.intercept is not None:  # the bucket object belongs to a transaction
        raise errors.UsageError(
            "a transaction cannot query, check or change an index: do that without tx, and pass it "
            "the keys"
        )
    if scope.kind is ITEM:  # it comes from ``ordered``
        raise errors.UsageError(
            "an index covers the items of all partition keys: call this on the bucket, without "
            "ordered(). To search within one partition key, make that the index's partition key too"
        )
