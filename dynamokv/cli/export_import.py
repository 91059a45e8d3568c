"""The commands ``export`` and ``import``.

They check their options, and call a function of ``dynamokv.backup``. ``export`` writes the keys of
a ring or a backup to a file. ``import`` loads a file, or the strings of a Redis server. With
``--for ADAPTER``, either command instead copies the keys of one library, such as Django's cache,
between Redis and the *adapter*, which is dynamokv's backend for that library.

Rules:
    - The ending of a file's name gives its format. A final ``.gz`` is skipped, so ``a.csv.gz`` is
      CSV. A file with an unknown ending is imported as ``json``, which includes JSON Lines.
    - An option that does not apply to the source is refused, not ignored.
    - The file name ``STANDARD``, which is ``-`` and the default, means standard input or output.
"""

from __future__ import annotations

import argparse
import gzip
import json
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from os import fsencode
from pathlib import Path
from typing import Any, BinaryIO, Final, TextIO

from dynamokv import backup
from dynamokv.bulk.progress import SHARE
from dynamokv.cli import connection
from dynamokv.cli.backup_source import add_backup_name, names_backup
from dynamokv.cli.backups import (
    add_accept_no_snapshot,
    add_overwrite,
    add_share,
    outcome,
    reporting,
)
from dynamokv.cli.demo.process import exit_on_sigterm
from dynamokv.cli.export_files import STANDARD, written
from dynamokv.cli.selection_options import add_selection, selection_in
from dynamokv.cli.text import printable, show
from dynamokv.errors import UsageError
from dynamokv.import_export.exports import EntryWriter
from dynamokv.import_export.imports import preview_by_key
from dynamokv.import_export.redis.redis_server import is_redis_url

GZIP_LEVEL: Final = 6
"""The default level of the program gzip. Python's ``gzip`` module defaults to 9, which is slower
for little gain."""

PREVIEW_ENTRIES: Final = 10
"""How many entries ``--dry-run`` shows: enough to judge the keys, on one screen."""

FIRST_CHARACTERS_MAX: Final = 1000
"""An import prints its first item, cut to this many characters, because an item may be a megabyte
long."""

_TABLE_OPTIONS: Final = (
    "key_column",
    "sort_column",
    "expires_column",
    "columns",
    "delimiter",
    "backslashes",
    "as_listed",
    "table",
)

_FORMATS: Final = {
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
    ".csv": "csv",
    ".tsv": "csv",
    ".cbor": "cbor",
}


def export_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    _add_file(
        parser,
        "FILE",
        "file to write; .gz compresses it (default: standard output). With --for, a Redis URL",
    )
    _add_format(parser, backup.FORMATS, "jsonl")
    add_backup_name(parser)
    add_selection(parser, "export")
    _add_adapter(parser, "copy this adapter's keys to where its library reads them in Redis")
    parser.add_argument(
        "--overwrite",
        action="store_true",
        help="with --for: replace the keys that already exist in Redis (default: skip them)",
    )
    _add_accept_missing(parser, "with --for: succeed even if some keys cannot be copied")
    add_share(parser, SHARE)
    add_accept_no_snapshot(parser)


def export(arguments: argparse.Namespace) -> int:
    _check_redis_arguments(arguments, "export")
    if arguments.adapter:
        return _export_for(arguments)
    if "://" in arguments.file:
        raise UsageError(
            "an export cannot be written to a URL: give a file, or use a pipe. To copy the keys of "
            "an adapter to Redis, add --for, as in --for django"
        )
    if arguments.overwrite:
        raise UsageError("--overwrite applies to a Redis server: a file is always replaced")
    if arguments.accept_missing:
        raise UsageError("--accept-missing applies to a Redis server: a file gets every key")
    if arguments.file.endswith("/"):
        raise UsageError(f"{arguments.file} names a directory: add the name of the file to write")
    format = _format_of(arguments, "jsonl")
    if format not in backup.FORMATS:
        raise UsageError("an export cannot be CSV: end the file's name with .jsonl or .cbor")
    options = selection_in(arguments) | {"accept_no_snapshot": arguments.accept_no_snapshot}
    with (
        exit_on_sigterm(),
        ExitStack() as stack,
        written(arguments.file) as plain,
        _compressed(plain, arguments.file) as file,
        reporting(sys.stderr) as report,
    ):
        # If the ring cannot be reached, the output must not look like the export of an empty ring.
        # So the command connects inside the block of an ``EntryWriter``. This writer gets no
        # entries, but if its block fails, it writes half an entry, which any parser refuses.
        with EntryWriter(file, format):
            write_to = stack.enter_context(_exporter(arguments))
        count = write_to(file, format=format, progress=report, **options)
    print(f"{count:,} keys written", file=sys.stderr)
    return 0


