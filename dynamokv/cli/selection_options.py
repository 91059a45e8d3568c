"""The options with which ``restore`` and ``export`` select keys (``bulk/selection.py``)."""

from __future__ import annotations

import argparse
from os import fsdecode, fsencode
from typing import Any, Final

from dynamokv.cli.sort_keys import parse_sort_key
from dynamokv.errors import UsageError

_REPEATABLE_OPTIONS: Final = (
    ("--bucket", "NAME", "only this bucket, with its indexes; '' for the keys without a bucket"),
    ("--key", "KEY", "only this key of the bucket"),
    ("--prefix", "PREFIX", "only the keys of the bucket that begin with this"),
    ("--partition-key", "KEY", "only the ordered items under this partition key"),
)


def add_selection(parser: argparse.ArgumentParser, verb: str) -> None:
    add = parser.add_argument_group(f"what to {verb} (default: all keys)").add_argument
    for option, metavar, about in _REPEATABLE_OPTIONS:
        add(option, action="append", type=fsencode, metavar=metavar, help=f"{about}; repeatable")
    add(
        "--sort-key",
        action="store_true",
        help="read each --key and --prefix as the parts of a sort_key, as the command get does",
    )


def selection_in(arguments: argparse.Namespace) -> dict[str, Any]:
    """The keyword arguments ``bucket``, ``key``, ``prefix`` and ``partition_key`` with which a
    restore or an export selects keys, taken from the command's options."""
    key_filters = {"key": arguments.key, "prefix": arguments.prefix}
    if arguments.sort_key:
        if not any(key_filters.values()):
            raise UsageError("--sort-key applies to nothing: omit it, or add --key or --prefix")
        key_filters = {
            name: given and [parse_sort_key(fsdecode(it)) for it in given]
            for name, given in key_filters.items()
        }
    return key_filters | {"bucket": arguments.bucket, "partition_key": arguments.partition_key}
