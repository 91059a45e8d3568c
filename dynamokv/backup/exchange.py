"""Export and import: one object for each key, for people and for other systems.

::

    {"bucket": "carts", "key": "ada", "value": ["tea"], "expires": "2026-12-20T12:00:00.000+00:00"}

``bucket`` and ``expires`` are left out if there is none; ``"atomic": true`` marks an atomic key,
and ``"set": true`` a set of ``kv.sets``. In JSON Lines, each object is a line; in CBOR, they follow
one another (RFC 8742). Values have their ``plain_values``. One that another serializer has made is
``{"$stored": base64}``.

Rules:
    - An export has the newest value of a key. Only a backup keeps its siblings. Those of a set
      are merged.
    - Text files are read as people and their programs save them: with a byte order mark, as UTF-16,
      with other line ends, with blank lines.
    - A faulty object is named by its number. The objects before it were written, and the import can
      be repeated.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Callable, Generator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from typing import Any, BinaryIO, Final, cast

import cbor2

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Scope
from dynamokv.api.listing import shown
from dynamokv.api.values import decode_value, encode_value
from dynamokv.backup import sets
from dynamokv.backup.creation import SHARE, Progress, Report
from dynamokv.backup.pace import Pace
from dynamokv.backup.plain_values import CBOR_TYPES, JSON_TYPES, plain, stored, stored_in, value_of
from dynamokv.backup.restoration import KEYS_A_REPORT, Restored
from dynamokv.backup.ring_rows import READ_AT_ONCE, RingRows, single_version, split_name
from dynamokv.backup.ring_writes import RingWrites, check_limits
from dynamokv.errors import SerializationError, UsageError
from dynamokv.wire import record as records
from dynamokv.wire.keys import ROW_PREFIX_BYTES, is_atomic_name

FORMATS: Final = ("jsonl", "cbor")

_FAULTS: Final = (ValueError, TypeError, ArithmeticError, RecursionError, cbor2.CBORError)
"""What the libraries raise for objects that they cannot read, among them those nested too deep."""

_CONTROLS: Final = re.compile(r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Control characters that JSON allows unescaped, but that steer a terminal or end a line."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_FIELDS: Final = ("bucket", "key", "value", "expires", "atomic", "set")
_BYTE_ORDER_MARKS: Final = {b"\xff\xfe": "utf-16", b"\xfe\xff": "utf-16"}


def export_to(
    store: BlockingStore,
    file: BinaryIO,
    *,
    format: str = "jsonl",
    share: float = SHARE,
    progress: Report = lambda _: None,
) -> int:
    """Write all keys and values of the ring to a file, as JSON Lines or CBOR.

    If a key has several concurrent values (siblings), only the newest value is exported. The
    siblings of a set are merged.

    Args:
        store: a member or client of the ring.
        file: a file opened for writing in binary mode.
        format: ``"jsonl"`` or ``"cbor"``.
        share: the fraction of time spent sending requests, above 0 and at most 1. The export pauses
            for the rest, to limit the load on the ring.
        progress: called with a ``Progress`` after each page of keys.

    Returns:
        The number of keys written.

    Raises:
        UsageError: ``format`` or ``share`` is invalid.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    write: Callable[[dict[str, Any]], bytes] = _json_line if _is_text(format) else cbor2.dumps
    types = JSON_TYPES if _is_text(format) else CBOR_TYPES
    rows, written = RingRows(store, Pace(store, share)), 0
    for page in rows.pages():
        for start in range(0, len(page), READ_AT_ONCE):
            for key, record in rows.records(page[start : start + READ_AT_ONCE]).items():
                found = _object_of(rows.scope, key[ROW_PREFIX_BYTES:], record, types)
                if found is not None:
                    file.write(write(found))
                    written += 1
        progress(Progress(rows.done, written, 0))
    return written