@contextmanager
def _exporter(arguments: argparse.Namespace) -> Iterator[Callable[..., int]]:
    """Yield a function that exports to a file, from the ring or the backup that RING names."""
    if not names_backup(arguments):
        with connection.connected(arguments, [arguments.ring]) as client:
            yield partial(backup.export_to, client, share=arguments.share)
    elif arguments.share != SHARE:
        raise UsageError("--share applies to a ring, not to a backup: omit it")
    else:
        yield partial(backup.export_backup, arguments.ring, name=arguments.name)


def _export_for(arguments: argparse.Namespace) -> int:
    if names_backup(arguments):
        raise UsageError("--for copies from a ring, not from a backup")
    for name in ("accept_no_snapshot", "key", "prefix", "partition_key", "sort_key"):
        if getattr(arguments, name):
            raise UsageError(f"--{name.replace('_', '-')} applies to a file, not to a Redis server")
    bucket, *others = arguments.bucket or [""]
    if others:
        raise UsageError("with --for, --bucket names the one bucket of the adapter")
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        options = _options(arguments, "adapter", "key_prefix")
        options["bucket"] = bucket
        done = backup.export_for(client, arguments.file, progress=report, **options)
    print(printable(_moved(done, "Redis"), keep="\n"), file=sys.stderr)
    return 0


def _compressed(file: BinaryIO, name: str) -> AbstractContextManager[Any]:
    if name.lower().endswith(".gz"):
        return gzip.GzipFile("", "wb", GZIP_LEVEL, file)
    return nullcontext(file)


def import_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    _add_file(
        parser,
        "SOURCE",
        "a file, which may be compressed with gzip, the folder of a DynamoDB export, or a "
        "redis://, rediss:// or unix:// URL (default: standard input)",
    )
    _add_format(parser, backup.IMPORT_FORMATS, "json, which includes JSON Lines")
    parser.add_argument(
        "--bucket",
        default="",
        type=fsencode,
        metavar="NAME",
        help="bucket to import into; an entry that names another is refused (default: the bucket "
        "that each entry names, or none)",
    )
    _add_kind(parser)
    parser.add_argument(
        "--match",
        type=fsencode,
        metavar="PATTERN",
        help="Redis only: copy the keys that match this pattern, such as 'user:*' (default: all)",
    )
    parser.add_argument(
        "--text", action="store_true", help="Redis only: store values as str (default: bytes)"
    )
    _add_adapter(parser, "Redis only: copy this library's keys to where its adapter reads them")
    parser.add_argument(
        "--no-evict",
        dest="evict",
        action="store_false",
        help="with --for: never evict the imported entries, for a cache that has eviction off",
    )
    parser.add_argument(
        "--one-node",
        action="store_true",
        help="Redis only: the server is one primary of a Redis Cluster, and you import each",
    )
    _add_accept_missing(
        parser,
        "succeed even if an export is empty or lacks its end, some keys of Redis cannot be copied, "
        "or a DynamoDB export has no manifest",
    )
    add_overwrite(parser)
    add_share(parser, 1.0)
    parser.add_argument(
        "--dry-run",
        action="store_true",
        help="show the first keys and values as they would be stored, and check the whole file; "
        "RING may be left out if you name SOURCE, which is - for standard input",
    )
    _add_table(parser)


def _add_kind(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--atomic",
        action="store_true",
        help="make ordinary keys and table rows atomic, as conditional writes, transactions and "
        "indexes require; integers from Redis then work with incr",
    )
    parser.add_argument(
        "--ordinary",
        action="store_true",
        help="write ordinary keys even if their bucket has an index, a feed, or only other kinds "
        "of key",
    )


