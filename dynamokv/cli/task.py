"""Long tasks from the command line: the arguments for their ring, and a bar of progress.

Rules:
    - The bar goes to stderr, and only to a terminal. So a job of cron prints its result alone.
"""

from __future__ import annotations

import argparse
import time
from typing import Any, Final, TextIO

from dynamokv.backup import Progress
from dynamokv.cli import connection
from dynamokv.cli.change import WIDTH
from dynamokv.cli.text import size

SHOW_SECONDS: Final = 0.2
"""Time between two looks at the progress."""

PLACE: Final = "a directory, or s3://BUCKET/PATH with its credentials in AWS_... variables"


def add_ring(parser: argparse.ArgumentParser) -> None:
    """The arguments that say which ring is meant."""
    parser.add_argument("ring", metavar="RING", help=connection.RING)
    connection.add_arguments(parser)


def add_share(parser: argparse.ArgumentParser, default: float) -> None:
    """The argument that says how busy the ring may get."""
    parser.add_argument(
        "--share",
        type=float,
        default=default,
        metavar="PART",
        help=f"of the time, for requests; the rest belongs to applications; default: {default:g}",
    )


def add_overwrite(parser: argparse.ArgumentParser) -> None:
    """The argument for keys that the ring has."""
    parser.add_argument(
        "--overwrite",
        action="store_true",
        help="replace the values of keys that the ring has; default: they stay as they are",
    )


def connected(arguments: argparse.Namespace, **settings: Any) -> connection.Store:
    """A client of the ring."""
    return connection.connected(arguments, [arguments.ring], **settings)


class Meter:
    """A bar of progress on a terminal, while its ``with`` block runs."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._shows = stream.isatty()
        self._next = 0.0

    def __enter__(self) -> Meter:
        return self

    def __exit__(self, *_: object) -> None:
        if self._shows:
            self._stream.write("\r\x1b[K")
            self._stream.flush()

    def __call__(self, progress: Progress) -> None:
        """Show the progress, if the last look was some time ago."""
        now = time.monotonic()
        if self._shows and now >= self._next:
            self._next = now + SHOW_SECONDS
            self._stream.write(f"\r{line(progress)}\x1b[K")
            self._stream.flush()


def line(progress: Progress) -> str:
    """The bar, and what has been done."""
    full = int(WIDTH * progress.done)
    copied = f", {size(progress.copied)} copied" if progress.copied else ""
    return f"[{'#' * full}{'.' * (WIDTH - full)}] {progress.keys:,} keys{copied}"


def written(done: tuple[int, int, int]) -> str:
    """What became of the keys of a restore or an import."""
    count, kept, expired = done
    text = f"{count:,} keys written"
    if kept:
        text += f"; left as the ring has them: {kept:,} (--overwrite replaces them)"
    if expired:
        text += f"; expired meanwhile: {expired:,}"
    return text
