"""``dynamokv export``: write the keys of a ring to a file that people and other systems can read.

Rule: a file appears under its name once it is complete. Until then it has a random name, so that no
other file is overwritten.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from contextlib import contextmanager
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
    special = path.exists() and not path.is_file()
    part = path if special else path.with_name(f"{path.name}.{token_hex(4)}.part")
    try:
        with part.open("wb") as file:
            yield file
        if not special:
            part.replace(path)
    except BaseException as error:
        if not special:
            part.unlink(missing_ok=True)
        # Some errors of the ring are timeouts, and so an OSError as well.
        if isinstance(error, OSError) and not isinstance(error, DynamoKVError):
            raise BackupError(f"{name} cannot be written: {error.strerror}") from error
        raise
