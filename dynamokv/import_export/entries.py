"""Entries: the form of a key in an exported file, and their conversion from and to rows.

::

    {"bucket": "carts", "key": "ada", "value": ["tea"], "expires": "2026-12-20T12:00:00.000+00:00"}

``bucket`` and ``expires`` are left out if there is none; ``"atomic": true`` marks an atomic key,
``"set": true`` a set of ``kv.sets``, and ``"evict": true`` a value that may be evicted. An import
also takes ``ttl``, in seconds. A value is in its *plain form*: a type that JSON lacks has a tag, as
in ``{"$tuple": [1, 2]}``. A value that another serializer has made is ``{"$stored": base64}``.

An ordered item has ``partition_key`` and ``sort_key`` in place of ``key``. A counter has
``"counter": true``, and its count as the value. An entry with ``"indexes": true`` has no key, and
the ``definitions`` of its bucket's stored indexes as the value.

A *row* is a key as the ring stores it: a *storage name* (the bucket and the key, as bytes) and a
*record* (the encoded versions of its value). A ``Scope`` holds the settings of a handle that turn
one form into the other: its bucket, its serializer and its clock.

Rules:
    - A key has an entry for each of its *siblings*, the versions that concurrent writes have left
      (``siblings.py``). The siblings of a set or a counter are merged.
    - ``"deleted": true`` marks a delete. A delete is exported only if it is the newest sibling,
      because it then hides the other siblings from the resolver ``latest``. An older delete affects
      no read.
    - An unknown field is refused, so that a misspelt ``ttl`` does not make a key permanent.
    - A ``ttl`` that looks like a date is refused. As a duration, it would keep a key for decades.
    - An import that is given a bucket writes only to that bucket. It refuses an entry that names
      another bucket.
    - An import must accept every entry that an export has written, but an import also limits the
      size of an entry. So a value that the default serializer could not store is exported as
      ``$stored``. A set that exceeds the size limit of a value is exported as several siblings.
"""

from __future__ import annotations

import re
import reprlib
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import chain
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.bucket_catalog import catalog_name
from dynamokv.api.plumbing.calls import Scope, milliseconds
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value, evictable_value
from dynamokv.api.sets import stored as stored_sets
from dynamokv.bulk import counters, definitions, sets
from dynamokv.bulk.bucket_scope import bucket_scope
from dynamokv.bulk.plain_values import JSON_TYPES, plain, stored, stored_in, value_of
from dynamokv.bulk.ring_rows import single_version, split_prefix
from dynamokv.bulk.saved_records import DELETED, check_limits, copied_versions
from dynamokv.causality.vector_clock import Version
from dynamokv.errors import SerializationError, UsageError, ValueTooLarge
from dynamokv.import_export.advice import NeedsOption
from dynamokv.records import evictable
from dynamokv.records.key_kinds import KeyKind, kind_of, own_key, split_item
from dynamokv.records.keys import is_atomic_name
from dynamokv.records.part_names import PARTS_BUCKET
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.atomic import VALUE

FIELDS: Final = ("bucket", "key", "value", "expires", "ttl", "atomic", "set")
"""The fields that an entry may have in any file format."""

ITEM_FIELDS: Final = ("partition_key", "sort_key")
"""What an ordered item has in place of ``key``."""

_ALL_FIELDS: Final = (*FIELDS, *ITEM_FIELDS, "counter", "evict", "sibling", "deleted")
"""The fields in JSON and CBOR. In CSV, columns named like the last three are ordinary data."""

_FLAGS: Final = frozenset(("atomic", "set", "counter", "evict", "deleted", "indexes"))
_KNOWN: Final = frozenset(_ALL_FIELDS)
_NOT_OF_ITEMS: Final = ("key", "set", "counter")
_NOT_OF_COUNTERS: Final = ("atomic", "set", "evict", "sibling", "deleted")

NO_TTL: Final = -1
"""What Redis reports as the ``ttl`` of a key without an expiry."""

UNIX_SECONDS_MIN: Final = 10**9
"""The year 2001 as a Unix time, and 31 years as a duration."""

DATE_YEARS_AHEAD: Final = 20
"""A ``ttl`` is not mistaken for a Unix time if, read as a date, it lies more than this many years
ahead. A value such as 9999999999 means "for ever", whether it is a date or a duration."""

_YEAR_SECONDS: Final = 365 * 86_400

