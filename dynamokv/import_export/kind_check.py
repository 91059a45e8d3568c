"""Refuses an import whose keys would get a kind that the application does not read.

Ordinary keys, atomic keys, counters and ordered items are separate, even within one bucket. A CSV
file does not say which kind it means, so its rows become ordinary keys. In a bucket of atomic keys,
such an import would succeed, but no read, index or feed would ever show its keys. (A *feed* is
a stored queue of a bucket's changes. A *row* is a key of the file, converted to its stored form.)

Rules:
    - Only a row whose kind is not *stated* is checked. The kind can be stated by an option, by a
      field of the entry, or by the file being an export (``positions.py``). So ``--atomic`` is
      never refused: it is how ordinary keys are converted, and how a wrong import is corrected.
    - Such a row is refused if its bucket has an index or a feed, or has only keys of other kinds.
      An interrupted import can be repeated, because the bucket then has keys of the import's own
      kind.
    - An export that lacks the field ``export_position`` looks like any other file, but should not
      be refused. If the exported bucket had several kinds of key, the file has them all. So a file
      passes if it also has keys of the other kinds that the ring's bucket has. Until such keys have
      been read from the file, the bucket is *in doubt*, and the rows are held in memory instead of
      being written.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from itertools import islice
from typing import Final

from dynamokv import limits
from dynamokv.api.atomic.bucket_catalog import catalog_name
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.serializers.key_names import shown
from dynamokv.bulk import sets
from dynamokv.bulk.definitions import CATALOGS, definitions_in, is_tracked
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_rows import RingRows
from dynamokv.bulk.saved_records import has_value
from dynamokv.bulk.selection import bucket_name
from dynamokv.errors import UsageError
from dynamokv.import_export.advice import NeedsOption
from dynamokv.import_export.entries import ImportedRow
from dynamokv.import_export.readers.file_input import InvalidEntry
from dynamokv.records.key_kinds import COUNTERS, ITEMS, KeyKind, kind_of
from dynamokv.records.keys import ROW_PREFIX_BYTES, atomic_name, is_atomic_name, name_of, split_name

HELD_ROWS_MAX: Final = 20_000
HELD_BYTES_MAX: Final = 16 * limits.MiB
"""The most rows and bytes that are held back while a bucket is in doubt. They are bounded because
the rows are held in memory, and because a refusal should come soon."""

SAMPLE_KEYS: Final = 16
"""How many keys of a bucket are read to tell whether it holds sets. Only the value of a key shows
that it is a set, not its name."""


class ImportedKind(Enum):
    """The kinds of key in a bucket or a file. Each value is the wording for error messages."""

    ORDINARY = "ordinary keys"
    ITEM = "ordered items"
    SET = "sets"
    COUNTER = "counters"
    ATOMIC = "atomic keys, an index or a feed"


_CURES: Final = {
    ImportedKind.ATOMIC: "pass --atomic (in Python, atomic=True) or set the field 'atomic'",
    ImportedKind.COUNTER: "import a file whose entries have the field 'counter'",
    ImportedKind.SET: "import a file whose entries have the field 'set'",
    ImportedKind.ITEM: "import a table with --key-column and --sort-column",
}


def check_kind_options(*, atomic: bool, ordinary: bool) -> None:
    """Raise ``UsageError`` for both options together."""
    if atomic and ordinary:
        raise UsageError("--ordinary is not allowed with --atomic: omit one of them")


class KindCheck:
    """Compares the kinds of one import with those that the ring has. It writes nothing."""

    def __init__(self, store: BlockingStore, share: float) -> None:
        self._ring = RingRows(store, Pacer(store, share))
        self._ring.with_values = False
        self._wall_ms = self._ring.scope.clock.wall_ms
        self._in_file = defaultdict[bytes, set[ImportedKind]](set)
        self._checked = set[tuple[bytes, ImportedKind]]()
        # For each bucket in doubt, the ring's kinds that the file has not shown so far.
        self._doubts: dict[bytes, set[ImportedKind]] = {}

    def check_bucket(self, bucket: bytes) -> None:
        """Raise ``UsageError`` if ordinary keys do not fit this bucket. This is for a source that
        has only ordinary keys, such as Redis."""
        if others := self._other_kinds(bucket, ImportedKind.ORDINARY):
            raise UsageError(f"{_refusal(bucket, others)}; nothing was imported")

    def passed(self, rows: Iterator[ImportedRow]) -> Iterator[ImportedRow]:
        """Yield these rows. Raises ``InvalidEntry`` in place of the first row that is refused."""
        held: list[ImportedRow] = []
        held_bytes = 0
        try:
            for row in rows:
                self._note(row)
                held.append(row)
                held_bytes += len(row.record)
                if not self._doubts:
                    yield from held
                    held.clear()
                    held_bytes = 0
                elif len(held) >= HELD_ROWS_MAX or held_bytes >= HELD_BYTES_MAX:
                    break
        except InvalidEntry:
            if not self._doubts:  # With doubts, an earlier row is refused below instead.
                raise
        for bucket, others in self._doubts.items():
            reason = _refusal(bucket, others)
            # This cause keeps the message, which names the option to pass, from being shortened.
            raise InvalidEntry(reason) from NeedsOption(reason)

    def _note(self, row: ImportedRow) -> None:
        name, record, is_stated = row
        bucket = split_name(name)[0]
        # A catalog, which defines a bucket's indexes, counts as an atomic key of that bucket.
        if name.startswith(CATALOGS):
            with suppress(UsageError):  # ``RingIndexes`` reports a malformed catalog
                bucket = bucket_name(definitions_in(name, record)[0])
        # The record only tells a set from an ordinary key, and a set's kind is always stated.
        kind = self._kind_of(name, record if is_stated else b"")
        self._in_file[bucket].add(kind)
        if not is_stated and (bucket, kind) not in self._checked:
            self._checked.add((bucket, kind))
            self._doubts.setdefault(bucket, set()).update(self._other_kinds(bucket, kind))
        if bucket in self._doubts:
            self._doubts[bucket] -= self._in_file[bucket]
            if not self._doubts[bucket]:
                del self._doubts[bucket]

    def _kind_of(self, name: bytes, record: bytes) -> ImportedKind:
        if is_atomic_name(name):
            return ImportedKind.ATOMIC
        if (kind := kind_of(name)) is not KeyKind.ORDINARY:
            return ImportedKind.ITEM if kind is KeyKind.ITEM else ImportedKind.COUNTER
        is_set = record and sets.set_of(record, self._wall_ms())
        return ImportedKind.SET if is_set else ImportedKind.ORDINARY

    def _other_kinds(self, bucket: bytes, kind: ImportedKind) -> set[ImportedKind]:
        """The kinds that the application seems to read in this bucket in place of ``kind``, which
        is ordinary keys or items. The result is empty if ``kind`` fits the bucket."""
        if self._is_tracked(bucket):
            return {ImportedKind.ATOMIC}
        atomic = atomic_name(bucket, b"")
        items = name_of(bucket, ITEMS)
        if kind is ImportedKind.ITEM:
            return set() if self._sample(items) else self._sample(atomic)
        if kind in (keys := self._sample(name_of(bucket, b""), only=KeyKind.ORDINARY)):
            return set()
        return keys.union(*map(self._sample, (atomic, items, name_of(bucket, COUNTERS))))

    def _is_tracked(self, bucket: bytes) -> bool:
        """Whether the bucket has an index or a feed in the ring."""
        name = catalog_name(Scope(prefix=atomic_name(bucket, b"")))
        for record in self._ring.atomic_records([name]).values():
            with suppress(UsageError):  # a malformed catalog keeps no index
                return is_tracked(definitions_in(name, record)[1])
        return False

    def _sample(self, prefix: bytes, only: KeyKind | None = None) -> set[ImportedKind]:
        """The kinds in a small sample of the live keys whose storage names have this prefix."""
        self._ring.scope = self._ring.scope._replace(prefix=prefix)
        for page in self._ring.pages():
            rows = (it for it in page if only in (None, kind_of(it[0][ROW_PREFIX_BYTES:])))
            while some := [*islice(rows, SAMPLE_KEYS)]:
                kinds = {
                    self._kind_of(key[ROW_PREFIX_BYTES:], record)
                    for key, record in self._ring.records(some).items()
                    if has_value(record, self._wall_ms())  # a listing also shows emptied sets
                }
                if kinds:
                    return kinds
        return set()


def _refusal(bucket: bytes, others: set[ImportedKind]) -> str:
    kind = next(it for it in _CURES if it in others)
    where = f"the bucket {shown(bucket)!r}" if bucket else "the default bucket"
    return (
        f"{where} has {kind.value}, and their readers would not see the ordinary keys of this "
        f"import: {_CURES[kind]}. If the application reads ordinary keys there, pass --ordinary "
        "(in Python, ordinary=True)"
    )
