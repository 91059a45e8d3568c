"""Exports: the entries of a ring as JSON Lines, or as a CBOR sequence (RFC 8742).

The keys are read page by page, and written as they come. Atomic keys are read from a snapshot, so
that they show one instant. Two kinds of key need special handling. A *catalog* holds the
definitions of a bucket's indexes. A *large entry* is a cached value over 1 MiB. Its own key holds
only a small *head*, while its *parts* and a *label* are separate keys in a reserved bucket.

Rules:
    - Only an export that has succeeded marks its last entry (``positions.py``). So an import
      notices an export that was killed, and a copy that was cut off.
    - An export that fails also ends with an incomplete entry, which any other parser refuses too.
    - An export of selected keys lists only those keys, so that it costs less than a full export.
      The parts of their large entries lie in another bucket, so they are read by name.
    - The definitions of indexes come first, so that an import knows them before their items.
    - What is written cannot be taken back, because the file may be a pipe. So if the snapshot is
      lost after the first entry, the export fails, unless the caller has passed
      ``accept_no_snapshot``.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, BinaryIO, Final

import cbor2

from dynamokv.api.atomic.bucket_catalog import catalog_name
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.heads import head_in
from dynamokv.api.plumbing.calls import Scope
from dynamokv.bulk.attempts import read_at_one_instant
from dynamokv.bulk.definitions import CATALOGS
from dynamokv.bulk.hinted_writes import warn_of_hints
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.plain_values import CBOR_TYPES, JSON_TYPES
from dynamokv.bulk.progress import SHARE, Progress, Report
from dynamokv.bulk.ring_rows import READ_AT_ONCE, RingRows, split_prefix
from dynamokv.bulk.selection import Keys, Selection, Word
from dynamokv.bulk.snapshot import SnapshotLost
from dynamokv.bulk.snapshot_rows import OrdinaryRows
from dynamokv.errors import UsageError
from dynamokv.import_export.entries import entries_of
from dynamokv.import_export.positions import marked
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
    bucket: Keys = None,
    key: Keys = None,
    prefix: Keys = None,
    partition_key: Keys = None,
    share: float = SHARE,
    accept_no_snapshot: bool = False,
    progress: Report = lambda _: None,
) -> int:
    """Write the keys and values of the ring to a file, as JSON Lines or CBOR.

    If a key has several concurrent values (siblings), each gets an entry, oldest first. The
    siblings of a set are merged. If the export fails, the file ends with an incomplete entry, so
    that no reader takes it for a whole export. An import also notices a file that is cut off later.

    Atomic keys are read from a snapshot, so they show one instant. The export logs a warning if it
    may miss writes that are still stored as hints, for owners that were down.

    The command ``export`` writes to ``.NAME.*.part``, and renames that file when it is complete. If
    the command is killed, the ``.part`` file may stay. A new file gets mode 600, and a file that is
    replaced keeps its permissions.

    Args:
        store: a member or client of the ring.
        file: a file opened for writing in binary mode, such as one of ``gzip.open``.
        format: ``"jsonl"`` or ``"cbor"``.
        bucket: export only the bucket of this name, or the buckets of a list of names. This
            includes atomic keys, sets, ordered items, counters and the definitions of stored
            indexes. ``""`` stands for the keys without a bucket. None exports all keys.
        key: export only this key of the buckets, or these keys.
        prefix: export only the keys that begin with this, or with one of these.
        partition_key: export only the ordered items under this partition key, or under these.
            ``key`` and ``prefix`` then mean their sort keys.
        share: while the export slows down the ring's other requests, it sends requests for only
            this fraction of the time, and pauses for the rest. Above 0 and at most 1.
        accept_no_snapshot: go on if the snapshot is lost, as at the restart of a member. The file
            may then hold half a transaction.
        progress: called with a ``Progress`` after each page of keys.

    Returns:
        The number of keys written, including the parts of large entries.

    Raises:
        UsageError: an argument is invalid, or a selected bucket, key or prefix matches nothing.
        NoSnapshot: the atomic keys could not be read at one instant.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    writer = EntryWriter(file, format)
    pace = Pacer(store, share)
    selection = Selection.of(bucket, key, prefix, partition_key)
    export = _Export(store, selection, writer, progress)
    with writer:
        warn_of_hints(store, "export")
        # A snapshot pauses the members' writes, so take one only if there are atomic keys to read.
        rows = OrdinaryRows(store, pace)
        if any(map(rows.has_atomic_rows, [*selection.prefixes, *export.catalogs])):
            required = not accept_no_snapshot
            read_at_one_instant(store, pace, export.attempt, task="export", required=required)
        else:
            export.attempt(rows)
        selection.check(export.matches.values(), "the ring")
    return export.written