ITEMS_MAX: Final = 3 * limits.VALUE_BYTES_MAX
"""The most items in all lists and dicts of an entry. The plain form can have more items than the
stored value has bytes: with its type tags, ``{b"": 0}`` has five items for three bytes."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_LAST_MS: Final = (datetime.max.replace(tzinfo=UTC) - _EPOCH) // _MILLISECOND
"""The end of the year 9999. A later expiry has no ``datetime``, and is exported as this time."""


class Foreign(NamedTuple):
    """Wraps a value that another program has written. Only the known type tags are converted, so a
    dict such as ``{"$ref": "a"}`` stays a dict."""

    value: Any


class Decoded(NamedTuple):
    """Wraps a value that already has its final types. No part of it is read as a type tag."""

    value: Any


class ImportedRow(NamedTuple):
    """A storage name and its record. ``is_stated`` tells whether the entry or an option has said
    which kind of key this is, such as atomic or a set. If it is false, the key is ordinary by
    default."""

    name: bytes
    record: bytes
    is_stated: bool


# --- from the ring --------------------------------------------------------------------------------


def entries_of(
    scope: Scope, name: bytes, record: bytes, types: frozenset[type]
) -> list[dict[str, Any]]:
    """The entries of a key, oldest sibling first. There are none if all its values are deleted or
    have expired, and for an empty set. ``types`` are the types that the file's format has, and that
    so need no tag."""
    # A *catalog* is the internal key that defines the indexes of one bucket.
    if name.startswith(definitions.CATALOGS):
        with suppress(UsageError):  # a catalog that cannot be read is exported as it is
            bucket, catalog = definitions.definitions_in(name, record)
            place = {"bucket": plain(bucket, types)} if bucket else {}
            value = [*map(definitions.exported, definitions.living(catalog))]
            return [place | {"value": value, "indexes": True}] if value else []
    wall_ms = scope.clock.wall_ms()
    place = _place_of(name, types)
    if kind_of(name) is KeyKind.COUNTER:
        if (count := counters.count_in(name, record, wall_ms)) is None:
            return []
        return [place | {"value": count.value} | expiry_field(count.expires_ms) | {"counter": True}]
    # For a set, this is the merge of its siblings.
    merged = sets.set_of(record, wall_ms)
    siblings = list[dict[str, Any]]()
    for version in copied_versions(record, merged, wall_ms):
        if merged and stored_sets.is_set(version.value):
            for items in sets.parts_of(merged.state.items):
                value = _plain_set(scope, items, types)
                siblings.append({"value": value} | expiry_field(merged.expires_ms) | {"set": True})
        elif not version.tombstone:
            siblings.append(_fields_of(scope, version, is_atomic_name(name), types))
        elif siblings:  # a delete, which needs an entry only if it hides older siblings
            siblings.append({"value": None, "deleted": True})
    if len(siblings) == 1:
        return [place | siblings[0]]
    return [
        place | {"sibling": [number, len(siblings)]} | fields
        for number, fields in enumerate(siblings, 1)
    ]


type OnFirst = Callable[[dict[str, Any]], object] | None


class FirstEntry:
    """Shows a callback the first entry of an import that has not expired."""

    def __init__(self, on_first: OnFirst) -> None:
        self._on_first = on_first

    def offer(self, name: bytes, record: bytes) -> None:
        """Take the next row. The store's serializer is not used, so that no pickle is loaded."""
        if not self._on_first or name.startswith(definitions.CATALOGS):
            return
        if entries := entries_of(Scope(), name, record, JSON_TYPES):
            self._on_first(entries[0])
            self._on_first = None


def _fields_of(
    scope: Scope, version: Version, atomic: bool, types: frozenset[type]
) -> dict[str, Any]:
    """The fields for a value that is no set."""
    try:
        value = plain(_importable(scope, _decoded(scope, version.value, atomic)), types)
    except SerializationError, TypeError:
        value = stored(version.value.removeprefix(evictable.HEADER))
    found = {"value": value} | expiry_field(version.expires_ms)
    if version.value.startswith(evictable.KINDS if atomic else evictable.HEADER):
        found["evict"] = True
    return found | {"atomic": True} if atomic else found


