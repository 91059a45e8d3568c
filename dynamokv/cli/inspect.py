"""``dynamokv inspect``: print a file of a data directory in readable form."""

from __future__ import annotations

import argparse
import json
from pathlib import Path

from dynamokv.cli.text import printable
from dynamokv.storage.lsm.inspect import DAMAGE, inspect

HELP = "print a file of a data directory: a log, a table, a manifest"
EXIT_DAMAGED = 1


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    parser.add_argument("file", type=Path, nargs="+", metavar="FILE", help="file to print")
    parser.add_argument("--rows", action="store_true", help="every row as well")


def run(arguments: argparse.Namespace) -> int:
    """Print the files. The exit status is 1 if one is damaged."""
    damaged = False
    found: dict[str, list[str]] = {}
    for path in arguments.file:
        found[str(path)] = lines = []
        if not arguments.json:
            print(printable(f"{path}:"))
        for line in inspect(path, rows=arguments.rows):
            damaged = damaged or line.startswith(DAMAGE)
            if arguments.json:
                lines.append(line)
            else:
                print(printable(f"  {line}"))
    if arguments.json:
        print(json.dumps(found))
    return EXIT_DAMAGED if damaged else 0
