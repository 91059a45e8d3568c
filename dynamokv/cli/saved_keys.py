"""The commands ``get`` and ``keys`` on a backup, whose location the user gives in place of RING.

Rules:
    - The command names the backup on standard error, so that nobody takes its keys for live ones.
    - If no option says whether the key is ordinary, atomic or a counter, ``get`` finds that out, by
      the same rules as in a live ring (``key_kinds.py``).
"""

from __future__ import annotations

import argparse
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import groupby, islice
from os import fsencode
from typing import Any

from dynamokv.api.ordered.sort_keys import is_sort_key
from dynamokv.api.plumbing.calls import is_shown
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.serializers.values import CBOR
from dynamokv.api.sets.stored import set_in
from dynamokv.api.siblings.resolvers import keep_all
from dynamokv.backup.reader import BackupReader, open_backup
from dynamokv.backup.saved import SavedBucket, SavedRing
from dynamokv.bulk.bucket_scope import bucket_scope
from dynamokv.bulk.selection import Selection
from dynamokv.cli.key_kinds import KindOption, choose_kind, named_kind, note_siblings
from dynamokv.cli.other_buckets import SAMPLE_KEYS, SHOWN_MAX, bucket_options
from dynamokv.cli.text import printable, quoted
from dynamokv.errors import UsageError
from dynamokv.ports import Serializer
from dynamokv.records.key_kinds import ITEMS, KeyKind, kind_of, split_item
from dynamokv.records.keys import atomic_name, is_atomic_name, name_of, split_name


@contextmanager
def _opened(arguments: argparse.Namespace) -> Iterator[BackupReader]:
    with open_backup(arguments.ring, arguments.name) as reader:
        yield reader
        print(f"dynamokv: this is from the backup {reader.name}", file=sys.stderr)


def value(
    arguments: argparse.Namespace, key: bytes, absent: object, serializer: Serializer = CBOR
) -> Any:
    """The saved value of a key, or ``absent``."""
    with _opened(arguments) as reader:
        if not named_kind(arguments):
            selection = Selection.of(fsencode(arguments.bucket), key, None, arguments.ordered)
            kinds = {_option_for(name) for name in reader.names(selection)}
            choose_kind(arguments, key, [it for it in KindOption if it in kinds])
        found = absent
        # If one kind has the key, ``choose_kind`` has set that kind's option in ``arguments``.
        if named_kind(arguments):
            found = _read(reader, serializer, arguments, key, absent)
        if found is absent:
            _explain_miss(reader, arguments, "no such key")
        return found


def _read(
    reader: BackupReader,
    serializer: Serializer,
    arguments: argparse.Namespace,
    key: bytes,
    absent: object,
) -> Any:
    saved = SavedRing(reader, serializer)
    if not arguments.ordinary:
        return _bucket_in(saved, arguments).get(key, absent)
    scope = bucket_scope(reader.scope, bucket := fsencode(arguments.bucket), atomic=False)
    if arguments.ordered is not None:
        scope = scope.ordered(arguments.ordered)
    record = reader.record_of(scope.name(key))
    if bucket and record and set_in(record, scope.clock.wall_ms()).state.adds:  # a set with items
        return saved.sets(bucket).get(key, absent)
    found = _bucket_in(saved, arguments).get(key, absent)
    note_siblings(key, record, "the command export lists them")
    return found


@contextmanager
def listed(
    arguments: argparse.Namespace, prefix: bytes, span: dict[str, bytes]
) -> Iterator[Iterator[bytes]]:
    """The saved keys that the arguments of ``keys`` select. ``span`` has the bounds of a range."""
    with _opened(arguments) as reader:
        if arguments.partition_keys:
            found = _partition_keys(reader, arguments, prefix)
        else:
            keys = _bucket_in(SavedRing(reader, CBOR), arguments, keep_all).keys(prefix)
            found = _within((it.encode() if isinstance(it, str) else it for it in keys), **span)
        if arguments.reverse:
            found = reversed(deque(found, arguments.limit))  # keeps only the last ``limit`` keys
        yield _with_hint(found, reader, arguments)


