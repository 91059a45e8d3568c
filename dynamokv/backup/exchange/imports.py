"""Imports: the entries of a file, written to a ring as they are read.

Rules:
    - A faulty entry is named by its position. The entries before it were written, and the import
      can be repeated.
    - JSON Lines has one entry on each line, and nothing else. Documents have their own format,
      ``json``.
"""

from __future__ import annotations

import os
import re
from functools import partial
from typing import BinaryIO, Final, cast

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Key
from dynamokv.api.internals import Internals
from dynamokv.backup.creation import Progress, Report
from dynamokv.backup.exchange import cbor_reader, csv_reader, json_reader
from dynamokv.backup.exchange.entries import bucket_scope
from dynamokv.backup.exchange.file_input import InvalidEntry, content_of
from dynamokv.backup.exchange.redis_import import import_redis
from dynamokv.backup.exchange.redis_server import is_redis_url
from dynamokv.backup.exchange.siblings import rows_of
from dynamokv.backup.pace import Pacer
from dynamokv.backup.restoration import KEYS_A_REPORT, Restored
from dynamokv.backup.ring_writes import RingWrites
from dynamokv.errors import UsageError

_READERS: Final = {
    "jsonl": json_reader.read_lines,
    "json": json_reader.read_document,
    "csv": csv_reader.read_rows,
    "cbor": cbor_reader.read_items,
}

IMPORT_FORMATS: Final = tuple(_READERS)

_BEGINNINGS: Final = (
    (rb"\[\s*(\{|\]|$)", "a JSON array", ("json",)),
    (rb"\{ *[\r\n]", "JSON with objects of several lines", ("json",)),
    (rb'\{\s*"', "JSON", ("json", "jsonl")),
    (rb'(?i)([\w" ]*[,;\t|])*[" ]*(sort_)?key[" ]*[,;\t|]', "CSV", ("csv",)),
    (rb"(?s)[\x80-\xbf].{0,9}(ckey|fbucket|evalue)", "CBOR", ("cbor",)),
)
"""How a file begins, what it is then, and the formats that read it. The first match counts."""

MESSAGE_CHARACTERS_MAX: Final = 400
"""Of the reason for a refusal, which may quote megabytes of the entry."""


def import_from(
    store: BlockingStore,
    file: BinaryIO | str,
    *,
    format: str = "jsonl",
    bucket: Key = "",
    atomic: bool = False,
    overwrite: bool = False,
    share: float = 1.0,
    progress: Report = lambda _: None,
) -> Restored:
    """Load the keys and values of a file into the ring. An import is safe to repeat.

    If the file has a key several times, its last entry counts. Entries that an export has marked
    as siblings become siblings again. They are refused with ``atomic``.

    Args:
        store: a member or client of the ring.
        file: a file opened for reading in binary mode, which may be compressed with gzip. Or the
            URL of a Redis server, for which ``import_redis`` has more options.
        format: ``"jsonl"``, ``"json"`` (also an array of entries, or an object of keys and values),
            ``"csv"`` or ``"cbor"``.
        bucket: the bucket for the entries that name none.
        atomic: make atomic keys of the entries that have no field ``atomic``. Sets, ordered items
            and counters stay what they are.
        overwrite: replace the values of keys that already exist in the ring. By default, existing
            keys are skipped.
        share: the fraction of time spent sending requests, above 0 and at most 1.
        progress: called with a ``Progress`` after every 1,024 keys.

    Returns:
        A ``Restored`` with the numbers of written, skipped and expired keys.

    Raises:
        UsageError: an argument or an entry of the file is invalid. The message gives the entry's
            line or number; all earlier entries were imported.
        BackupError: the file cannot be read.
        TooManySiblings: keys that the ring does not take whole were left out, and all others
            were written.
        UpgradeRequired: an entry is an ordered item or a counter, and a member runs a release
            without them. All earlier entries were imported.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    if isinstance(file, str) and is_redis_url(file):
        run = partial(import_redis, store, file, bucket=bucket, atomic=atomic)
        copied = run(overwrite=overwrite, share=share, progress=progress)
        return Restored("", copied.written, copied.kept, copied.expired)
    if format not in _READERS:
        raise UsageError(f"format must be one of {', '.join(IMPORT_FORMATS)}, not {format!r}")
    scope, defaults, count = Internals(store).scope, {"bucket": bucket, "atomic": atomic}, 0
    bucket_scope(scope, bucket, atomic)  # a wrong name is no fault of the first entry
    writes = RingWrites(store, Pacer(store, share), overwrite=overwrite)
    head = b""
    try:
        content = content_of(file)
        head = content.head
        for row in rows_of(scope, _READERS[format](content), defaults):
            writes.add(*row)
            count += 1
            if not count % KEYS_A_REPORT:
                progress(Progress(_part_read(cast(BinaryIO, file)), count, 0))
    except InvalidEntry as error:
        writes.flush()
        raise _refusal(error, count, format, head) from error.__cause__
    writes.finish()
    return Restored("", writes.written, writes.kept, writes.expired)


def _part_read(file: BinaryIO) -> float:
    """The part of a file that was read; 0 for one without a size, such as a pipe."""
    try:
        return min(1.0, file.tell() / os.fstat(file.fileno()).st_size)
    except (OSError, AttributeError, ZeroDivisionError):
        return 0.0


def _refusal(error: InvalidEntry, imported: int, format: str, head: bytes) -> UsageError:
    reason = str(error)[:MESSAGE_CHARACTERS_MAX]
    if imported:
        return UsageError(
            f"{reason}; all earlier entries were imported: correct this entry, and import the file "
            "again"
        )
    if found := _other_format(head, format):
        what, right = found
        return UsageError(
            f"the file is {what}, but was read as {format}; nothing was imported: pass --format "
            f"{right} (in Python, format={right!r}), or end the file's name with .{right}"
        )
    return UsageError(
        f"{reason}; nothing was imported: correct this entry, or give the file's format if it is "
        f"not {format} (jsonl, json for an array or object, csv, cbor), and import the file again"
    )


def _other_format(head: bytes, format: str) -> tuple[str, str] | None:
    """What a file with these first bytes is, and its format, if that is clearly not this one."""
    # Without its byte order mark and its zero bytes, ASCII in UTF-16 is ASCII.
    start = head.lstrip(b"\xef\xbb\xbf\xfe\xff").replace(b"\0", b"").lstrip()
    for pattern, what, formats in _BEGINNINGS:
        if re.match(pattern, start):
            return None if format in formats else (what, formats[0])
    return None