def _plain_set(scope: Scope, items: list[bytes], types: frozenset[type]) -> Any:
    """The plain form of a set. If any item has no plain form, all items are exported as their
    stored bytes."""
    try:
        values = [*dict.fromkeys(decode_value(data, scope.serializer) for data in items)]
        _importable(scope, values)
        if set in types and {*map(type, values)} <= types:
            return set(values)
        return {"$set": [plain(it, types) for it in values]}
    except SerializationError, TypeError:
        return {"$set": [*map(stored, items)]}


def _importable(scope: Scope, value: Any) -> Any:
    """The value, if an import takes its plain form. Raises ``SerializationError`` otherwise.

    A custom serializer can store values that the default one cannot. It may compress a large value,
    store a repeated part only once, or accept more, such as a time without a zone.
    """
    if scope.serializer is not CBOR:
        try:
            encode_value(value, CBOR)
        except ValueTooLarge as error:
            raise SerializationError(str(error)) from error
    return value


def _place_of(name: bytes, types: frozenset[type]) -> dict[str, Any]:
    """The fields for the bucket and the key."""
    bucket_name = split_prefix(name)[0][1:]  # without the byte for its length
    key = plain(shown(own_key(name)), types)
    bucket = {"bucket": plain(shown(bucket_name), types)} if bucket_name else {}
    if kind_of(name) is not KeyKind.ITEM:
        return bucket | {"key": key}
    # The format gives every item a ``bucket``, which is null if it has none.
    partition_key = plain(shown(split_item(name)[0]), types)
    return (bucket or {"bucket": None}) | {"partition_key": partition_key, "sort_key": key}


def expiry_field(expires_ms: int) -> dict[str, Any]:
    """The field for the expiry time, if there is one."""
    if not expires_ms:
        return {}
    moment = _EPOCH + min(expires_ms, _LAST_MS) * _MILLISECOND
    return {"expires": moment.isoformat(timespec="milliseconds")}


def _decoded(scope: Scope, data: bytes, atomic: bool) -> Any:
    # A cached value over 1 MiB is stored in parts, and its key holds only a *head* that points to
    # them. Decoding a head raises, so the caller exports its stored bytes.
    return atomic_calls.decode(scope, data) if atomic else decode_value(data, scope.serializer)


# --- into the ring --------------------------------------------------------------------------------


def row_of(scope: Scope, found: Any, defaults: dict[str, Any]) -> tuple[bytes, bytes]:
    """The storage name and the record of the entry ``found``, which is as a reader has parsed it.
    ``defaults`` may give ``bucket`` and ``atomic`` for entries that lack these fields.

    Raises:
        ValueError, TypeError, ArithmeticError, RecursionError: the entry is faulty.
    """
    flags = _flags_of(found)
    if "indexes" in flags:
        return _catalog_row(scope, found, defaults)
    _check_fields(found)
    is_set, is_counter, evict = "set" in flags, "counter" in flags, "evict" in flags
    is_ordinary = not (is_set or is_counter or "partition_key" in found)
    # The option ``atomic`` applies only to ordinary keys, not to sets, counters or items.
    is_made_atomic = "atomic" not in found and is_ordinary and defaults.get("atomic", False)
    bucket = _bucket_of(found, defaults)
    atomic = is_made_atomic or "atomic" in flags
    if is_set and atomic:
        raise ValueError("a set cannot be atomic: remove the field 'atomic' or the field 'set'")
    if is_set and evict:
        raise ValueError("a set is never evicted: remove the field 'evict' or the field 'set'")
    if (is_set or is_counter) and not bucket:
        kind = "set" if is_set else "counter"
        raise ValueError(
            f"a {kind} must have a 'bucket': add that field, or give the import a bucket"
        )
    scope = bucket_scope(scope, bucket, atomic)
    name = _name_in(scope, found)
    value = found["value"]
    if "deleted" in flags:
        if value is not None or "sibling" not in found:
            raise ValueError("the field 'deleted' is only for a sibling whose value is null")
        return name, DELETED
    if is_set and value in sets.EMPTY:
        return name, DELETED
    if (wrapper := type(value)) in (Foreign, Decoded):
        value = value.value
    wall_ms = scope.clock.wall_ms()
    expires_ms = _expires_ms(found.get("expires"), found.get("ttl"), wall_ms)
    if is_counter:
        return name, counters.imported(value, expires_ms)
    stored_bytes = None  # if the entry has these, no encoder has checked them
    if is_set or wrapper is not Decoded:
        _check_item_count(value)
        stored_bytes = sets.imported(value, scope.serializer) if is_set else stored_in(value)
    if (data := stored_bytes) is None:
        value = value if wrapper is Decoded else value_of(value, lenient=wrapper is Foreign)
        data = (atomic_calls.encode if atomic else _encoded)(scope, value)
    elif is_made_atomic:
        data = VALUE + data  # the stored value of an ordinary key lacks the byte for its kind
    # The first bytes of a stored value say whether it may be evicted.
    if evict and not atomic:
        data = evictable_value(data)
    elif evict and data[:1] == VALUE:
        data = evictable.VALUE + data[1:]
    # The time is a placeholder, because no ring stores this record as it is.
    record = single_version(time=1, value=data, expires_ms=expires_ms)
    # Check what no encoder has checked: stored bytes, and the latest expiry of an atomic key.
    if stored_bytes is not None or (atomic and expires_ms):
        check_limits(name, record, wall_ms)
    return name, record


