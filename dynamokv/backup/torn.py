"""Decides whether the selected keys of a backup may hold half a transaction.

A backup without a snapshot has read its atomic keys at different times. So it may have one key from
before a transfer and the other from after it. A restore and an export both refuse such keys, unless
the operator accepts them. Even a restore that only adds missing keys would bring half of the
transaction back.

Rules:
    - Ordinary keys take part in no transaction, and a single atomic key always has a committed
      value. So only a selection with at least two atomic keys of the application can be *torn*:
      hold half a transaction.
    - The manifest of an old backup does not say whether there was a snapshot. Most such backups
      were made before dynamokv had transactions, so they are not refused outright. Such a backup
      counts as torn only if a selected atomic key was written while the backup ran.
"""

from __future__ import annotations

from itertools import islice

from dynamokv.backup.reader import BackupReader
from dynamokv.bulk.attempts import RISK
from dynamokv.bulk.changes import PARTS
from dynamokv.bulk.definitions import CATALOGS
from dynamokv.bulk.ring_indexes import DERIVED
from dynamokv.bulk.selection import Selection
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.records import record as records
from dynamokv.records.keys import is_atomic_name


def why_torn(reader: BackupReader, selection: Selection) -> str:
    """The reason for a refusal, with its cure; empty if the selected keys are safe to take."""
    consistent = reader.manifest.consistent
    if consistent:
        return ""
    first_two = [*islice(filter(_is_atomic_key, reader.names(selection)), 2)]
    if len(first_two) < 2:
        return ""
    if consistent is None and not _was_written_meanwhile(reader, selection):
        return ""
    better = _last_with_snapshot(reader)
    other = f"--name {better} for the last one with a snapshot, or " if better else ""
    return (
        f"the backup {reader.name} had no snapshot, so {RISK}: pass {other}--accept-no-snapshot "
        "(accept_no_snapshot=True)"
    )


def _is_atomic_key(name: bytes) -> bool:
    """Whether a stored name is that of an atomic key of the application. The excluded prefixes are
    dynamokv's own: definitions of indexes, parts of large values, and the keys of indexes and
    feeds."""
    return is_atomic_name(name) and not name.startswith((CATALOGS, PARTS, *DERIVED))


def _was_written_meanwhile(reader: BackupReader, selection: Selection) -> bool:
    """Whether a selected atomic key was written after the backup began. The saved record of such a
    key has one version, whose time is that of its last write."""
    return any(
        wall_ms_of(records.decode(record).versions[0].dot.time) > reader.manifest.began_ms
        for name, record in reader.stored(selection.prefixes)
        if _is_atomic_key(name) and name in selection
    )


def _last_with_snapshot(reader: BackupReader) -> str | None:
    ring = reader.manifest.ring
    found = (name for name, it in reader.catalog.manifests() if it.ring == ring and it.consistent)
    return max(found, default=None)
