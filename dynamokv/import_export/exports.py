"""Exports: the entries of a ring as JSON Lines, or as a CBOR sequence (RFC 8742).

The keys are read page by page, and written as they come. Atomic keys are read from a snapshot, so
that they show one instant. Two kinds of key need more: a *catalog* holds the definitions of a
bucket's indexes, and a *large entry* is a cached value over 1 MiB, which is stored as a small head
under its own key, and as parts and a label in a reserved bucket.

Rules:
    - A failed export ends with an entry that is cut off. Otherwise the reader of a pipe could not
      tell it from a whole export.
    - Only the chosen buckets are listed, so that their export does not cost as much as that of all.
      The parts of their large entries lie in another bucket, and are read by their names.
    - The definitions of indexes come first, so that an import knows them before their items.
    - What is written cannot be taken back, because the file may be a pipe. So if the snapshot is
      lost after the first entry, the export goes on without one.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, BinaryIO, Final

import cbor2

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.indexes.index_catalog import catalog_name
from dynamokv.api.large.heads import head_in
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.bulk.attempts import read_at_one_instant
from dynamokv.bulk.definitions import CATALOGS
from dynamokv.bulk.hinted_writes import warn_of_hints
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.plain_values import CBOR_TYPES, JSON_TYPES
from dynamokv.bulk.progress import SHARE, Progress, Report
from dynamokv.bulk.ring_rows import READ_AT_ONCE, RingRows, split_name
from dynamokv.bulk.snapshot import SnapshotLost
from dynamokv.bulk.snapshot_rows import OrdinaryRows
from dynamokv.errors import UsageError
from dynamokv.import_export.entries import bucket_scope, entries_of
from dynamokv.records import record as records
from dynamokv.records.keys import ROW_PREFIX_BYTES, atomic_name, is_atomic_name, partition_of
from dynamokv.records.part_names import PARTS_BUCKET, part_names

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
    require_snapshot: bool = False,
    progress: Report = lambda _: None,
) -> int:
    """Write the keys and values of the ring to a file, as JSON Lines or CBOR.

    If a key has several concurrent values (siblings), each gets an entry, oldest first. The
    siblings of a set are merged. If the export fails, the file ends with an incomplete entry, so
    that no reader takes it for a whole export.

    Its atomic keys are of one instant, from a snapshot. It logs a warning if it had to do without
    one, or if it may miss sloppy writes that still wait in hints.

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
        require_snapshot: fail in place of going on without a snapshot.
        progress: called with a ``Progress`` after each page of keys.

    Returns:
        The number of keys written, including the parts of large entries.

    Raises:
        UsageError: ``file``, ``format``, ``bucket`` or ``share`` is invalid.
        NoSnapshot: with ``require_snapshot``.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    _check_file(file)
    if format not in FORMATS:
        raise UsageError(f"format must be {' or '.join(FORMATS)}, not {format!r}")
    encode, types = (_json_line, JSON_TYPES) if format == "jsonl" else (cbor2.dumps, CBOR_TYPES)
    pace = Pacer(store, share)
    prefixes = _prefixes(Internals(store).scope, bucket)

    def write(name: bytes, record: bytes, scope: Scope) -> bool:
        if entries := entries_of(scope, name, record, types):
            file.write(b"".join(map(encode, entries)))
        return bool(entries)

    export = _Export(store, prefixes, write, progress)
    try:
        warn_of_hints(store, "export")
        rows = OrdinaryRows(store, pace)
        if any(map(rows.has_atomic_rows, [*prefixes, *export.catalogs])):
            read_at_one_instant(
                store, pace, export.attempt, task="export", required=require_snapshot
            )
        else:
            export.attempt(rows)
    except BaseException:
        with suppress(OSError, TypeError, ValueError):  # the file itself may be what has failed
            file.write(encode(_FAILED)[:-2])  # cut off on purpose
        raise
    return export.written


