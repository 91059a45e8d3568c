"""Whether the argument RING of a command names a backup target instead of a ring.

``get``, ``keys`` and ``export`` can read a backup as well as a running ring. A *target* is where
backups are kept: an ``s3://`` URL, or a directory that contains a backup. Any other directory is
taken for the data directory of a member.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from dynamokv.cli import connection
from dynamokv.errors import UsageError


def add_backup_name(parser: argparse.ArgumentParser) -> None:
    """Add ``--name``, which chooses a backup when RING is a backup target."""
    parser.add_argument(
        "--name",
        metavar="BACKUP",
        help="RING may also be a backup target: a directory, or s3://BUCKET/PATH. This names the "
        "backup to read there (default: the latest)",
    )


def names_backup(arguments: argparse.Namespace) -> bool:
    """Whether RING is a backup target. Raises ``UsageError`` if an option does not fit: ``--name``
    with a ring, or an option of the connection with a backup target."""
    word = arguments.ring
    if not (word.lower().startswith("s3://") or _has_backup(word)):
        if arguments.name is not None:
            raise UsageError(
                "--name applies to a backup, and the first argument is no target that has one: "
                "pass a directory with backups, or s3://BUCKET/PATH"
            )
        return False
    if given := connection.options_in(arguments):
        raise UsageError(f"{given[0]} applies to a ring, not to a backup: omit it")
    return True


def _has_backup(word: str) -> bool:
    if not (word and Path(word).is_dir()):
        return False
    from dynamokv.backup.catalog import MANIFEST  # a command for a ring does not load the backups
    from dynamokv.backup.folders import BACKUP_NAME

    # A user may name the folder of one backup instead of the target that contains it. That counts
    # as a target here, so that ``open_backup`` can explain the mistake.
    manifests = [*Path(word).glob(f"*/{MANIFEST}"), *Path(word).glob(MANIFEST)]
    return any(BACKUP_NAME.fullmatch(it.parent.name) for it in manifests)
