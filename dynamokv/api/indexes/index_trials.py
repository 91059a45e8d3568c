"""Tries a bucket object on an index, before its class or its function can make that index wrong.

A process does that once for each class and index, at the first write or query. ``create_index``
does it each time, and also for a bucket without ``type``. No code is read: a class is judged by its
outline (``class_outlines.py``), and then class and function by a sample of the items.

    by fields       the class reads and writes each item again, which must give the same entries
    by a function   the entries that the function gives each item must exist

Rules:
    - An index that is building is not sampled. Its build examines every item, and the items that it
      has left out must be rewritten.
    - An item that the class cannot read proves nothing. A later class may have written it.
    - If the class reads only some items otherwise than they are stored, those are to blame. It may
      then rewrite them, but neither query nor bring a new value into a unique index.
    - The same holds for a class that gives the field a new default, whatever the sample shows. Only
      a new build can tell that no item lacks the field.
    - A writer without a class, or with a wider one than the first, may store other types. So each
      of its values is checked: a UUID as text would hide from queries, and be taken twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import StoredIndex, catalog_in, catalog_name
from dynamokv.api.atomic.ranges import contents_of
from dynamokv.api.indexes.class_outlines import ANY, ClassOutline, FirstOutline, kind_of, outline_of
from dynamokv.api.indexes.index_definitions import keys_in
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.query_hints import in_other_types
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.values import TypedSerializer
from dynamokv.api.transactions.commit import run_step
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.records.keys import split_name
from dynamokv.util.classes import NamedTuple
from dynamokv.util.interrupts import ignoring

SAMPLE_ITEMS: Final = 32
CREATION_SAMPLE_ITEMS: Final = 256
"""The entries and the items that are sampled: at a first use, and by ``create_index``. A caller
waits for the former."""

_NEW_FIELD: Final = (
    "keep the field as it was, and add a new field with a new index; or call drop_index(), "
    "rewrite() and create_index()"
)


class AllowedWrites(Enum):
    """The values that a class may write. It may always delete, and change an expiry."""

    ALL = auto()
    WITHOUT_NEW_KEYS = auto()
    """Only over an item that keeps its keys in the index, as stored or as the class reads them."""
    KEEPING_FIELDS = auto()
    """Only over an item that keeps its keys and its indexed fields, as in an ``update``. A later
    class would read a default for a field that is gone, which the index lacks."""
    WITHOUT_KEYS = auto()
    """Only values that the index leaves out."""
    NONE = auto()


class TrialResult(NamedTuple):
    """What a bucket object may do with an index.

    Attributes:
        problem: the text of the error for a query, and for any other write than ``writes``.
        is_final: the trial had enough to go by, and passed. Any other is repeated now and then.
        kinds: those of the first class, if the bucket object may store others.
    """

    problem: str = ""
    writes: AllowedWrites = AllowedWrites.ALL
    is_final: bool = False
    kinds: dict[str, list[str]] | None = None


def checked_outline(entries: IndexEntries) -> ClassOutline | None:
    """The outline of the bucket object's class; None without one, or for an index by a function.
    Raises ``UsageError`` if no query could use this index with this class."""
    if (outline := _outline(entries)) and (problem := _misfit(entries, outline)):
        raise errors.UsageError(problem)
    return outline


def run_trial(
    session: Access, entries: IndexEntries, stored: StoredIndex, size: int = SAMPLE_ITEMS
) -> Call[TrialResult]:
    """Try the bucket object of these entries on its index, with a sample of this size."""
    if outline := _outline(entries):
        return (yield from _try_class(session, entries, stored, outline, size))
    if entries.index.key is None or not stored.is_complete:
        return TrialResult(is_final=True)
    return (yield from _try_function(session, entries, stored, size))


def find_kinds(entries: IndexEntries, _session: Access) -> Call[TrialResult]:
    """The trial of a bucket object without a class, on an index by fields."""
    unknown = ClassOutline.unknown(entries.index)
    first = yield from FirstOutline(entries.items, entries.index.name).read(unknown)
    return TrialResult(is_final=True, kinds=first.kinds if first else None)


def check_kinds(
    entries: IndexEntries, kinds: dict[str, list[str]], item: bytes, before: bytes, after: bytes
) -> None:
    """Raise ``UsageError`` if a write gives an item a key that the index has as another kind."""
    for path, key in _keys_by_path(entries, after):
        if ANY in (known := kinds[path]) or kind_of(key) in (ANY, *known):
            continue
        is_disguised = any(kind_of(it) in known for it in in_other_types(key))
        if is_disguised and (path, key) not in _keys_by_path(entries, before):
            raise errors.UsageError(
                f"{describe_key(item)} has the field {path!r} as {kind_of(key)}, while "
                f"{entries.index} has it as {' or '.join(known)}, so nothing was written: convert "
                "the value. To change the type, add a new field with a new index"
            )


def _keys_by_path(entries: IndexEntries, content: bytes) -> list[tuple[str, Any]]:
    """The keys that a content has in an index by fields; none if it is odd or empty."""
    paths = [".".join(it) for it in entries.index._paths]
    with ignoring(errors.SerializationError, TypeError, ValueError):
        pairs = keys_in(entries.index, calls.decode(entries.scope, content))
        return [it for first, rest in pairs for it in zip(paths, (first, *rest), strict=True)]
    return []


def _outline(entries: IndexEntries) -> ClassOutline | None:
    typed = entries.items.serializer
    if type(typed) is not TypedSerializer or entries.index.key is not None:
        return None
    return outline_of(typed.value_type.schema, entries.index)


def _subject(entries: IndexEntries) -> str:
    typed = entries.items.serializer
    kind = f" with type={typed.value_type.name}" if type(typed) is TypedSerializer else ""
    return f"{entries.index} does not suit the bucket {entries.items.bucket!r}{kind}"


def _misfit(entries: IndexEntries, outline: ClassOutline) -> str:
    if outline.lacking:
        return (
            f"{_subject(entries)}, whose field {outline.lacking[0]!r} is never stored: keep the "
            "field under that name, and not as an alias, until drop_index(). If several classes "
            "share the bucket, pass their union as type="
        )
    if outline.unsorted:
        return (
            f"{_subject(entries)}, whose field {outline.unsorted[0]!r} is stored as text, and so "
            "would be sorted and found as text: index a field with a number, or use a function"
        )
    return ""


def _try_class(
    session: Access, entries: IndexEntries, stored: StoredIndex, own: ClassOutline, size: int
) -> Call[TrialResult]:
    key = FirstOutline(entries.items, stored.name)
    first = yield from key.read(own)
    if first and (path := own.retyped(first.kinds)):
        return _retyped(entries, own, first.kinds, path)
    if problem := _misfit(entries, own):
        if own.unsorted or not first or not {*own.fields} <= {*first.fields}:
            return TrialResult(problem, AllowedWrites.NONE)
        if all(first.may_omit(it, own) for it in own.lacking):
            return TrialResult(problem, AllowedWrites.ALL, is_final=True)
        return TrialResult(problem, AllowedWrites.KEEPING_FIELDS)
    if first and (dropped := own.dropped_by_member(first)):
        return _dropped(entries, *dropped)
    items = (yield from _sample(session, entries, size))[1] if stored.is_complete else {}
    if not first and (path := own.retyped(kinds := _kinds_in(entries, items))):
        return _retyped(entries, own, kinds, path)
    result = _compare_readings(entries, items)
    if first and result.writes is not AllowedWrites.NONE and (path := own.newly_defaulted(first)):
        result = _defaulted(entries, path)
    if first and any(not {*it} <= {*first.kinds[path]} for path, it in own.kinds.items()):
        result = result._replace(kinds=first.kinds)
    noted = first.with_members_of(own) if first else own
    if noted != first and result.writes is not AllowedWrites.NONE:
        try:
            if not (yield from key.save(noted)):
                return (yield from _try_class(session, entries, stored, own, size))
        except errors.DynamoKVError as error:
            if not error.no_room:  # a full ring has to answer queries, and to take deletes
                raise
            return result._replace(is_final=False)
    return result


def _retyped(
    entries: IndexEntries, own: ClassOutline, kinds: dict[str, list[str]], path: str
) -> TrialResult:
    return TrialResult(
        f"{_subject(entries)}, which stores the field {path!r} as {' or '.join(own.kinds[path])}, "
        f"while the index has it as {' or '.join(kinds[path])}: {_NEW_FIELD}",
        AllowedWrites.NONE,
    )


def _dropped(entries: IndexEntries, path: str, is_renamed: bool) -> TrialResult:
    return TrialResult(
        f"{_subject(entries)}, one of whose classes no longer stores the field {path!r}: "
        f"{_NEW_FIELD}",
        AllowedWrites.NONE if is_renamed else AllowedWrites.KEEPING_FIELDS,
    )


def _defaulted(entries: IndexEntries, path: str) -> TrialResult:
    return TrialResult(
        f"{_subject(entries)}, which has a new default for the field {path!r}, so a query would "
        f"miss the old items that read it: {_NEW_FIELD}",
        AllowedWrites.WITHOUT_NEW_KEYS if entries.is_unique else AllowedWrites.ALL,
    )


def _kinds_in(entries: IndexEntries, items: dict[bytes, bytes]) -> dict[str, list[str]]:
    """``ClassOutline.kinds`` of stored items."""
    kinds = {".".join(path): set[str]() for path in entries.index._paths}
    for item, content in items.items():
        if entries.present_entries(item, content):
            for path, key in _keys_by_path(entries, content):
                kinds[path].add(kind_of(key))
    return {path: sorted(it) for path, it in kinds.items()}


def _compare_readings(entries: IndexEntries, items: dict[bytes, bytes]) -> TrialResult:
    misread = []
    agreements = []  # for each item that has entries
    for item, content in items.items():
        if (as_read := entries.entries_as_read(item, content)) is not None:
            present = entries.present_entries(item, content)
            misread += [item] if as_read != present else []
            agreements += [as_read == present] if present else []
    if not misread:
        return TrialResult(is_final=True)
    problem = (
        f"{_subject(entries)}, which reads other keys from {describe_key(misread[0])} than are "
        "stored, as by a default or a conversion"
    )
    if agreements and not any(agreements):
        return TrialResult(f"{problem}: {_NEW_FIELD}", AllowedWrites.NONE)
    writes = AllowedWrites.WITHOUT_NEW_KEYS if entries.is_unique else AllowedWrites.ALL
    return TrialResult(f"{problem}: call rewrite() on the bucket", writes)


def _try_function(
    session: Access, entries: IndexEntries, stored: StoredIndex, size: int
) -> Call[TrialResult]:
    listed, items = yield from _sample(session, entries, size)
    readable = {item: it for item, it in items.items() if _can_read(entries, it)}
    wanted = {item: entries.present_entries(item, it) for item, it in readable.items()}
    found = yield from _contents(session, entries.scope, [*set[bytes]().union(*wanted.values())])

    def differs(item: bytes, space: Workspace) -> bool:
        """Looks again in a transaction, because a write or a drop may have come in between."""
        catalog = catalog_in(entries.items, space[catalog_name(entries.items)].content)
        content = space[item].content
        if catalog.named(stored.name) != stored or not _can_read(entries, content):
            return False
        if own := entries.present_entries(item, content):
            return not all(entries.points_at(space[it].content, item) for it in own)
        return item in listed and entries.points_at(space[listed[item]].content, item)

    for item, own in wanted.items():
        is_suspect = own - found.keys() if own else item in listed
        scope = entries.scope
        if is_suspect and (yield from run_step(scope, scope.budget_ms, partial(differs, item))):
            cause = f"gets other keys for {describe_key(item)} than the index has"
            break
    else:
        if not (indexed := listed.keys() & items) or indexed & readable.keys():
            return TrialResult(is_final=bool(indexed))
        cause = f"can read none of the indexed items, such as {describe_key(min(indexed))}"
    return TrialResult(
        f"{_subject(entries)}, which {cause}. Its function or its class has changed: undo that, or "
        "create the index under a new name. If neither has, call check_index(name, repair=True)",
        AllowedWrites.WITHOUT_KEYS if not wanted.keys() & listed else AllowedWrites.NONE,
    )


def _can_read(entries: IndexEntries, content: bytes) -> bool:
    with suppress(errors.SerializationError):
        if content:
            calls.decode(entries.items, content)
            return True
    return False


def _sample(
    session: Access, entries: IndexEntries, size: int
) -> Call[tuple[dict[bytes, bytes], dict[bytes, bytes]]]:
    """Items that entries point at, each with its entry; and the contents of these and of further
    items. A small index would be missed by a sample of the items alone."""
    names = yield from _some_names(session, Pages(entries.scope, entries.stem, of_items=True), size)
    pointers = yield from _contents(session, entries.scope, names)
    listed = {entries.item_in(content): entry for entry, content in pointers.items()}
    others = yield from _some_names(session, Pages(entries.items.of_any_kind()), size)
    return listed, (yield from _contents(session, entries.items, [*listed, *others]))


def _some_names(session: Access, pages: Pages, size: int) -> Call[list[bytes]]:
    names: list[bytes] = []
    while len(names) < size and not pages.over:
        names += yield from pages.names(session)
    return names[:: max(1, len(names) // size)][:size]


def _contents(session: Access, scope: Scope, names: Sequence[bytes]) -> Call[dict[bytes, bytes]]:
    keys: list[Any] = sorted({split_name(it)[1] for it in names})
    found: dict[Any, bytes] = yield from contents_of(session, scope.of_any_kind(), keys)
    return {scope.prefix + key: content for key, content in found.items()}
