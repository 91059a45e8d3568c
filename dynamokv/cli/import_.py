"""``dynamokv import``: write the keys of a file into a ring."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from dynamokv import backup as backups
from dynamokv.cli import task
from dynamokv.cli.export import STANDARD, add_file, format_of
from dynamokv.cli.text import show
from dynamokv.errors import BackupError

HELP = "write the keys of a JSON Lines or CBOR file into a ring"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    task.add_ring(parser)
    add_file(parser, "input")
    task.add_overwrite(parser)
    task.add_share(parser, 1.0)


def run(arguments: argparse.Namespace) -> int:
    """Print what became of the keys."""
    with (
        task.connected(arguments) as client,
        _read(arguments.file) as file,
        task.Meter(sys.stderr) as meter,
    ):
        done = backups.import_from(
            client,
            file,
            format=format_of(arguments),
            overwrite=arguments.overwrite,
            share=arguments.share,
            progress=meter,
        )
    show(arguments, task.written(done[1:]), done._asdict())
    return 0


@contextmanager
def _read(name: str) -> Iterator[BinaryIO]:
    if name == STANDARD:
        yield sys.stdin.buffer
        return
    try:
        file = Path(name).open("rb")  # noqa: SIM115 (errors of the ring are not about this file)
    except OSError as error:
        raise BackupError(f"{name} cannot be read: {error.strerror}") from error
    with file:
        yield file