def import_from(
    store: BlockingStore,
    file: BinaryIO,
    *,
    format: str = "jsonl",
    overwrite: bool = False,
    share: float = 1.0,
    progress: Report = lambda _: None,
) -> Restored:
    """Load the keys and values of an exported file into the ring. An import is safe to repeat.

    Args:
        store: a member or client of the ring.
        file: a file opened for reading in binary mode.
        format: ``"jsonl"`` or ``"cbor"``.
        overwrite: replace the values of keys that already exist in the ring. By default, existing
            keys are skipped.
        share: the fraction of time spent sending requests, above 0 and at most 1.
        progress: called with a ``Progress`` after every 1,024 keys.

    Returns:
        A ``Restored`` with the numbers of written, skipped and expired keys.

    Raises:
        UsageError: an argument or an entry of the file is invalid. The message gives the entry's
            number; all earlier entries were imported.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    writes = RingWrites(store, Pace(store, share), overwrite=overwrite)
    scope, buffered = store._scope, io.BufferedReader(cast(Any, file))
    try:
        with closing(_lines(buffered) if _is_text(format) else _items(buffered)) as objects:
            for number, (where, read) in enumerate(objects, 1):
                try:
                    row = _row_of(scope, read())
                except _FAULTS as error:
                    writes.flush()
                    raise UsageError(
                        f"{where}: {error}; all earlier entries were imported: correct this "
                        "entry, and import the file again"
                    ) from error
                writes.add(*row)
                if not number % KEYS_A_REPORT:
                    progress(Progress(0.0, number, 0))
        writes.flush()
    finally:
        # Otherwise the file would be closed with the buffer.
        buffered.detach()
    return Restored("", writes.written, writes.kept, writes.expired)


def _is_text(format: str) -> bool:
    if format not in FORMATS:
        raise UsageError(f"format must be {' or '.join(FORMATS)}, not {format!r}")
    return format == "jsonl"


# --- from the ring --------------------------------------------------------------------------------


def _object_of(
    scope: Scope, name: bytes, record: bytes, types: frozenset[type]
) -> dict[str, Any] | None:
    """The object of a key; None if its newest version is a delete or has expired, and for an empty
    set."""
    wall_ms, atomic = scope.clock.wall_ms(), is_atomic_name(name)
    newest, merged = records.newest_first(record)[0], sets.set_of(record, wall_ms)
    if merged is not None and newest not in merged.others:
        if not merged.state.adds:
            return None
        value = sets.exported(merged.state, scope.serializer, types)
        return (
            _place_of(name, types) | {"value": value} | _expiry(merged.expires_ms) | {"set": True}
        )
    if not newest.alive(wall_ms):
        return None
    try:
        value = plain((atomic_calls.decode if atomic else _decoded)(scope, newest.value), types)
    except (SerializationError, TypeError):
        value = stored(newest.value)
    found = _place_of(name, types) | {"value": value} | _expiry(newest.expires_ms)
    return found | {"atomic": True} if atomic else found


def _place_of(name: bytes, types: frozenset[type]) -> dict[str, Any]:
    """The fields for the bucket and the key."""
    prefix, key = split_name(name)
    bucket = {"bucket": plain(shown(prefix[1:]), types)} if prefix[1:] else {}
    return bucket | {"key": plain(shown(key), types)}


def _expiry(expires_ms: int) -> dict[str, Any]:
    """The field for the expiry time, if there is one."""
    if not expires_ms:
        return {}
    return {"expires": (_EPOCH + expires_ms * _MILLISECOND).isoformat(timespec="milliseconds")}


def _decoded(scope: Scope, data: bytes) -> Any:
    return decode_value(data, scope.serializer)


def _json_line(found: dict[str, Any]) -> bytes:
    line = json.dumps(found, ensure_ascii=False)
    return _CONTROLS.sub(lambda it: f"\\u{ord(it[0]):04x}", line).encode() + b"\n"


# --- into the ring --------------------------------------------------------------------------------

_Object = tuple[str, Callable[[], Any]]
"""The position of an entry in the file, and a function that parses it."""


def _lines(file: io.BufferedReader) -> Generator[_Object]:
    encoding = _BYTE_ORDER_MARKS.get(file.peek(2)[:2], "utf-8-sig")
    text = io.TextIOWrapper(file, encoding, errors="surrogateescape")
    try:
        for number, line in enumerate(text, 1):
            if line.strip():
                yield f"line {number}", partial(_parsed, line)
    finally:
        text.detach()


def _parsed(line: str) -> Any:
    try:
        line.encode()
    except UnicodeEncodeError:
        raise ValueError("the line is not valid UTF-8: save the file as UTF-8") from None
    try:
        return json.loads(line)
    except json.JSONDecodeError as error:
        where = f"{error.msg} at column {error.colno}"
        raise ValueError(f"the line is not a complete JSON object: {where}") from None


def _items(file: io.BufferedReader) -> Generator[_Object]:
    decoder = cbor2.CBORDecoder(file)
    for number in count(1):
        if not file.peek(1):
            return
        yield f"object {number}", decoder.decode


def _row_of(scope: Scope, found: Any) -> tuple[bytes, bytes]:
    """The storage name and the record of an object.

    Raises:
        ValueError, TypeError, ArithmeticError: it is faulty.
    """
    if type(found) is not dict:
        raise ValueError(
            f"an entry must be an object with 'key' and 'value', not {type(found).__name__}"
        )
    if missing := [name for name in ("key", "value") if name not in found]:
        raise ValueError(f"the entry has no {missing[0]!r} field")
    if unknown := [name for name in found if name not in _FIELDS]:
        raise ValueError(f"unknown field {unknown[0]!r}: an entry may have {', '.join(_FIELDS)}")
    bucket = value_of(found.get("bucket", ""))
    atomic, is_set = _flag(found, "atomic"), _flag(found, "set")
    if is_set and (atomic or not bucket):
        raise ValueError("a set must have a 'bucket', and cannot be atomic")
    if atomic:
        scope = scope.atomic(bucket, None, None)
    elif bucket:
        scope = scope.within(bucket, None, None, None, None)
    name, value = scope.name(value_of(found["key"])), found["value"]
    data = sets.imported(value, scope.serializer) if is_set else stored_in(value)
    if data is None:
        data = (atomic_calls.encode if atomic else _encoded)(scope, value_of(value))
    record = single_version(1, data, _expires_ms(found.get("expires")))
    check_limits(name, record, scope.clock.wall_ms())
    return name, record


def _flag(found: dict[Any, Any], field: str) -> bool:
    flag = found.get(field, False)
    if type(flag) is not bool:
        raise ValueError(f"the field {field!r} must be true or false, not {flag!r}")
    return flag


def _encoded(scope: Scope, value: Any) -> bytes:
    return encode_value(value, scope.serializer)


def _expires_ms(expires: Any) -> int:
    if expires is None:
        return 0
    moment = datetime.fromisoformat(expires) if type(expires) is str else expires
    if type(moment) is not datetime or moment.tzinfo is None:
        raise ValueError(
            f"the field 'expires' must be an ISO 8601 time with a time zone, not {expires!r}"
        )
    return max(1, (moment - _EPOCH) // _MILLISECOND)