def _with_hint(
    keys: Iterator[bytes], reader: BackupReader, arguments: argparse.Namespace
) -> Iterator[bytes]:
    if (first := next(keys, None)) is None:
        _explain_miss(reader, arguments, "no such keys")
    else:
        yield first
        yield from keys


def _partition_keys(
    reader: BackupReader, arguments: argparse.Namespace, prefix: bytes
) -> Iterator[bytes]:
    scope = bucket_scope(reader.scope, fsencode(arguments.bucket), arguments.atomic)
    # ``is_shown`` says whether a get would find a value. With ``keep_all``, any live sibling
    # counts, even if the latest one is a delete.
    scope = scope._replace(resolver=keep_all)
    rows = reader.stored((scope.prefix + ITEMS + prefix,))
    names = (name for name, record in rows if is_shown(scope, record))
    # The items of a partition key follow each other.
    found = groupby(split_item(it)[0] for it in names if kind_of(it) is KeyKind.ITEM)
    return (key for key, _ in found)


def _within(
    keys: Iterable[bytes], start: bytes = b"", stop: bytes = b"", through: bytes = b""
) -> Iterator[bytes]:
    if stop and through:
        raise UsageError("a range has one end: pass --stop to exclude it, or --through")
    # If ``through`` was made by ``sort_key``, it also includes the keys that extend it by further
    # parts: a range through a day includes the key (day, id).
    compared = len(through) if is_sort_key(through) else None
    return (
        key
        for key in keys
        if key >= start
        and not (stop and key >= stop)
        and not (through and key[:compared] > through)
    )


def _bucket_in(
    saved: SavedRing, arguments: argparse.Namespace, resolver: Any = None
) -> SavedBucket:
    name = fsencode(arguments.bucket)
    if named_kind(arguments) is KindOption.COUNTER:
        if not name:
            raise UsageError("--counters needs --bucket NAME, the name in kv.counters(NAME)")
        return saved.counters(name)
    if arguments.atomic:
        bucket = saved.atomic(name)
    else:
        bucket = saved.bucket(name, resolver=resolver) if name else saved
    return bucket if arguments.ordered is None else bucket.ordered(arguments.ordered)


def _option_for(name: bytes) -> KindOption:
    if kind_of(name) is KeyKind.COUNTER:
        return KindOption.COUNTER
    return KindOption.ATOMIC if is_atomic_name(name) else KindOption.ORDINARY


def _explain_miss(reader: BackupReader, arguments: argparse.Namespace, missing: str) -> None:
    """Print that something is ``missing`` in the backup, and which options would find keys in the
    requested bucket. If that bucket has no keys, print the options for the other buckets."""
    for selection in (Selection.of(fsencode(arguments.bucket)), Selection()):
        places = {}  # one storage name for each bucket and kind of key
        for name in islice(reader.names(selection), SAMPLE_KEYS):
            bucket, _ = split_name(name)
            if not bucket.startswith(b"dynamokv."):
                places[bucket, _option_for(name).value, kind_of(name).value] = name
        if places:
            break
    named = [_options_for(places[it]) for it in sorted(places)[:SHOWN_MAX]]
    others = f". It has keys with: {', '.join(named)}" if named else ""
    print(printable(f"dynamokv: {missing} in the backup{others}"), file=sys.stderr)


def _options_for(name: bytes) -> str:
    """The options of ``keys`` that list this storage name."""
    make = atomic_name if is_atomic_name(name) else name_of
    options = bucket_options(make(split_name(name)[0], b""))
    if kind_of(name) is KeyKind.ITEM:
        return f"{options} --ordered={quoted(shown(split_item(name)[0]))}"
    return f"{options} --counters" if kind_of(name) is KeyKind.COUNTER else options
