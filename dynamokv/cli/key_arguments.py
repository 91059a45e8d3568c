"""The arguments that name a key and its bucket, and what they stand for.

``get``, ``put``, ``delete``, ``keys``, ``watch`` and ``explain`` share them. The ``add`` functions
declare the arguments. ``key_in`` and ``bucket_in`` turn the parsed arguments into the key's bytes,
and into a handle of its bucket.
"""

from __future__ import annotations

import argparse
import sys
from os import fsencode
from typing import Any

from dynamokv import UsageError
from dynamokv.api.siblings.resolvers import Resolver
from dynamokv.cli import connection
from dynamokv.cli.sort_keys import parse_sort_key


def parse_limit(word: str) -> int:
    if not word.isdecimal() or not 0 < int(word) <= sys.maxsize:
        raise argparse.ArgumentTypeError(f"the limit must be a positive whole number, not {word!r}")
    return int(word)


def add_key_arguments(parser: argparse.ArgumentParser, *, counters: bool = True) -> None:
    """The arguments that name one key."""
    connection.add_ring(parser)
    parser.add_argument("key", metavar="KEY", help="the name of the key")
    add_bucket_options(parser, counters=counters)


def add_any_key_arguments(parser: argparse.ArgumentParser, *, counters: bool = True) -> None:
    """The arguments that name one key, for a command that finds out by itself whether the key is
    ordinary, atomic or a counter."""
    add_key_arguments(parser, counters=counters)
    parser.add_argument(
        "--ordinary",
        action="store_true",
        help="use the ordinary key or item (default: the one kind that has the key)",
    )


def add_bucket_options(
    parser: argparse.ArgumentParser, *, counters: bool
) -> argparse._MutuallyExclusiveGroup:
    """The options that name a bucket. Returns the mutually exclusive group that holds ``--ordered``
    and ``--counters``, so that a command can add to it."""
    parser.set_defaults(ordinary=False, counters=False, partition_keys=False)
    parser.add_argument(
        "--bucket",
        default="",
        metavar="NAME",
        help="bucket (key namespace) to use (default: no bucket)",
    )
    parser.add_argument(
        "--atomic",
        action="store_true",
        help="use the atomic (linearizable) keys or items instead of ordinary ones",
    )
    parser.add_argument(
        "--sort-key",
        action="store_true",
        help="read each key, prefix and bound as the parts of a sort_key, with commas between "
        'them: 7, 2027-01-09, 2027-01-09T12:00Z, a UUID, text, or "text in quotes"',
    )
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument(
        "--ordered",
        type=fsencode,
        metavar="PARTITION_KEY",
        help="use the ordered items under this partition key",
    )
    if counters:
        kinds.add_argument("--counters", action="store_true", help="use the counters of the bucket")
    return kinds


def key_in(arguments: argparse.Namespace) -> bytes:
    return encoded_word(arguments, arguments.key)


def encoded_word(arguments: argparse.Namespace, word: str) -> bytes:
    """The key, prefix or bound that a word of the command stands for."""
    return fsencode(parse_sort_key(word) if arguments.sort_key and word else word)


def names_key_kind(arguments: argparse.Namespace) -> bool:
    """Whether the arguments ask for ordinary keys, ordered items or counters."""
    # Only the command ``keys`` has ``--partition-keys``, which lists those of ordered items.
    is_ordered = arguments.ordered is not None or arguments.partition_keys
    return bool(is_ordered or arguments.ordinary or arguments.counters)


def bucket_in(
    client: connection.Store,
    arguments: argparse.Namespace,
    resolver: Resolver | None = None,
) -> Any:
    """The store, or the bucket of any kind, that the arguments name."""
    bucket = fsencode(arguments.bucket)
    if arguments.atomic:
        return _atomic_bucket(client, arguments)
    if arguments.counters and not bucket:
        raise UsageError("--counters needs --bucket NAME, the name in kv.counters(NAME)")
    if arguments.counters:
        return client.counters(bucket)
    store = client.bucket(bucket, resolver=resolver) if bucket else client
    return store if arguments.ordered is None else store.ordered(arguments.ordered)


def _atomic_bucket(client: connection.Store, arguments: argparse.Namespace) -> Any:
    if arguments.counters:
        raise UsageError("--counters is not allowed with --atomic: omit one of them")
    bucket = client.atomic(fsencode(arguments.bucket))
    return bucket if arguments.ordered is None else bucket.ordered(arguments.ordered)