def _bucket_of(found: dict[str, Any], defaults: dict[str, Any]) -> Any:
    given = defaults.get("bucket", "")
    if (named := value_of(found.get("bucket"))) is None:
        return given
    # Cached values over 1 MiB are stored in parts, in the reserved ``PARTS_BUCKET``. An export of
    # any bucket may include such parts, so entries of that reserved bucket are allowed.
    if given and named != PARTS_BUCKET and _as_bytes(named) != _as_bytes(given):
        raise NeedsOption(
            f"the entry names the bucket {named!r:.100}, so --bucket does not apply to it: omit "
            "that option to write into the buckets that the file names, or remove their field "
            "'bucket'"
        )
    return named


def _as_bytes(name: Any) -> Any:
    return name.encode(errors="surrogatepass") if type(name) is str else name


def _catalog_row(
    scope: Scope, found: dict[str, Any], defaults: dict[str, Any]
) -> tuple[bytes, bytes]:
    """``row_of`` for the definitions of a bucket's indexes."""
    if wrong := [name for name in found if name not in ("bucket", "value", "indexes")]:
        raise ValueError(
            "an entry with 'indexes' defines those of its bucket, and cannot have the field "
            f"{reprlib.repr(wrong[0])}: remove one of the two"
        )
    name = catalog_name(bucket_scope(scope, _bucket_of(found, defaults), atomic=True))
    return name, single_version(
        time=1, value=definitions.imported(found.get("value")), expires_ms=0
    )


def _name_in(scope: Scope, found: dict[str, Any]) -> bytes:
    """The storage name of an entry in its bucket."""
    if "partition_key" in found:
        _refuse_fields(found, "an ordered item", _NOT_OF_ITEMS)
        return scope.ordered(value_of(found["partition_key"])).name(value_of(found["sort_key"]))
    if found.get("counter"):
        _refuse_fields(found, "a counter", _NOT_OF_COUNTERS)
        scope = scope.counters()
    return scope.name(value_of(found["key"]))


def _refuse_fields(found: dict[str, Any], kind: str, fields: tuple[str, ...]) -> None:
    if wrong := [name for name in fields if found.get(name, False) is not False]:
        raise ValueError(f"{kind} cannot have the field {wrong[0]!r}: remove it")


def _check_fields(found: dict[Any, Any]) -> None:
    keys = ("key",) if found.keys().isdisjoint(ITEM_FIELDS) else ITEM_FIELDS
    if missing := [name for name in (*keys, "value") if name not in found]:
        form = ", ".join(f'"{name}": ...' for name in (*keys, "value"))
        hint = "for the rows of a table, pass --key-column"
        if "Item" in found or "Items" in found:
            hint = "for DynamoDB's JSON, pass --format dynamodb and --key-column"
        raise ValueError(
            f"the entry has no {missing[0]!r} field; each record must have the form {{{form}}} "
            f"({hint})"
        )
    if not _KNOWN.issuperset(found):
        unknown = next(name for name in found if name not in _KNOWN)
        raise ValueError(
            f"unknown field {reprlib.repr(unknown)}: an entry may have {', '.join(_ALL_FIELDS)}"
        )
    for name in ("bucket", *keys):
        if (kind := type(found.get(name))) is list:
            raise ValueError("a key or a bucket's name must be str or bytes, not list")
        if kind in (int, float) and name != "bucket":
            raise ValueError("a key must be str or bytes, not a number: put it in quotes")


