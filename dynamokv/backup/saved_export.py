"""Exports the keys of a backup, without a ring."""

from __future__ import annotations

import os
from typing import BinaryIO

from dynamokv.api.serializers.values import CBOR
from dynamokv.backup.reader import open_backup
from dynamokv.backup.torn import why_torn
from dynamokv.bulk.definitions import CATALOGS
from dynamokv.bulk.progress import Report
from dynamokv.bulk.ring_indexes import DERIVED
from dynamokv.bulk.selection import Keys, Selection
from dynamokv.errors import NoSnapshot
from dynamokv.import_export.exports import EntryWriter
from dynamokv.ports import Serializer


def export_backup(
    place: str | os.PathLike[str],
    file: BinaryIO,
    *,
    name: str | None = None,
    format: str = "jsonl",
    bucket: Keys = None,
    key: Keys = None,
    prefix: Keys = None,
    partition_key: Keys = None,
    serializer: Serializer = CBOR,
    accept_no_snapshot: bool = False,
    progress: Report = lambda _: None,
) -> int:
    """Write the keys of a backup to a file, as ``export_to`` does for a ring.

    The file has the keys as they were when the backup was made, including those that have expired
    since. The other arguments and the result are those of ``export_to``.

    Args:
        place: the backup target: a directory, or ``s3://BUCKET/PATH``.
        file: a file opened for writing in binary mode.
        name: the backup to read; by default the latest.
        serializer: the application's own serializer, if it has one. If it is not passed, the values
            that it wrote are exported as their stored bytes.
        accept_no_snapshot: export atomic keys even if the backup had no snapshot, and so may hold
            half a transaction.

    Raises:
        UsageError: an argument is invalid, or a selected bucket, key or prefix matches nothing.
        BackupError: the backup does not exist, or cannot be read.
        NoSnapshot: several atomic keys are selected, and the backup had no snapshot.
    """
    selection = Selection.of(bucket, key, prefix, partition_key)
    count = 0
    with EntryWriter(file, format) as writer, open_backup(place, name) as reader:
        reader.check(selection)
        if not accept_no_snapshot and (torn := why_torn(reader, selection)):
            raise NoSnapshot(f"nothing was exported, because {torn}")
        scope = reader.scope._replace(serializer=serializer)
        # Names under ``DERIVED`` are internal keys of indexes and feeds, which are never exported.
        # Those under ``CATALOGS`` define indexes: they are exported, but do not count as keys.
        for stored_name, record in reader.rows(selection, progress):
            if not stored_name.startswith(DERIVED) and writer.write(stored_name, record, scope):
                count += not stored_name.startswith(CATALOGS)
    return count