class EntryWriter:
    """Writes rows to a file, as entries. Raises ``UsageError`` for an invalid file or format.

    It holds each entry back until it knows whether that entry is the last, which gets a mark. If
    its ``with`` block fails, it ends the file with an incomplete entry.
    """

    def __init__(self, file: BinaryIO, format: str) -> None:
        if isinstance(file, io.TextIOBase) or not hasattr(file, "write"):
            raise UsageError(
                "file must be a file in binary mode, such as open(path, 'wb'), not this "
                f"{type(file).__name__}"
            )
        if format not in FORMATS:
            raise UsageError(f"format must be {' or '.join(FORMATS)}, not {format!r}")
        self._file = file
        self._encode: Callable[[Any], bytes] = _json_line if format == "jsonl" else cbor2.dumps
        self._types = JSON_TYPES if format == "jsonl" else CBOR_TYPES
        self._held: dict[str, Any] = {}
        self._count = 0  # of entries, including the held one

    def __enter__(self) -> EntryWriter:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if not failure:
            self._write_held(is_last=True)
            return
        with suppress(OSError, TypeError, ValueError):  # the file itself may have failed
            self._file.write(self._encode(_FAILED)[:-2])  # cut off on purpose

    def write(self, name: bytes, record: bytes, scope: Scope) -> bool:
        """Write the entries of a storage name and its record. Returns whether there are any."""
        entries = entries_of(scope, name, record, self._types)
        for entry in entries:
            self._write_held(is_last=False)
            self._held = entry
            self._count += 1
        return bool(entries)

    def _write_held(self, *, is_last: bool) -> None:
        if self._held:
            self._file.write(self._encode(marked(self._held, self._count, is_last=is_last)))


class _Export:
    """The attempts of one export. Each attempt continues after the last key that was written.

    Attributes:
        catalogs: the storage names of the chosen buckets' catalogs; none if all are exported.
        written: the number of keys written, not counting catalogs.
        matches: for each selected bucket, key or prefix (a ``Word``) that has matched so far, one
            matching storage name. The export fails at its end if a ``Word`` has matched nothing.
    """

    def __init__(
        self,
        store: BlockingStore,
        selection: Selection,
        writer: EntryWriter,
        progress: Report,
    ) -> None:
        self._store = store
        self._selection = selection
        self._words = selection.words()
        self._prefixes = prefixes = selection.prefixes
        self._write = writer.write
        self._progress = progress
        # Whether the listing of the prefixes includes these reserved buckets anyway.
        self._lists_catalogs = any(map(CATALOGS.startswith, prefixes))
        self._lists_parts = any(map(_PARTS.startswith, prefixes))
        chosen = [] if self._lists_catalogs else sorted(selection.buckets)
        self.catalogs = [catalog_name(Scope(prefix=atomic_name(it, b""))) for it in chosen]
        self.written = 0
        self.matches: dict[Word, bytes] = {}
        self._has_begun = False  # the file has an entry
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
            # Once the file has entries, a new snapshot would show a different instant than they do.
            # ``is_final`` tells ``read_at_one_instant`` not to take another snapshot.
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
        """Write the keys under ``self._prefixes[number]`` that no earlier attempt has written.
        ``rows.pages`` lists the keys under ``rows.scope.prefix``, and skips the partitions in
        ``without``."""
        rows.scope = rows.scope._replace(prefix=self._prefixes[number])
        after = self._last_key if number == self._prefix_number else b""
        finished_partitions = range(partition_of(after) if after else 0)
        for page in rows.pages(without=finished_partitions):
            left = [(key, meta) for key, meta in page if key > after and self._is_selected(key)]
            for key, record in _records_in(rows, left):
                if not key.startswith(CATALOGS, ROW_PREFIX_BYTES):
                    for found in self._with_parts(rows, key[ROW_PREFIX_BYTES:], record):
                        self._has_begun = True
                        if self._write(*found, rows.scope):
                            self.written += 1
                    self._prefix_number = number
                    self._last_key = key
                    rows.keep_alive()  # renews the snapshot, if there is one
            # ``rows.done`` is the fraction of this prefix that is listed, from 0 to 1.
            done = (number + rows.done) / len(self._prefixes)
            self._progress(Progress(done, keys=self.written, copied=0))
            rows.keep_alive()

    def _is_selected(self, row_key: bytes) -> bool:
        """Whether a listed key is selected. Notes in ``matches`` which selectors it matches."""
        if not self._words:
            return True
        if (name := row_key[ROW_PREFIX_BYTES:]) not in self._selection:
            return False
        for word in self._words.intersection(self._selection.words_matching(name)):
            self.matches[word] = name
        return True

    def _with_parts(
        self, rows: RingRows, name: bytes, record: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield this name and record. If the record is the head of a large entry, first yield the
        entry's parts and label, unless the export lists their bucket anyway."""
        may_need_parts = is_atomic_name(name) and not self._lists_parts
        if may_need_parts and (head := head_in(records.decode(record).versions[0].value)):
            prefix, key = split_prefix(name)
            bucket_name = prefix[1:]  # without the byte for its length
            # The bucket is opened only to compute the name of the label. That sends no request.
            bucket = Internals(self._store).adapter_bucket(bucket_name)
            label = Internals(bucket).large_entries().label_name(key, head)
            for part in (*part_names(head.token, head.parts), label):
                # A part may have been evicted. An import counts such an entry as expired.
                yield from rows.atomic_records([_PARTS + part.encode()]).items()
        yield name, record


def _records_in(rows: RingRows, page: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """The row key and the whole record of each key of a page. The page itself pairs each key only
    with the metadata of its record."""
    for start in range(0, len(page), READ_AT_ONCE):
        yield from rows.records(page[start : start + READ_AT_ONCE]).items()


def _json_line(found: dict[str, Any]) -> bytes:
    line = json.dumps(found, ensure_ascii=False)
    return _CONTROLS.sub(lambda it: f"\\u{ord(it[0]):04x}", line).encode() + b"\n"