def _add_table(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("tables of other stores").add_argument
    add("--table", metavar="NAME", help="the table to import, if DynamoDB's JSON has several")
    add(
        "--key-column",
        action="append",
        metavar="NAME",
        help="column of the partition key; may be repeated. Each row is stored as a dict",
    )
    add(
        "--sort-column",
        action="append",
        metavar="NAME",
        help="column of the sort key, which makes an ordered bucket; may be repeated",
    )
    add(
        "--expires-column",
        metavar="NAME",
        help="column of expiry times, in Unix seconds or ISO 8601; '' for none",
    )
    add(
        "--columns",
        metavar="LIST",
        help="CSV only: names and CQL types, as in 'id uuid, tags set<text>' (default: text). For "
        "a COPY without a header, all columns in the file's order",
    )
    add("--delimiter", metavar="CHARACTER", help="CSV only (default: that of the first row)")
    add(
        "--backslashes",
        type=int,
        choices=(2, 4),
        help="how many backslashes Cassandra's COPY has written for one",
    )
    add(
        "--as-listed",
        action="store_true",
        default=None,
        help="Cassandra's COPY has no header, and its columns have the order of --columns",
    )


def import_(arguments: argparse.Namespace) -> int:
    _check_redis_arguments(arguments, "import")
    table = {name: it for name in _TABLE_OPTIONS if (it := getattr(arguments, name)) is not None}
    if is_redis_url(arguments.file) and (table or arguments.dry_run):
        option = next(iter(table), "dry_run").replace("_", "-")
        raise UsageError(f"--{option} applies to a file, not to a Redis server")
    if arguments.adapter:
        return _import_for(arguments)
    if not arguments.evict:
        raise UsageError("--no-evict applies only with --for")
    if is_redis_url(arguments.file):
        return _import_redis(arguments)
    if arguments.match is not None or arguments.text or arguments.one_node:
        raise UsageError("--match, --text and --one-node apply to a Redis server, not to a file")
    if arguments.dry_run:
        return _dry_run(arguments, table)
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        done = backup.import_from(
            client,
            _source(arguments.file),
            format=_format_of(arguments, "json"),
            progress=report,
            on_first=_show_first,
            **table,
            **_options(arguments, "atomic", "ordinary"),
        )
    show(arguments, outcome(done), done._asdict())
    return 0


def _show_first(entry: dict[str, Any]) -> None:
    """Print the first imported item. It goes to standard error, because scripts read the result
    from standard output."""
    if len(text := _as_json(entry, sys.stderr)) > FIRST_CHARACTERS_MAX:
        text = f"{text[:FIRST_CHARACTERS_MAX]}..."
    print(f"first item: {text}", file=sys.stderr)


def _as_json(entry: dict[str, Any], stream: TextIO) -> str:
    """The entry as one line of JSON. Characters that the stream cannot show are escaped."""
    text = json.dumps(entry, ensure_ascii=not (stream.encoding or "").lower().startswith("utf"))
    return "".join(it if it.isprintable() else json.dumps(it)[1:-1] for it in text)


def _show_first_key(entry: dict[str, Any]) -> None:
    """Show only half of the key. It may be a session id, with which a reader could log in."""
    key = str(entry["key"])
    _show_first({"bucket": entry.get("bucket"), "key": f"{key[: len(key) // 2]}..."})


def _dry_run(arguments: argparse.Namespace, table: dict[str, Any]) -> int:
    # A dry run needs no ring. If only one argument is given, argparse has put it into ``ring``,
    # although it may be the file.
    is_ring = "://" in arguments.ring or connection.addresses_in([arguments.ring])
    has_ring = is_ring or arguments.file != STANDARD
    if not has_ring:
        arguments.file = arguments.ring
    # The ring is only asked which kinds of key its buckets have.
    with connection.connected(arguments, [arguments.ring]) if has_ring else nullcontext() as client:
        keys = preview_by_key(
            _source(arguments.file),
            format=_format_of(arguments, "json"),
            bucket=arguments.bucket,
            atomic=arguments.atomic,
            ordinary=arguments.ordinary,
            store=client,
            accept_missing=arguments.accept_missing,
            **table,
        )
        _show_preview(arguments, keys)
    return 0


def _show_preview(arguments: argparse.Namespace, keys: Iterator[list[dict[str, Any]]]) -> None:
    first: list[dict[str, Any]] = []
    count = expired = 0
    # Each item has the entries of one key. A key that has expired has none.
    for entries in keys:
        count += len(entries)
        if not entries:
            expired += 1
        for entry in entries[: PREVIEW_ENTRIES - len(first)]:
            first.append(entry)
            if not arguments.json:
                print(_as_json(entry, sys.stdout), flush=True)
    left_out = f"; left out because they have expired: {expired:,}" if expired else ""
    text = f"{count:,} entries are valid{left_out}; nothing was written"
    show(arguments, text, {"entries": count, "expired": expired, "first": first})


def _import_redis(arguments: argparse.Namespace) -> int:
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        done = backup.import_redis(
            client,
            arguments.file,
            match="*" if arguments.match is None else arguments.match,
            text=arguments.text,
            on_first=_show_first,
            progress=report,
            **_options(arguments, "atomic", "ordinary", "one_node"),
        )
    kind = "str" if arguments.text else "bytes (--text makes them str)"
    counters = "integers are int, other " if arguments.atomic else ""
    lines = [outcome(done), f"{counters}values are {kind}", *_not_copied(done.unsupported)]
    show(arguments, "\n".join(lines), done._asdict())
    return 0


def _import_for(arguments: argparse.Namespace) -> int:
    if arguments.atomic or arguments.ordinary or arguments.text:
        raise UsageError(
            "--atomic, --ordinary and --text do not apply with --for: the adapter decides"
        )
    with (
        connection.connected(arguments, [arguments.ring]) as client,
        reporting(sys.stderr) as report,
    ):
        done = backup.import_for(
            client,
            arguments.file,
            match="*" if arguments.match is None else arguments.match,
            progress=report,
            on_first=_show_first_key,
            **_options(arguments, "adapter", "key_prefix", "evict", "one_node"),
        )
    show(arguments, _moved(done, "the ring"), done._asdict())
    return 0


def _moved(done: backup.Moved, destination: str) -> str:
    """What became of the keys of an adapter."""
    where = f"atomic buckets: {', '.join(done.buckets)}"
    lines = [outcome(done, destination), *([where] if done.buckets else [])]
    return "\n".join([*lines, *_not_copied(done.unsupported)])


def _not_copied(unsupported: dict[str, int]) -> list[str]:
    counts = "; ".join(f"{reason}: {count:,}" for reason, count in unsupported.items())
    return [f"{sum(unsupported.values()):,} keys not copied ({counts})"] if unsupported else []


def _check_redis_arguments(arguments: argparse.Namespace, command: str) -> None:
    """Refuse options that conflict. If the only argument is a Redis URL, argparse has taken it for
    RING. It is then moved to ``file``, and the ring is taken from the settings."""
    if is_redis_url(arguments.ring):
        if arguments.file != STANDARD:
            raise UsageError(f"the ring comes first: dynamokv {command} RING redis://HOST:PORT")
        arguments.ring, arguments.file = connection.FROM_SETTINGS, arguments.ring
    if is_redis_url(arguments.file) and arguments.format:
        raise UsageError("--format applies to a file, not to a Redis server")
    if arguments.adapter and not is_redis_url(arguments.file):
        raise UsageError(
            f"--for needs a Redis server: dynamokv {command} RING redis://HOST:PORT/DB --for "
            f"{arguments.adapter}"
        )
    if arguments.key_prefix is not None and not arguments.adapter:
        raise UsageError("--key-prefix applies only with --for")


def _options(arguments: argparse.Namespace, *others: str) -> dict[str, Any]:
    """The options that every import has, and these others."""
    names = ("bucket", "overwrite", "accept_missing", "share", *others)
    return {name: getattr(arguments, name) for name in names}


def _add_accept_missing(parser: argparse.ArgumentParser, help: str) -> None:
    parser.add_argument("--accept-missing", action="store_true", help=help)


def _add_adapter(parser: argparse.ArgumentParser, help: str) -> None:
    parser.add_argument(
        "--for",
        dest="adapter",
        choices=backup.ADAPTERS,
        metavar="ADAPTER",
        help=f"{help}: {', '.join(backup.ADAPTERS)}",
    )
    parser.add_argument(
        "--key-prefix",
        type=fsencode,
        metavar="PREFIX",
        help="with --for: the key prefix in the library's settings (default: the library's "
        "default; for django, all that the keys show beyond doubt; cachelib has no default)",
    )


def _add_file(parser: argparse.ArgumentParser, name: str, help: str) -> None:
    parser.add_argument("file", nargs="?", default=STANDARD, metavar=name, help=help)


def _add_format(parser: argparse.ArgumentParser, formats: Sequence[str], default: str) -> None:
    parser.add_argument(
        "--format",
        choices=formats,
        help=f"file format (default: by the ending of the file's name, otherwise {default})",
    )


def _format_of(arguments: argparse.Namespace, default: str) -> str:
    found = _FORMATS.get(Path(arguments.file.lower().removesuffix(".gz")).suffix, default)
    return arguments.format or found


def _source(name: str) -> BinaryIO | Path:
    if name == STANDARD:
        if sys.stdin is None:
            raise UsageError("standard input is closed: give the file to import")
        return sys.stdin.buffer
    if "://" in name:
        raise UsageError(
            "only redis://, rediss:// and unix:// URLs can be imported: download the file, or pipe "
            "it to the command"
        )
    return Path(name)
