"""``dynamokv export``: write the keys of a ring to a file that people and other systems can read.

Rules:
    - A file appears under its name once it is complete. Until then it has a random name, so that no
      other file is overwritten.
    - A file that is replaced keeps its permissions, and a symbolic link keeps leading to it.
      Otherwise an export would show all data to users who could not read the previous one.
"""

from __future__ import annotations

import argparse
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from typing import BinaryIO

from dynamokv import backup as backups
from dynamokv.backup.creation import SHARE
from dynamokv.cli import task
from dynamokv.errors import BackupError, DynamoKVError

HELP = "write all keys as JSON Lines or CBOR"
STANDARD = "-"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    task.add_ring(parser)
    add_file(parser, "output")
    task.add_share(parser, SHARE)


def add_file(parser: argparse.ArgumentParser, stream: str) -> None:
    """The arguments for the file."""
    parser.add_argument(
        "file", nargs="?", default=STANDARD, metavar="FILE", help=f"default: standard {stream}"
    )
    parser.add_argument(
        "--format",
        choices=backups.FORMATS,
        help="default: cbor for a file whose name ends with .cbor, else jsonl",
    )


def format_of(arguments: argparse.Namespace) -> str:
    """The format of the file."""
    return arguments.format or ("cbor" if arguments.file.endswith(".cbor") else "jsonl")


def run(arguments: argparse.Namespace) -> int:
    """Write the file, and say on stderr how many keys it has."""
    with (
        task.connected(arguments) as client,
        _written(arguments.file) as file,
        task.Meter(sys.stderr) as meter,
    ):
        count = backups.export_to(
            client, file, format=format_of(arguments), share=arguments.share, progress=meter
        )
    print(f"{count:,} keys written", file=sys.stderr)
    return 0


@contextmanager
def _written(name: str) -> Iterator[BinaryIO]:
    if name == STANDARD:
        yield sys.stdout.buffer
        return
    path = Path(name)
    try:
        is_special = path.exists() and not path.is_file()
        with path.open("wb") if is_special else _replaced(Path(os.path.realpath(path))) as file:
            yield file
    except DynamoKVError:
        raise  # some errors of the ring are timeouts, and so an OSError as well
    except OSError as error:
        raise BackupError(f"{name} cannot be written: {error.strerror}") from error


@contextmanager
def _replaced(path: Path) -> Iterator[BinaryIO]:
    """A new file, which takes this path when the block ends without an error."""
    old = path.stat() if path.exists() else None
    part = path.with_name(f"{path.name}.{token_hex(4)}.part")
    descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if old else 0o666)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if old:
                _copy_permissions(old, descriptor)
            yield file
        part.replace(path)
    except BaseException:
        part.unlink(missing_ok=True)
        raise


def _copy_permissions(old: os.stat_result, descriptor: int) -> None:
    """Give a file the owner, group and mode of another, as far as this user and the file system
    allow. A group that differs from the old one gets no rights."""
    for owner, group in ((-1, old.st_gid), (old.st_uid, -1)):
        with suppress(OSError):
            os.fchown(descriptor, owner, group)
    mode = stat.S_IMODE(old.st_mode)
    if os.fstat(descriptor).st_gid != old.st_gid:
        mode &= ~stat.S_IRWXG
    with suppress(OSError):
        os.fchmod(descriptor, mode)
