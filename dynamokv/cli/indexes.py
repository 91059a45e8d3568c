"""The command ``index``: lists, creates, checks and drops the stored indexes of atomic buckets.

An index finds the *items* (atomic keys) of a bucket by a field of their values, and has an *entry*
for each indexed value. It is *stored* once ``create_index`` has recorded it in the ring. A check
compares entries and items: an entry is *missing* if an item needs it but the index lacks it, and
*stale* if no item needs it. An item is *left out* if its value cannot be indexed.

Rules:
    - The output names each item by the arguments that ``get`` and ``put`` take for it, so that they
      can be pasted into those commands.
    - If an index lacks items, the exit status is 4, so that a script can tell that from an error.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from os import fsencode
from typing import Any, Final

from dynamokv import (
    AtomicBucket,
    Index,
    IndexReport,
    Overloaded,
    QuorumError,
    UnfinishedIndex,
    UniqueViolation,
    UsageError,
)
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.ordered.sort_keys import is_sort_key, sort_key_parts
from dynamokv.api.plumbing.calls import Key
from dynamokv.api.serializers.key_names import shown
from dynamokv.bulk.plain_values import JSON_TYPES, plain
from dynamokv.cli import connection
from dynamokv.cli.bucket_actions import EXIT_INCOMPLETE, BucketActions, warn_of_ordinary_keys
from dynamokv.cli.index_functions import no_function
from dynamokv.cli.text import ProgressBar, printable, quoted, table

_ACTIONS: Final = BucketActions(
    noun="index",
    example="email --bucket users",
    options={
        "list": (),
        "create": ("field", "each", "sort_by", "unique", "timeout"),
        "check": ("repair",),
        "drop": ("timeout",),
    },
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _ACTIONS.add_arguments(parser)
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--field", metavar="PATH", help="create: index this field, as address.city")
    source.add_argument("--each", metavar="PATH", help="create: index each element of this list")
    parser.add_argument(
        "--sort-by",
        action="append",
        metavar="PATH",
        help="create: sort the matches by this field; repeat it for further fields",
    )
    parser.add_argument(
        "--unique", action="store_true", help="create: refuse a second item with the same fields"
    )
    parser.add_argument(
        "--repair", action="store_true", help="check: add missing entries, and remove stale ones"
    )
    parser.add_argument(
        "--timeout",
        type=connection.seconds,
        metavar="TIME",
        help="create, drop: stop after this time; repeat the command to go on (default: no limit)",
    )


def run(arguments: argparse.Namespace) -> int:
    _ACTIONS.check(arguments)
    if arguments.action == "create" and arguments.field is None and arguments.each is None:
        raise UsageError("create needs --field PATH, or --each PATH for the elements of a list")
    act = {"list": _list, "create": _create, "check": _check, "drop": _drop}[arguments.action]
    with connection.connected(arguments, [arguments.ring]) as client:
        return act(client, arguments)


def _list(client: connection.Store, arguments: argparse.Namespace) -> int:
    if arguments.bucket is None:
        found = Internals(client).stored_indexes()
    else:
        bucket = shown(fsencode(arguments.bucket))
        found = [{"bucket": bucket} | it._asdict() for it in _bucket(client, arguments).indexes()]
    rows = [
        (quoted(it["bucket"]), quoted(it["name"]), it["state"], _definition(it)) for it in found
    ]
    lines = table([("bucket", "index", "state", "definition"), *rows])
    _print(arguments, lines if rows else ["no index is stored"], found)
    return 0


def _definition(index: dict[str, Any]) -> str:
    """The options that create this index."""
    words = [f"--{it}={quoted(index[it])}" for it in ("field", "each") if index[it]]
    words += [f"--sort-by={quoted(it)}" for it in index["sort_by"]]
    text = " ".join(words) or "(a function)"
    return f"{text} --unique" if index["unique"] else text


def _create(client: connection.Store, arguments: argparse.Namespace) -> int:
    index = Index[Any](
        arguments.name,
        field=arguments.field,
        each=arguments.each,
        sort_by=arguments.sort_by,
        unique=arguments.unique,
    )
    bucket = _bucket(client, arguments)
    latest = IndexReport(items=0, missing=0, stale=0, duplicates=[])  # is shown if the build fails
    try:
        with _progress(bucket, "items read") as show:

            def note(report: IndexReport) -> None:
                nonlocal latest
                latest = report
                show(report.items)

            report = bucket.create_index(index, timeout=arguments.timeout, progress=note)
    except UniqueViolation as error:
        print(printable(f"dynamokv: {error}"), file=sys.stderr)  # it names the items that collide
        text = "is not ready: change its duplicates (check lists all), and repeat this command"
        _print_report(arguments, text, latest, error.duplicates)
        return EXIT_INCOMPLETE
    except UnfinishedIndex as error:
        print(printable(f"dynamokv: {error}"), file=sys.stderr)
        text = "is not ready: correct the items that it leaves out, and repeat this command"
        _print_report(arguments, text, latest, [])
        return EXIT_INCOMPLETE
    read = f": {report.items:,} items were read" if report.items else ""
    _print_report(arguments, f"is ready{read}", report, [])
    return 0


def _check(client: connection.Store, arguments: argparse.Namespace) -> int:
    bucket = bucket_with_index(client, arguments)
    with _progress(bucket, "items checked") as show:
        report = bucket.check_index(
            arguments.name, repair=arguments.repair, progress=lambda it: show(it.items)
        )
    text = (
        f"had {report.missing:,} missing and {report.stale:,} stale entries "
        f"for {report.items:,} items"
    )
    if report.missing or report.stale:
        text += ", which are repaired" if arguments.repair else ": add --repair to correct them"
    _print_report(arguments, text, report, report.duplicates)
    lacks_items = report.duplicates or report.left_out or (report.missing and not arguments.repair)
    return EXIT_INCOMPLETE if lacks_items else 0


def _drop(client: connection.Store, arguments: argparse.Namespace) -> int:
    bucket = _bucket(client, arguments)
    with _progress(bucket, "entries deleted") as show:
        was_stored = bucket.drop_index(arguments.name, timeout=arguments.timeout, progress=show)
    text = "is dropped" if was_stored else "is not stored"
    _print(arguments, [f"{_subject(arguments)} {text}"], {"dropped": was_stored})
    return 0


def bucket_with_index(client: connection.Store, arguments: argparse.Namespace) -> AtomicBucket[Any]:
    """The bucket that ``--bucket`` names. Raises ``UsageError`` if the named index is not stored in
    the ring, or needs a function that only the application has."""
    bucket = _bucket(client, arguments)
    stored = {it.name: it for it in bucket.indexes()}
    if arguments.name not in stored:
        others = f", but only {', '.join(map(repr, stored))}" if stored else ""
        raise UsageError(
            f"{_subject(arguments)} is not stored in the ring{others}: create it with "
            "the command `index RING create`"
        )
    # An index by a function has no ``definition``, because the ring does not store the function.
    if stored[arguments.name].definition is None:
        raise UsageError(no_function(arguments.name))
    return bucket


def _bucket(client: connection.Store, arguments: argparse.Namespace) -> AtomicBucket[Any]:
    warn_of_ordinary_keys(client, arguments, "an index")
    return client.atomic(fsencode(arguments.bucket))


def index_named(stem: str | bytes) -> str:
    """Describe an index for the user. ``stem`` is the common prefix of the partition keys under
    which the index stores its entries. It encodes two names, the bucket's and the index's, in the
    format of ``sort_key``."""
    if not is_sort_key(stem) or len(parts := sort_key_parts(stem)) != 2:
        return "an index"
    bucket, name = parts
    return f"the index {name!r} of --bucket={quoted(bucket)}"


def item_named(partition_key: Key | None, key: Key) -> str:
    """The arguments that name an item within its bucket."""
    return ("" if partition_key is None else f"--ordered={quoted(partition_key)} ") + quoted(key)


def _subject(arguments: argparse.Namespace) -> str:
    return f"the index {arguments.name!r} of --bucket={quoted(arguments.bucket)}"


@contextmanager
def _progress(bucket: AtomicBucket[Any], unit: str) -> Iterator[Callable[[int], None]]:
    """Yields a function that draws a count as a progress bar. The bar's total is the number of
    items in the bucket. Estimating that number costs requests, so it is done only on a terminal."""
    total = 0
    if sys.stderr.isatty():
        with suppress(QuorumError, Overloaded):  # the work itself retries after these errors
            total = bucket.estimated_count()
    with ProgressBar(sys.stderr) as bar:
        yield lambda count: bar.show(min(1, count / total) if total else 0, f"{count:,} {unit}")


def _print_report(
    arguments: argparse.Namespace,
    text: str,
    report: IndexReport,
    duplicates: Sequence[tuple[Key | None, Key]],
) -> None:
    lines = [f"{_subject(arguments)} {text}"]
    lines += [f"duplicate: {item_named(*it)}" for it in duplicates]
    lines += [f"left out: {item_named(*it)}: {why}" for it, why in report.left_out.items()]
    if more := report.left_out_count - len(report.left_out):
        lines.append(f"left out: {more:,} more")
    result = report._asdict() | {
        "duplicates": [{"partition_key": under, "key": key} for under, key in duplicates],
        "left_out_count": report.left_out_count,
        "left_out": [
            {"partition_key": under, "key": key, "reason": why}
            for (under, key), why in report.left_out.items()
        ],
    }
    _print(arguments, lines, result)


def _print(arguments: argparse.Namespace, lines: list[str], result: object) -> None:
    if arguments.json:
        print(json.dumps(result, default=lambda name: plain(name, JSON_TYPES)))
    else:
        print("\n".join(map(printable, lines)))
