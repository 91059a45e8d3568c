"""Commands that look inside a ring: ``buckets``, ``top`` and ``explain``.

Each command gets a dict from the library, here called ``found``. With ``--json``, it prints the
dict as it is. Otherwise the ``_..._lines`` functions turn the dict into tables.

Rules:
    - These commands show keys. So, like ``get``, they are refused in a deployment that has copied
      the URL of another, as staging may copy that of production (``connection.py``).
    - A key is printed as the arguments that name it, ready to be pasted after ``explain``. For an
      entry of an index, only the index is named, because the entry's key contains an indexed value.
    - The output names each member that has not answered.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
import time
from collections.abc import Sequence
from math import inf
from typing import Any, Final

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.inspection.activity import RingActivity
from dynamokv.api.inspection.census import SAMPLE_ROWS, census
from dynamokv.bulk.plain_values import JSON_TYPES, plain
from dynamokv.cli import connection
from dynamokv.cli.indexes import index_named
from dynamokv.cli.key_arguments import add_any_key_arguments, bucket_in, key_in, parse_limit
from dynamokv.cli.key_kinds import KeyKinds
from dynamokv.cli.other_buckets import explain_miss
from dynamokv.cli.text import ProgressBar, duration, printable, quoted, size, table
from dynamokv.errors import UsageError
from dynamokv.runtime.calls.observer import SLOW_SECONDS

REFRESH_SECONDS: Final = 2.0
"""The time that each screen of a live ``top`` covers."""

_CLEAR_SCREEN: Final = "\x1b[H\x1b[J"

_NOT_ALL_COUNTED: Final = "not all items are counted yet, so partition keys may be wider"

_HELD: Final = (
    "a transaction holds the key, and its primary decides the outcome: {}; if its caller has died, "
    "a get of the key frees it"
)

_AGREEMENT: Final = {
    True: "the owners agree",
    False: "the owners differ: a write is under way, or has yet to reach one of them",
    None: "not all owners have answered, and no difference was seen",
}


def buckets_arguments(parser: argparse.ArgumentParser) -> None:
    _add_ring(parser, limit=5, of="largest keys and prefixes of each bucket")
    parser.add_argument(
        "--all",
        action="store_true",
        help=f"read every key (default: estimate from about {SAMPLE_ROWS:,} keys)",
    )


def buckets(arguments: argparse.Namespace) -> int:
    with connection.connected(arguments, arguments.addresses) as kv, ProgressBar(sys.stderr) as bar:

        def show_progress(done: float, rows: int) -> None:
            bar.show(done, f"{rows:,} keys read")

        rows = inf if arguments.all else SAMPLE_ROWS
        found = Internals(kv).run(census(kv, rows, arguments.limit, show_progress))
    _print(arguments, _bucket_lines(found), found)
    return 0


def _bucket_lines(found: dict[str, Any]) -> list[str]:
    totals = []
    prefixes = list[Sequence[str]]()
    keys = list[Sequence[str]]()

    def amounts(tilde: str, it: dict[str, Any]) -> tuple[str, str]:
        return f"{tilde}{it['keys']:,}", tilde + size(it["bytes"])

    for bucket in found["buckets"]:
        tilde = "~" if bucket["estimate"] else ""
        name = quoted(bucket["bucket"]) if bucket["bucket"] else "(none)"
        rest = f"{tilde}{bucket['evictable_share']:.0%}", tilde + size(bucket["dead_bytes"])
        with_siblings = f"{tilde}{bucket['keys_with_siblings']:,}"
        totals.append((name, bucket["kind"], *amounts(tilde, bucket), *rest, with_siblings))
        # ``parts`` is the internal bucket that holds the pieces of large entries.
        if bucket["kind"] != "parts":
            for it in bucket["largest_prefixes"]:
                prefix = {"key": it["prefix"], "counter": bucket["kind"] == "counters"}
                prefixes.append((*amounts(tilde, it), _named(bucket | prefix)))
            keys += [(size(it["bytes"]), _named(bucket | it)) for it in bucket["largest_keys"]]
    heads = "bucket", "kind", "keys", "size", "evictable", "dead", "siblings"
    lines = _section(heads, totals)[1:]  # without the blank line before a section
    if any(it["kind"] == "parts" for it in found["buckets"]):
        lines.append("the parts of large entries also count in the buckets of those entries")
    if found["estimate"]:
        lines.append(
            f"~ estimated from {found['partitions_read']} of {found['partitions']} partitions; "
            "the others may have larger keys (--all reads all that have an owner up)"
        )
    return [
        *(lines or ["the ring has no keys"]),
        *_section(("keys", "size", "largest prefixes"), prefixes),
        *_widest_lines([it for each in found["buckets"] for it in each["widest_partition_keys"]]),
        *_section(("size", "largest keys"), keys),
    ]


def _widest_lines(widest: list[dict[str, Any]]) -> list[str]:
    rows = [(f"{it['items']:,}", size(it["bytes"]), _named(it)) for it in widest]
    return _section(("items", "size", "widest partition keys"), rows)


def top_arguments(parser: argparse.ArgumentParser) -> None:
    _add_ring(parser, limit=10, of="rows of each table")
    parser.add_argument(
        "--seconds",
        type=connection.seconds,
        metavar="N",
        help="sample for this long, print once, and exit (default: refresh until Ctrl-C)",
    )


def top(arguments: argparse.Namespace) -> int:
    if arguments.seconds == inf:
        raise UsageError("--seconds inf would never print: omit it to refresh until Ctrl-C")
    with connection.connected(arguments, arguments.addresses) as kv:
        activity = RingActivity(kv, arguments.limit)
        Internals(kv).run(activity.begin())
        if arguments.seconds:
            found = Internals(kv).run(activity.measure(arguments.seconds))
            _print(arguments, _top_lines(found), found)
            return 0
        with contextlib.suppress(KeyboardInterrupt):
            while True:
                found = Internals(kv).run(activity.measure(REFRESH_SECONDS))
                if not arguments.json:
                    print(end=_CLEAR_SCREEN if sys.stdout.isatty() else "\n")
                _print(arguments, _top_lines(found), found)
    return 0


def _top_lines(found: dict[str, Any]) -> list[str]:
    def rate(it: dict[str, Any]) -> tuple[str, str]:
        return f"{it['per_second']:,.1f}", f"{it['share']:.0%}"

    reads = [(*rate(it), f"{it['local_share']:.0%}", _named(it)) for it in found["reads"]]
    writes = [(*rate(it), _named(it)) for it in found["writes"]]
    slow = [
        (
            it["action"] + (f" of {it['keys']} keys" if it["keys"] > 1 else ""),
            _when(it["began"]),
            f"{it['seconds'] * 1000:,.0f} ms",
            " at ".join(filter(None, (it["waited_for"], ",".join(it["at"])))),
            it["process"],
            _named(it),
        )
        for it in found["slow_calls"]
    ]
    return [
        f"{found['reads_per_second']:,.0f} reads/s and {found['writes_per_second']:,.0f} writes/s, "
        f"sampled for {duration(found['seconds'])}",
        *_section(("reads/s", "share", "local", "key"), reads),
        *_section(("writes/s", "share", "key"), writes),
        *_widest_lines(found["widest_partition_keys"]),
        *([] if found["widest_complete"] else [_NOT_ALL_COUNTED]),
        *_section(("slow call", "began", "took", "waited for", "caller", "key"), slow),
        *([] if slow else ["", f"no call of over {SLOW_SECONDS * 1000:.0f} ms is logged"]),
    ]


def explain_arguments(parser: argparse.ArgumentParser) -> None:
    add_any_key_arguments(parser)


def explain(arguments: argparse.Namespace) -> int:
    with connection.connected(arguments, [arguments.ring]) as kv:
        # If no option names the kind of the key, such as ``--atomic``, find out which kind has it.
        KeyKinds(kv, arguments, key_in(arguments)).choose_for_explain()
        found = bucket_in(kv, arguments).explain(key_in(arguments))
        _print(arguments, _explain_lines(found), found)
        if all(owner["state"] == "missing" for owner in found["owners"]):
            # If other buckets have keys, say so: the arguments may name the wrong one.
            explain_miss(kv, arguments, "no such key")
    return 0


def _explain_lines(found: dict[str, Any]) -> list[str]:
    owners = found["owners"]
    headings = ("owner", "holds", "size", "written", "expires", "vector clock")
    reads = [("here", found["read"]), *((it["address"], it["read"]) for it in owners)]
    return [
        f"{_named(found)} is in partition {found['partition']}; {_AGREEMENT[found['agree']]}",
        *_section(headings, [row for owner in owners for row in _copy_rows(owner)]),
        *(f"{it['address']}: {it['warning']}" for it in owners if it["warning"]),
        *([_HELD.format(_named(found["held_by"]))] if found["held_by"] else []),
        *(
            f"{it['at']} keeps a hint for {it['for']}, which missed a write {_when(it['since'])}"
            for it in found["hints"]
        ),
        *_section(
            ("a read", "is local", "because"),
            [(at, "yes" if it["local"] else "no", it["why"]) for at, it in reads if it],
        ),
    ]


def _copy_rows(owner: dict[str, Any]) -> list[Sequence[str]]:
    """The table rows for one owner's copy of a key. The first row has the owner's address. Each
    further sibling gets an indented row."""
    clock = " ".join(f"{actor[:6]}:{time}" for actor, time in owner["vector_clock"].items())
    versions = owner["versions"]
    if versions and "part" in versions[0]:
        # A counter is stored as several versions, and the field ``part`` names the role of each,
        # such as "share" for one writer's increments or "reset" for a delete. For a counter, the
        # owner's row sums up all parts, and a row for each part follows.
        expiries = [it["expires"] for it in versions if it["part"] != "reset"]
        whole_counter = {
            "state": owner["state"],
            "bytes": sum(it["bytes"] for it in versions),
            "expires": None if None in expiries else max(expiries, default=None),
        }
        # A reset stays in effect after it has expired, so its state and expiry are not shown.
        without_state = {"state": "-", "expires": None}
        parts = [it | without_state if it["part"] == "reset" else it for it in versions]
        versions = [versions[0] | whole_counter, *parts]
    rows: list[Sequence[str]] = [
        (
            f"  {it.get('part', 'sibling')}" if number else owner["address"],
            it["state"] + (", evictable" if it["evictable"] else ""),
            size(it["bytes"]),
            _when(it["written"]),
            "-" if it["expires"] is None else _when(it["expires"]),
            "" if number else clock,
        )
        for number, it in enumerate(versions)
    ]
    return rows or [(owner["address"], owner["state"], "-", "-", "-", "-")]


def _add_ring(parser: argparse.ArgumentParser, limit: int, of: str) -> None:
    parser.add_argument("addresses", nargs="*", metavar="RING", help=connection.RING)
    connection.add_arguments(parser)
    parser.add_argument(
        "--limit", type=parse_limit, default=limit, metavar="N", help=f"{of} (default: {limit})"
    )


def _named(place: dict[str, Any]) -> str:
    """The arguments that name a key, or a partition key."""
    if place.get("index_entry"):
        return f"(in {index_named(place['partition_key'])})"
    words = [f"--bucket={quoted(place['bucket'])}"]
    if place.get("atomic"):
        words.append("--atomic")
    if place.get("counter"):
        words.append("--counters")
    if "partition_key" in place:
        words.append(f"--ordered={quoted(place['partition_key'])}")
    if key := place.get("key"):
        words += ["--", quoted(key)] if key[:1] in ("-", b"-") else [quoted(key)]
    return " ".join(words)


def _when(moment: float) -> str:
    ago = time.time() - moment
    return f"{duration(ago)} ago" if ago >= 0 else f"in {duration(-ago)}"


def _section(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    return ["", *table([headings, *rows])] if rows else []


def _print(arguments: argparse.Namespace, lines: list[str], found: dict[str, Any]) -> None:
    if arguments.json:
        print(json.dumps(found, default=lambda name: plain(name, JSON_TYPES)), flush=True)
    else:
        absent = _section(("no answer from", "because"), [*found["unanswered"].items()])
        print("\n".join(map(printable, lines + absent)), flush=True)
