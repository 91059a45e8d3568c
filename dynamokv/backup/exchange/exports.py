"""Exports: the entries of a ring as JSON Lines, or as a CBOR sequence (RFC 8742).

Rules:
    - A failed export ends with an entry that is cut off. Otherwise the reader of a pipe could not
      tell it from a whole export.
    - Only the chosen buckets are listed, so that their export does not cost as much as that of all.
      The parts of their large entries lie in another bucket, and are read by their names.
    - The definitions of indexes come first. Release 0.7.0 then refuses the file before it has
      imported a part of it.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, BinaryIO, Final

import cbor2

from dynamokv.api.atomic.index_catalog import catalog_name
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Key, Scope
from dynamokv.api.internals import Internals
from dynamokv.api.large.heads import head_in
from dynamokv.backup.creation import SHARE, Progress, Report
from dynamokv.backup.definitions import CATALOGS
from dynamokv.backup.exchange.entries import bucket_scope, entries_of
from dynamokv.backup.hinted_writes import warn_of_hints
from dynamokv.backup.pace import Pacer
from dynamokv.backup.plain_values import CBOR_TYPES, JSON_TYPES
from dynamokv.backup.ring_rows import READ_AT_ONCE, RingRows, read_atomic, split_name
from dynamokv.errors import UsageError
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import ROW_PREFIX_BYTES, atomic_name, is_atomic_name
from dynamokv.wire.stored.part_names import PARTS_BUCKET, part_names

FORMATS: Final = ("jsonl", "cbor")

_CONTROLS: Final = re.compile(r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Control characters that JSON allows unescaped, but that steer a terminal or end a line."""

_PARTS: Final = atomic_name(PARTS_BUCKET.encode(), b"")

_FAILED: Final = {"error": "the export failed here, and is incomplete"}


def export_to(
    store: BlockingStore,
    file: BinaryIO,
    *,
    format: str = "jsonl",
    bucket: Key | Iterable[Key] | None = None,
    share: float = SHARE,
    progress: Report = lambda _: None,
) -> int:
    """Write the keys and values of the ring to a file, as JSON Lines or CBOR.

    If a key has several concurrent values (siblings), each gets an entry, oldest first. The
    siblings of a set are merged. If the export fails, the file ends with an incomplete entry, so
    that no reader takes it for a whole export. It logs a warning if it may miss sloppy writes that
    still wait in hints.

    The command ``export`` writes to ``.NAME.*.part``, and renames that file when it is complete. If
    it is killed, the part may stay. A new file gets mode 600, and a file that is replaced keeps its
    permissions.

    Args:
        store: a member or client of the ring.
        file: a file opened for writing in binary mode, such as one of ``gzip.open``.
        format: ``"jsonl"`` or ``"cbor"``.
        bucket: export only the bucket of this name, or those of several names, including atomic
            buckets, sets, ordered items, counters and the definitions of stored indexes. ``""``
            stands for the keys without a bucket. None exports all keys.
        share: the fraction of time spent sending requests, above 0 and at most 1, while the ring's
            other requests are slowed down. The export pauses for the rest.
        progress: called with a ``Progress`` after each page of keys.

    Returns:
        The number of keys written, including the parts of large entries.

    Raises:
        UsageError: ``file``, ``format``, ``bucket`` or ``share`` is invalid.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    _check_file(file)
    if format not in FORMATS:
        raise UsageError(f"format must be {' or '.join(FORMATS)}, not {format!r}")
    encode, types = (_json_line, JSON_TYPES) if format == "jsonl" else (cbor2.dumps, CBOR_TYPES)
    pace, prefixes, written = Pacer(store, share), _prefixes(Internals(store).scope, bucket), 0
    lists_parts = any(map(_PARTS.startswith, prefixes))
    try:
        warn_of_hints(store, "export")
        for name, record in _catalogs(store, pace, prefixes):
            file.write(b"".join(map(encode, entries_of(Scope(), name, record, types))))
        for finished, prefix in enumerate(prefixes):
            rows = RingRows(store, pace)
            rows.scope = rows.scope._replace(prefix=prefix)
            for page in rows.pages():
                found = (it for it in _records_in(rows, page) if not it[0].startswith(CATALOGS))
                for name, record in found if lists_parts else _with_parts(store, pace, found):
                    if entries := entries_of(rows.scope, name, record, types):
                        file.write(b"".join(map(encode, entries)))
                        written += 1
                progress(Progress((finished + rows.done) / len(prefixes), written, 0))
    except BaseException:
        with suppress(OSError, TypeError, ValueError):  # the file itself may be what has failed
            file.write(encode(_FAILED)[:-2])
        raise
    return written


def _check_file(file: object) -> None:
    if isinstance(file, io.TextIOBase) or not hasattr(file, "write"):
        raise UsageError(
            "file must be a file in binary mode, such as open(path, 'wb'), not this "
            f"{type(file).__name__}"
        )


def _records_in(rows: RingRows, page: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """The storage name and the record of each key of a page."""
    for start in range(0, len(page), READ_AT_ONCE):
        for key, record in rows.records(page[start : start + READ_AT_ONCE]).items():
            yield key[ROW_PREFIX_BYTES:], record


def _catalogs(
    store: BlockingStore, pace: Pacer, prefixes: list[bytes]
) -> Iterator[tuple[bytes, bytes]]:
    """The storage names and the records of the catalogs of the buckets with these prefixes."""
    rows = RingRows(store, pace)
    if any(map(CATALOGS.startswith, prefixes)):
        rows.scope = rows.scope._replace(prefix=CATALOGS)
        for page in rows.pages():
            yield from _records_in(rows, page)
        return
    for name in dict.fromkeys(catalog_name(Scope(prefix=it)) for it in prefixes):
        if record := pace.run(partial(read_atomic, rows.scope, [name]))[name]:
            yield name, record


def _with_parts(
    store: BlockingStore, pace: Pacer, found: Iterable[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes]]:
    """These names and records, and before the head of each large entry, its parts and its label."""
    for name, record in found:
        if is_atomic_name(name) and (head := head_in(records.decode(record).versions[0].value)):
            prefix, key = split_name(name)
            bucket = Internals(Internals(store).adapter_bucket(prefix[1:]))
            label = bucket.large_entries().label_name(key, head)
            for part in (*part_names(head.token, head.parts), label):
                read = pace.run(partial(read_atomic, bucket.scope, [_PARTS + part.encode()]))
                # A part may have been evicted. The import reports such an entry.
                yield from (it for it in read.items() if it[1])
        yield name, record


def _prefixes(scope: Scope, bucket: Key | Iterable[Key] | None) -> list[bytes]:
    """The prefixes of the storage names to list."""
    if bucket is None:
        return [b""]
    is_one = isinstance(bucket, (str, bytes)) or not isinstance(bucket, Iterable)
    names: Any = [bucket] if is_one else bucket
    scopes = [bucket_scope(scope, name, atomic) for name in names for atomic in (False, True)]
    return list(dict.fromkeys(it.prefix for it in scopes))


def _json_line(found: dict[str, Any]) -> bytes:
    line = json.dumps(found, ensure_ascii=False)
    return _CONTROLS.sub(lambda it: f"\\u{ord(it[0]):04x}", line).encode() + b"\n"
