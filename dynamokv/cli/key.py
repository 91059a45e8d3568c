"""Keys from the command line: the arguments of ``get``, ``put``, ``delete`` and ``keys``.

Rule: a key or the name of a bucket is the bytes that the shell passed, so it need not be text.
"""

from __future__ import annotations

import argparse
from os import fsencode
from typing import Any

from dynamokv.cli import connection, task


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments that name one key."""
    task.add_ring(parser)
    parser.add_argument("key", metavar="KEY")
    add_bucket(parser)


def add_bucket(parser: argparse.ArgumentParser) -> None:
    """The options that name a bucket."""
    parser.add_argument("--bucket", default="", metavar="NAME", help="default: the store itself")
    parser.add_argument("--atomic", action="store_true", help="atomic keys, not ordinary ones")


def name(arguments: argparse.Namespace) -> bytes:
    """The key."""
    return fsencode(arguments.key)


def within(client: connection.Store, arguments: argparse.Namespace) -> Any:
    """What the key is in: the store, one of its buckets, or an atomic bucket."""
    bucket = fsencode(arguments.bucket)
    if arguments.atomic:
        return client.atomic(bucket)
    return client.bucket(bucket) if bucket else client
