"""The command ``restore``."""

from __future__ import annotations

import argparse
import sys

from dynamokv import backup
from dynamokv.cli import connection
from dynamokv.cli.backups import add_overwrite, add_share, outcome, reporting, verify_arguments
from dynamokv.cli.text import show


def add_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    verify_arguments(parser)
    add_overwrite(parser)
    add_share(parser, 1.0)


def run(arguments: argparse.Namespace) -> int:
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
    show(arguments, f"{done.name}: {outcome(done)}", done._asdict())
    return 0
