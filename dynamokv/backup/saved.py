"""A backup as read-only mappings, with the buckets and values that its ring showed.

``read`` lets a program look at saved values without restoring them. ``BackupReader`` supplies
*rows*: pairs of a storage name, which encodes the bucket and the key, and a record, which has the
key's versions. Each ``SavedBucket`` has a ``Scope``, the same settings that a live bucket has: the
prefix of its names, its serializer, and its resolver for siblings. It also has a decoder for its
kind of key: ``_ordinary``, ``_atomic``, ``_set`` or ``_count``.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.large.heads import Head
from dynamokv.api.listings.iterators import PagedIterator
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.serializers.values import CBOR
from dynamokv.api.sets.calls import items_of, set_of
from dynamokv.api.sets.stored import set_in
from dynamokv.api.siblings.resolvers import Resolver, ResolverName
from dynamokv.backup.reader import BackupReader, Row, head_of, open_backup
from dynamokv.bulk.changes import PARTS
from dynamokv.ports import Serializer
from dynamokv.records import record as records
from dynamokv.records.counters import CounterParts
from dynamokv.records.key_kinds import kind_of, own_key
from dynamokv.records.part_names import part_names
from dynamokv.wire.messages.atomic import VALUE

_ABSENT: Final = object()

type _Decoder = Callable[[BackupReader, Scope, Row], Any]
"""Returns the value that a row shows, or ``_ABSENT``."""


class SavedBucket:
    """The keys of one bucket in a backup, as they were when the backup was made. They do not
    expire.

    Each call searches the backup's list of keys. To read many keys, call ``items`` once.
    All calls raise ``BackupDamaged`` if a file that they need is damaged.
    """

    def __init__(self, reader: BackupReader, scope: Scope, decode: _Decoder) -> None:
        self._reader = reader
        self._scope = scope
        self._decode = decode

    def get(self, key: Key, default: Any = None) -> Any:
        """The saved value of a key, or ``default``."""
        name = self._scope.name(key)
        record = self._reader.record_of(name)
        value = self._decode(self._reader, self._scope, (name, record)) if record else _ABSENT
        return default if value is _ABSENT else value

    def items(self, prefix: Key = "") -> Iterator[tuple[str | bytes, Any]]:
        """The keys that begin with ``prefix``, with their values. Only ordered items are sorted."""
        # ``PagedIterator`` takes pages, and yields their results. Here each page has one result.
        return PagedIterator(
            [(shown(own_key(row[0])), value)]
            for row in self._rows(prefix)
            if (value := self._decode(self._reader, self._scope, row)) is not _ABSENT
        )

    def keys(self, prefix: Key = "") -> Iterator[str | bytes]:
        """The keys that begin with ``prefix``. Their values need not be decodable."""
        return PagedIterator(
            [shown(own_key(name))] for name, record in self._rows(prefix) if self._is_listed(record)
        )

    def ordered(self, partition_key: Key) -> SavedBucket:
        """The ordered items under a partition key."""
        return SavedBucket(self._reader, self._scope.ordered(partition_key), self._decode)

    def __getitem__(self, key: Key) -> Any:
        if (value := self.get(key, _ABSENT)) is _ABSENT:
            raise KeyError(key)
        return value

    def __contains__(self, key: Key) -> bool:
        return self.get(key, _ABSENT) is not _ABSENT

    def __iter__(self) -> Iterator[str | bytes]:
        return self.keys()

    def _is_listed(self, record: bytes) -> bool:
        if self._decode is _set:  # a set is listed if any of its additions is not removed
            return bool(set_in(record, self._scope.clock.wall_ms()).state.adds)
        return calls.is_shown(self._scope, record)

    def _rows(self, prefix: Key) -> Iterator[Row]:
        start = self._scope.name(prefix) if prefix else self._scope.prefix
        return (it for it in self._reader.stored((start,)) if kind_of(it[0]) is self._scope.kind)


class SavedRing(SavedBucket):
    """A backup that ``read`` has opened. Its ``get``, ``items`` and ``keys`` read the keys that are
    in no bucket.

    Attributes:
        name: the name of the backup.
    """

    def __init__(self, reader: BackupReader, serializer: Serializer) -> None:
        super().__init__(reader, reader.scope._replace(serializer=serializer), _ordinary)
        self.name = reader.name

    def bucket(
        self, name: Key, *, resolver: ResolverName | Resolver | None = None, type: object = None
    ) -> SavedBucket:
        """An ordinary bucket. ``resolver`` and ``type`` are those of ``kv.bucket``."""
        scope = self._scope.within(name, resolver, ttl=None, consistency=None, timeout=None)
        return SavedBucket(self._reader, scope.for_values(evict=False, annotation=type), _ordinary)

    def atomic(self, name: Key = "", *, type: object = None) -> SavedBucket:
        """An atomic bucket. Large cache values, which are stored in parts, are read whole."""
        scope = self._scope.atomic(name, ttl=None, timeout=None)
        return SavedBucket(self._reader, scope.for_values(evict=False, annotation=type), _atomic)

    def sets(self, name: Key) -> SavedBucket:
        """The sets of a bucket. Each value is a ``set``."""
        scope = self._scope.within(name, resolver=None, ttl=None, consistency=None, timeout=None)
        return SavedBucket(self._reader, scope, _set)

    def counters(self, name: Key) -> SavedBucket:
        """The counters of a bucket. Each value is an ``int``."""
        scope = self._scope.within(
            name, resolver="keep_all", ttl=None, consistency=None, timeout=None
        ).counters()
        return SavedBucket(self._reader, scope, _count)


@contextmanager
def read(
    place: str | os.PathLike[str], *, name: str | None = None, serializer: Serializer = CBOR
) -> Iterator[SavedRing]:
    """Open a backup for reading, without a ring.

    ```python
    with backup.read("/srv/backups") as saved:
        print(saved.atomic("users").get("ada"))
    ```

    Args:
        place: the backup target: a directory, or ``s3://BUCKET/PATH``.
        name: the backup to read; by default the latest.
        serializer: the application's serializer, if it does not use the default one.

    Raises:
        BackupError: the backup does not exist, or the target cannot be read.
    """
    with open_backup(place, name) as reader:
        yield SavedRing(reader, serializer)


def _ordinary(_: BackupReader, scope: Scope, row: Row) -> Any:
    name, record = row
    return calls.value_of(scope, record, _ABSENT, calls.NO_SEAL, own_key(name))


def _set(_: BackupReader, scope: Scope, row: Row) -> Any:
    return items_of(set_of(scope, row[1]).state, scope.serializer) or _ABSENT


def _count(_: BackupReader, scope: Scope, row: Row) -> Any:
    count = CounterParts.of(row[1]).count(scope.clock.wall_ms())
    return _ABSENT if count is None else count.value


def _atomic(reader: BackupReader, scope: Scope, row: Row) -> Any:
    content = _joined(reader, head) if (head := head_of(row)) else _content_of(row[1])
    return atomic_calls.decode(scope, content) if content else _ABSENT


def _joined(reader: BackupReader, head: Head) -> bytes:
    """The content that a large entry would have as one key; empty if it lacks a part.

    A *large entry* is a cache value over 1 MiB. Its own key holds only the ``head``, whose token is
    in the names of the keys with the parts. Those names begin with ``PARTS``. ``VALUE`` is the byte
    with which the content of an atomic key begins if it is an encoded value.
    """
    names = [PARTS + it.encode() for it in part_names(head.token, head.parts)]
    stem = names[0].removesuffix(b"0")  # The names of the parts differ only in their last number.
    found = dict(reader.stored((stem,)))
    parts = [
        atomic_calls.decode(reader.scope, _content_of(found[it])) for it in names if it in found
    ]
    data = head.joined(parts)
    return VALUE + data if data else b""


def _content_of(record: bytes) -> bytes:
    return records.decode(record).versions[0].value