class _Export:
    """The attempts of one export. Each goes on behind the last key that was written.

    Args:
        write: puts the entries of a storage name and its record into the file, and returns whether
            there are any.

    Attributes:
        catalogs: the storage names of the chosen buckets' catalogs; none if all are exported.
        written: the number of keys, without catalogs.
    """

    def __init__(
        self,
        store: BlockingStore,
        prefixes: list[bytes],
        write: Callable[[bytes, bytes, Scope], bool],
        progress: Report,
    ) -> None:
        self._store = store
        self._prefixes = prefixes
        self._write = write
        self._progress = progress
        # Whether the listing of the prefixes includes these reserved buckets anyway.
        self._lists_catalogs = any(map(CATALOGS.startswith, prefixes))
        self._lists_parts = any(map(_PARTS.startswith, prefixes))
        chosen = [] if self._lists_catalogs else prefixes
        self.catalogs = list(dict.fromkeys(catalog_name(Scope(prefix=it)) for it in chosen))
        self.written = 0
        self._has_begun = False
        # Where the next attempt goes on: in which of the prefixes, and after which row key.
        self._prefix_number = 0
        self._last_key = b""

    def attempt(self, rows: RingRows) -> None:
        """Write the rest of the file."""
        try:
            if not self._has_begun:
                for name, record in self._catalogs_in(rows):
                    self._has_begun = True
                    self._write(name, record, Scope())
            for number in range(self._prefix_number, len(self._prefixes)):
                self._write_prefix(rows, number)
        except SnapshotLost as lost:
            # A new snapshot would be of another instant than what the file has. ``is_final`` tells
            # ``read_at_one_instant`` to take no further one.
            lost.is_final |= self._has_begun
            raise

    def _catalogs_in(self, rows: RingRows) -> list[tuple[bytes, bytes]]:
        """The storage names and the records of the catalogs."""
        if not self._lists_catalogs:
            return [*rows.atomic_records(self.catalogs).items()]
        rows.scope = rows.scope._replace(prefix=CATALOGS)
        found = (it for page in rows.pages() for it in _records_in(rows, page))
        return [(key[ROW_PREFIX_BYTES:], record) for key, record in found]

    def _write_prefix(self, rows: RingRows, number: int) -> None:
        """Write the keys with the prefix of this number that no earlier attempt has written.
        ``rows`` lists the prefix of its ``scope``, and skips the partitions ``without``."""
        rows.scope = rows.scope._replace(prefix=self._prefixes[number])
        after = self._last_key if number == self._prefix_number else b""
        for page in rows.pages(without=range(partition_of(after) if after else 0)):
            left = [it for it in page if it[0] > after]
            for key, record in _records_in(rows, left):
                if not key.startswith(CATALOGS, ROW_PREFIX_BYTES):
                    for found in self._with_parts(rows, key[ROW_PREFIX_BYTES:], record):
                        self._has_begun = True
                        if self._write(*found, rows.scope):
                            self.written += 1
                    self._prefix_number = number
                    self._last_key = key
                    rows.keep_alive()  # renews the snapshot, if there is one
            self._progress(Progress((number + rows.done) / len(self._prefixes), self.written, 0))
            rows.keep_alive()

    def _with_parts(
        self, rows: RingRows, name: bytes, record: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        """This name and record. Before the head of a large entry come its parts and its label,
        unless these are listed anyway."""
        may_need_parts = is_atomic_name(name) and not self._lists_parts
        if may_need_parts and (head := head_in(records.decode(record).versions[0].value)):
            prefix, key = split_name(name)
            bucket = Internals(Internals(self._store).adapter_bucket(prefix[1:]))
            label = bucket.large_entries().label_name(key, head)
            for part in (*part_names(head.token, head.parts), label):
                # A part may have been evicted. The import reports such an entry.
                yield from rows.atomic_records([_PARTS + part.encode()]).items()
        yield name, record


def _check_file(file: object) -> None:
    if isinstance(file, io.TextIOBase) or not hasattr(file, "write"):
        raise UsageError(
            "file must be a file in binary mode, such as open(path, 'wb'), not this "
            f"{type(file).__name__}"
        )


def _records_in(rows: RingRows, page: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """The row key and the record of each key of a page."""
    for start in range(0, len(page), READ_AT_ONCE):
        yield from rows.records(page[start : start + READ_AT_ONCE]).items()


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