def may_be_atomic(found: Any) -> bool:
    """Whether an entry is atomic, or would be made atomic by the option ``atomic``."""
    if type(found) is not dict:
        return True  # it is refused for another reason
    is_other = "partition_key" in found or any(map(found.get, ("set", "counter", "indexes")))
    return bool(found.get("atomic", not is_other))


def may_be_ordinary(found: Any) -> bool:
    """Whether an entry is an ordinary key or item, unless the option ``atomic`` is given."""
    if type(found) is not dict:
        return True  # it is refused for another reason
    return not any(map(found.get, ("atomic", "set", "counter", "indexes")))


def states_kind(found: dict[str, Any]) -> bool:
    """Whether an entry says which kind of key it is. The field ``sibling`` says so too, because
    only an ordinary key has siblings."""
    return "atomic" in found or "sibling" in found or not may_be_ordinary(found)


def _check_item_count(value: Any) -> None:
    """Refuse a value whose lists and dicts have too many items. This is checked before the
    conversion, which would copy the whole value."""
    level = [value]
    items = 0
    while level := [it for it in level if type(it) in (list, dict)]:
        items += sum(map(len, level))
        if items > ITEMS_MAX:
            raise ValueError(
                f"the value has more than {ITEMS_MAX:,} parts, and may have "
                f"{limits.VALUE_BYTES_MAX:,} bytes at most"
            )
        level = list(chain.from_iterable(it.values() if type(it) is dict else it for it in level))


def _flags_of(found: Any) -> set[str]:
    """The fields of an entry that are true."""
    if type(found) is not dict:
        raise ValueError(
            f"an entry must be an object with 'key' and 'value', not {type(found).__name__}"
        )
    flags = found.keys() & _FLAGS
    for field in sorted(flags):
        if type(flag := found[field]) is not bool:
            raise ValueError(f"the field {field!r} must be true or false, not {reprlib.repr(flag)}")
        if not flag:
            flags.remove(field)
    return flags


def _encoded(scope: Scope, value: Any) -> bytes:
    return encode_value(value, scope.serializer)


def _is_unix_time(ttl: Any, wall_ms: int) -> bool:
    """Whether a ``ttl`` could be a Unix time in seconds or milliseconds."""
    if type(ttl) not in (int, float, Decimal):
        return False
    last = wall_ms // 1000 + DATE_YEARS_AHEAD * _YEAR_SECONDS
    return any(UNIX_SECONDS_MIN * unit < ttl < last * unit for unit in (1, 1000))


def is_date(ttl: Any, wall_ms: int) -> bool:
    """Whether a ``ttl`` looks like a date, as text or as a Unix time. Whole years and the largest
    32-bit integer do not count as dates, because they are the usual ways to write a long
    duration."""
    if _is_unix_time(ttl, wall_ms):
        return bool(ttl % _YEAR_SECONDS != 0 and ttl != 2**31 - 1)
    return type(ttl) is datetime or (type(ttl) is str and bool(re.match(r"\d{4}-\d\d-", ttl)))


def zoned_time(found: Any) -> datetime | None:
    """A ``datetime`` or a text in ISO 8601 as a time, if it has a zone."""
    with suppress(ValueError, TypeError):
        found = datetime.fromisoformat(found)
    return found if type(found) is datetime and found.tzinfo is not None else None


def _expires_ms(expires: Any, ttl: Any, wall_ms: int) -> int:
    """The expiry as a Unix time in milliseconds. 0 means never, so 1 is the earliest time."""
    if ttl is not None and ttl != NO_TTL:
        if expires is not None:
            raise ValueError("an entry may have 'ttl' or 'expires', but not both")
        # A number that looks like a Unix time is left to ``tables.without_dates``, because the user
        # may have said that it is a duration.
        if type(ttl) not in (int, float) and is_date(ttl, wall_ms):
            cure = "pass" if zoned_time(ttl) else "make it a time with a zone, and pass"
            raise ValueError(
                f"the ttl {ttl!s:.40} looks like a date, but a ttl counts "
                f"seconds from now: {cure} --expires-column ttl to read it as the time of expiry"
            )
        return wall_ms + milliseconds("the field 'ttl'", ttl)
    if expires is None:
        return 0
    if not (moment := zoned_time(expires)):
        raise ValueError(
            "the field 'expires' must be an ISO 8601 time with a time zone, such as "
            f"2026-12-20T12:00:00Z, not {expires!r} (--expires-column expires reads Unix seconds)"
        )
    return max(1, (moment - _EPOCH) // _MILLISECOND)
