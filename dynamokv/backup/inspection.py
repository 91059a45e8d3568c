"""Listing and verification of backups, without a ring."""

from __future__ import annotations

import os
from contextlib import closing

from dynamokv.backup.catalog import BackupManifest, Catalog
from dynamokv.backup.lists import ALL
from dynamokv.backup.reader import open_backup
from dynamokv.backup.targets import open_target
from dynamokv.bulk.progress import Progress, Report
from dynamokv.util.classes import NamedTuple


class _FoundFields(NamedTuple):
    name: str
    cluster: str
    keys: int
    size: int
    seconds: float


class Found(_FoundFields):
    """A completed backup, as listed by ``find``.

    Attributes:
        name: the name of the backup; pass it to ``restore`` or ``verify``.
        cluster: the name of the ring that was backed up.
        keys: the number of keys in the backup.
        size: the bytes needed to restore the backup, including data reused from earlier backups.
        seconds: how long the backup took.
        consistent: whether all its atomic keys were read as of one instant; None if the backup does
            not record that. This is an attribute only, and not an item of the tuple.
    """

    consistent: bool | None = None


def find(place: str | os.PathLike[str]) -> list[Found]:
    """List the completed backups in a directory or an object store.

    Args:
        place: the backup target: a directory, or ``s3://BUCKET/PATH``.

    Returns:
        A ``Found`` for each backup, oldest first.

    Raises:
        BackupError: the target cannot be read, or the manifest of a backup is damaged.
    """
    with closing(open_target(place)) as target:
        catalog = Catalog(target)
        return [_found(name, catalog.manifest(name)) for name in catalog.finished]


def _found(name: str, manifest: BackupManifest) -> Found:
    seconds = (manifest.ended_ms - manifest.began_ms) / 1000
    found = Found(name, manifest.cluster, manifest.keys, manifest.needed_bytes, seconds)
    found.consistent = manifest.consistent
    return found


def verify(
    place: str | os.PathLike[str],
    *,
    name: str | None = None,
    progress: Report = lambda _: None,
) -> tuple[str, int]:
    """Read a whole backup and check every record, without connecting to a ring.

    Args:
        place: the backup target: a directory, or ``s3://BUCKET/PATH``.
        name: the backup to verify; by default the latest.
        progress: called with a ``Progress`` after every 1,024 keys.

    Returns:
        The name of the backup, and the number of keys in it.

    Raises:
        BackupDamaged: a file of the backup is damaged. The message names the file.
        BackupError: the backup does not exist, or the target cannot be read.
    """
    with open_backup(place, name) as reader:
        for _ in reader.stored(ALL, progress):
            pass
        progress(Progress(done=1.0, keys=reader.manifest.keys, copied=0))
    return reader.name, reader.manifest.keys
