"""Advice for errors about an index whose keys a function computes.

The ring does not store that function: only the application has it. So no command can query such an
index, or write the items of its bucket.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from os import fsencode

from dynamokv import Overloaded, QuorumError, UsageError
from dynamokv.cli import connection
from dynamokv.cli.other_buckets import PAGE_MS


@contextmanager
def advice_on_functions(client: connection.Store, arguments: argparse.Namespace) -> Iterator[None]:
    """Add advice to the error of a refused write, if an index of the bucket needs a function.
    The error itself says to declare that function, which no command can do."""
    try:
        yield
    except UsageError as error:
        with suppress(QuorumError, Overloaded):
            bucket = client.atomic(fsencode(arguments.bucket), timeout=PAGE_MS / 1000)
            for index in bucket.indexes() if arguments.atomic else ():
                # An index by a function has no ``definition``, because the function is not stored.
                if index.definition is None and index.state != "dropping":
                    error.args = (f"{error}. {no_function(index.name)}",)
                    break
        raise


def no_function(index: str) -> str:
    """Why a command cannot use an index, and the cure."""
    return (
        f"No command has the function of the index {index!r}: do this in the application, or "
        "replace the index by one with --field"
    )
