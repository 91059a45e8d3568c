"""Commands for backups: ``backup``, ``backups``, ``verify``, ``restore``, ``export``, ``import``.

Rules:
    - An export is written under a random name and renamed when it is complete, so that a failed
      export overwrites nothing.
    - A replaced file keeps its permissions, and a symbolic link keeps pointing to it. Otherwise an
      export would show all data to users who could not read the previous export.
"""

from __future__ import annotations

import argparse
import os
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from typing import BinaryIO, Final, TextIO

from dynamokv import backup
from dynamokv.backup.creation import SHARE
from dynamokv.cli import connection
from dynamokv.cli.text import ProgressBar, duration, show, size, table
from dynamokv.errors import BackupError, DynamoKVError

STANDARD: Final = "-"
TARGET: Final = "the backup location: a directory, or s3://BUCKET/PATH with credentials in AWS_*"


def create_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    parser.add_argument("target", metavar="TARGET", help=TARGET)
    parser.add_argument(
        "--keep",
        type=int,
        metavar="N",
        help="keep only the latest N backups and delete older backups (default: keep all)",
    )
    _add_share(parser, SHARE)


def create(arguments: argparse.Namespace) -> int:
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        made = backup.create(
            client, arguments.target, keep=arguments.keep, share=arguments.share, progress=report
        )
    text = f"{made.name}: {made.keys:,} keys, {size(made.copied)} copied of {size(made.size)}"
    if made.pruned:
        text += f"\ndeleted: {', '.join(made.pruned)}"
    show(arguments, text, made._asdict())
    return 0


def find_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("target", metavar="TARGET", help=TARGET)


def find(arguments: argparse.Namespace) -> int:
    found = list(backup.find(arguments.target))
    rows = [("backup", "ring", "keys", "size", "took")]
    rows += [
        (it.name, it.cluster, f"{it.keys:,}", size(it.size), duration(it.seconds)) for it in found
    ]
    show(arguments, "\n".join(table(rows)), [it._asdict() for it in found])
    return 0


def verify_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("target", metavar="TARGET", help=TARGET)
    parser.add_argument(
        "--name", metavar="BACKUP", help="name of the backup to read (default: the latest backup)"
    )


def verify(arguments: argparse.Namespace) -> int:
    with reporting(sys.stderr) as report:
        name, keys = backup.verify(arguments.target, name=arguments.name, progress=report)
    show(arguments, f"{name}: {keys:,} keys, all sound", {"name": name, "keys": keys})
    return 0


def restore_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    parser.add_argument("target", metavar="TARGET", help=TARGET)
    parser.add_argument(
        "--name", metavar="BACKUP", help="name of the backup to read (default: the latest backup)"
    )
    _add_overwrite(parser)
    _add_share(parser, 1.0)


def restore(arguments: argparse.Namespace) -> int:
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        done = backup.restore(
            client,
            arguments.target,
            name=arguments.name,
            overwrite=arguments.overwrite,
            share=arguments.share,
            progress=report,
        )
    show(arguments, f"{done.name}: {_outcome(done[1:])}", done._asdict())
    return 0


def export_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    _add_file(parser, "output")
    _add_share(parser, SHARE)


def _add_file(parser: argparse.ArgumentParser, stream: str) -> None:
    parser.add_argument(
        "file",
        nargs="?",
        default=STANDARD,
        metavar="FILE",
        help=f"path of the file (default: standard {stream})",
    )
    parser.add_argument(
        "--format",
        choices=backup.FORMATS,
        help="file format (default: cbor if the file name ends with .cbor, otherwise jsonl)",
    )


def _format_of(arguments: argparse.Namespace) -> str:
    return arguments.format or ("cbor" if arguments.file.endswith(".cbor") else "jsonl")


def export(arguments: argparse.Namespace) -> int:
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        _written(arguments.file) as file,
        reporting(sys.stderr) as report,
    ):
        count = backup.export_to(
            client, file, format=_format_of(arguments), share=arguments.share, progress=report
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


def import_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    _add_file(parser, "input")
    _add_overwrite(parser)
    _add_share(parser, 1.0)


def import_(arguments: argparse.Namespace) -> int:
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        _read(arguments.file) as file,
        reporting(sys.stderr) as report,
    ):
        done = backup.import_from(
            client,
            file,
            format=_format_of(arguments),
            overwrite=arguments.overwrite,
            share=arguments.share,
            progress=report,
        )
    show(arguments, _outcome(done[1:]), done._asdict())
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


def _add_share(parser: argparse.ArgumentParser, default: float) -> None:
    parser.add_argument(
        "--share",
        type=float,
        default=default,
        metavar="FRACTION",
        help="fraction of time spent sending requests; a lower value puts less load on the ring "
        f"(default: {default:g})",
    )


def _add_overwrite(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--overwrite",
        action="store_true",
        help="replace the values of keys that already exist in the ring (default: skip them)",
    )


def _outcome(done: tuple[int, int, int]) -> str:
    """What became of the keys of a restore or an import."""
    count, kept, expired = done
    text = f"{count:,} keys written"
    if kept:
        text += f"; left as the ring has them: {kept:,} (--overwrite replaces them)"
    if expired:
        text += f"; expired meanwhile: {expired:,}"
    return text


@contextmanager
def reporting(stream: TextIO) -> Iterator[Callable[[backup.Progress], None]]:
    """A ``progress`` callback for ``dynamokv.backup`` that draws a progress bar."""

    def report(progress: backup.Progress) -> None:
        copied = f", {size(progress.copied)} copied" if progress.copied else ""
        bar.show(progress.done, f"{progress.keys:,} keys{copied}")

    with ProgressBar(stream) as bar:
        yield report
