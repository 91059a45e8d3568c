"""The command ``restore``: it passes its options to ``backup.restore``, and prints the report."""

from __future__ import annotations

import argparse
import sys
from os import fsencode
from typing import Any, Final

from dynamokv import backup
from dynamokv.cli import connection
from dynamokv.cli.backups import add_share, reporting, verify_arguments
from dynamokv.cli.selection_options import add_selection, selection_in
from dynamokv.cli.text import printable, quoted, show

_COMBINATIONS: Final = {
    "--keep-existing": "only add the missing keys; this also completes an interrupted restore",
    "--overwrite": "add the missing keys, and replace the values of the others",
    "--exact": "like --overwrite, and delete the selected keys that the backup lacks",
}

_COUNTS: Final = ("added", "changed", "deleted", "unchanged")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    verify_arguments(parser)  # adds TARGET and --name, the arguments of the command ``verify``
    add_selection(parser, "restore")
    parser.add_argument(
        "--into",
        type=fsencode,
        metavar="NAME",
        help="write the one selected bucket under this name, beside the live one",
    )
    combination = parser.add_argument_group("if the ring has selected keys (default: refuse)")
    for option, about in _COMBINATIONS.items():
        combination.add_argument(option, action="store_true", help=about)
    parser.add_argument(
        "--dry-run",
        action="store_true",
        help="write nothing; count what would be added, changed and deleted, and show a few",
    )
    parser.add_argument(
        "--accept-no-snapshot",
        action="store_true",
        help="restore atomic keys even if the backup may hold half a transaction",
    )
    add_share(parser, default=1.0)


def run(arguments: argparse.Namespace) -> int:
    selection = selection_in(arguments)
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        done = backup.restore(
            client,
            arguments.target,
            name=arguments.name,
            **selection,
            into=arguments.into,
            keep_existing=arguments.keep_existing,
            overwrite=arguments.overwrite,
            exact=arguments.exact,
            dry_run=arguments.dry_run,
            accept_no_snapshot=arguments.accept_no_snapshot,
            share=arguments.share,
            progress=report,
        )
    show(arguments, _text(done, dry_run=arguments.dry_run), _document(done, arguments.dry_run))
    if done.refusal:
        print(f"dynamokv: the restore would be refused, because {done.refusal}", file=sys.stderr)
    return 0


def _text(done: backup.RestoreReport, *, dry_run: bool) -> str:
    verb = "would be added" if dry_run else "added"
    text = f"{done.name}: {done.added:,} keys {verb}, {done.changed:,} changed, "
    text += f"{done.deleted:,} deleted"
    others = {
        "the same already": done.unchanged,
        "left as the ring has them": done.kept,
        "left out because they have expired": done.expired,
    }
    text += "".join(f"; {what}: {count:,}" for what, count in others.items() if count)
    return "\n".join([text, *map(_line, sorted(done.examples, key=_order) if dry_run else ())])


def _order(example: backup.ChangedKey) -> int:
    return _COUNTS.index(example.effect)


def _line(example: backup.ChangedKey) -> str:
    """The key with the options that select it."""
    place = {"--bucket": example.bucket, "--partition-key": example.partition_key}
    options = "".join(f"{option} {quoted(word)} " for option, word in place.items() if word)
    return f"  {example.effect:8}{options}--key {quoted(example.key)}"


def _document(done: backup.RestoreReport, dry_run: bool) -> dict[str, Any]:
    examples = [
        {field: word and printable(word) for field, word in it._asdict().items()}
        for it in done.examples
    ]
    counts = {name: getattr(done, name) for name in _COUNTS}
    return (
        done._asdict()
        | counts
        | {"examples": examples, "dry_run": dry_run, "refusal": done.refusal}
    )
