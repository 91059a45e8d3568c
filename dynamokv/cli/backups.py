"""Commands for backups: ``backup`` (``create`` here), ``backups`` (``find``) and ``verify``.

Each command has a function that declares its arguments, and one that calls ``dynamokv.backup`` and
returns the exit status. A backup is ``consistent`` if it has a *snapshot*: all its atomic keys were
read as of one instant. The options and the progress bar at the end of this file also serve
``restore``, ``export`` and ``import``.
"""

from __future__ import annotations

import argparse
import logging
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TextIO

from dynamokv import backup
from dynamokv.backup.reader import open_backup
from dynamokv.bulk.attempts import RISK
from dynamokv.bulk.progress import SHARE
from dynamokv.cli import connection
from dynamokv.cli.text import ProgressBar, duration, show, size, table

TARGET: Final = "the backup location: a directory, or s3://BUCKET/PATH with credentials in AWS_*"

_CONSISTENT: Final = {True: "yes", False: "no: it had no snapshot", None: "unknown"}


def create_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    parser.add_argument("target", metavar="TARGET", help=TARGET)
    parser.add_argument(
        "--keep",
        type=int,
        metavar="N",
        help="keep only the ring's latest N backups, and delete older ones (default: keep all)",
    )
    add_share(parser, SHARE)
    add_accept_no_snapshot(parser)


def create(arguments: argparse.Namespace) -> int:
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        made = backup.create(
            client,
            arguments.target,
            keep=arguments.keep,
            share=arguments.share,
            accept_no_snapshot=arguments.accept_no_snapshot,
            progress=report,
        )
    whole = max(made.size, made.copied)  # ``size`` leaves out the manifest and the files' headers
    text = f"{made.name}: {made.keys:,} keys, {size(made.copied)} copied of {size(whole)}"
    if not made.consistent:
        text += ", without a snapshot"
    if made.pruned:
        text += f"\ndeleted: {', '.join(made.pruned)}"
    show(arguments, text, made._asdict() | {"consistent": made.consistent})
    return 0


def find_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("target", metavar="TARGET", help=TARGET)


def find(arguments: argparse.Namespace) -> int:
    found = list(backup.find(arguments.target))
    rows = [("backup", "ring", "keys", "size", "took", "consistent")]
    for it in found:
        figures = f"{it.keys:,}", size(it.size), duration(it.seconds)
        rows.append((it.name, it.cluster, *figures, _CONSISTENT[it.consistent]))
    documents = [it._asdict() | {"consistent": it.consistent} for it in found]
    show(arguments, "\n".join(table(rows)), documents)
    return 0


def verify_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("target", metavar="TARGET", help=TARGET)
    parser.add_argument(
        "--name", metavar="BACKUP", help="name of the backup to read (default: the latest backup)"
    )


def verify(arguments: argparse.Namespace) -> int:
    with reporting(sys.stderr) as report:
        name, keys = backup.verify(arguments.target, name=arguments.name, progress=report)
    with open_backup(arguments.target, name) as reader:
        consistent = reader.manifest.consistent
    text = f"{name}: {keys:,} keys, all sound"
    if consistent is False:
        text += f", but without a snapshot, so {RISK}"
    show(arguments, text, {"name": name, "keys": keys, "consistent": consistent})
    return 0


def add_share(parser: argparse.ArgumentParser, default: float) -> None:
    parser.add_argument(
        "--share",
        type=float,
        default=default,
        metavar="FRACTION",
        help="fraction of time spent sending requests; a lower value puts less load on the ring "
        f"(default: {default:g})",
    )


def add_accept_no_snapshot(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--accept-no-snapshot",
        action="store_true",
        help="succeed even if the atomic keys cannot be read at one instant, so that the copy may "
        "hold half a transaction (default: fail with exit status 5)",
    )


def add_overwrite(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--overwrite",
        action="store_true",
        help="replace the values of keys that already exist in the ring (default: skip them)",
    )


def outcome(
    done: backup.Restored | backup.Copied | backup.Moved, destination: str = "the ring"
) -> str:
    """What became of the keys of a restore or an import."""
    text = f"{done.written:,} keys written"
    if done.kept:
        text += f"; left as {destination} has them: {done.kept:,} (--overwrite replaces them)"
    if done.expired:
        text += f"; left out because they have expired: {done.expired:,}"
    return text


@contextmanager
def reporting(
    stream: TextIO, clock: Callable[[], float] = time.monotonic
) -> Iterator[Callable[[backup.Progress], None]]:
    """A ``progress`` callback for ``dynamokv.backup`` that draws a progress bar."""
    began = clock()

    def report(progress: backup.Progress) -> None:
        copied = f", {size(progress.copied)} copied" if progress.copied else ""
        bar.show(progress.done, f"{progress.keys:,} keys{copied}{_pace(progress, clock() - began)}")

    def make_room(_: logging.LogRecord) -> bool:
        """A filter that drops nothing, and erases the bar before a log line is printed."""
        bar.erase()
        return True

    log = logging.getLogger("dynamokv.backup")
    with ProgressBar(stream) as bar:
        log.addFilter(make_room)
        try:
            yield report
        finally:
            log.removeFilter(make_room)


def _pace(progress: backup.Progress, seconds: float) -> str:
    """The mean rate and the time left, as text. It is empty during the first second."""
    if seconds < 1:
        return ""
    rate = f", {progress.keys / seconds:,.0f}/s"
    if not 0 < progress.done < 1:
        return rate
    return f"{rate}, {duration(seconds * (1 - progress.done) / progress.done)} to go"
