"""The readers of an index: the classes that rely on it, and what each has read.

A class may rely on an index only if it reads from each item the keys that are stored. Only the
class's own code can tell, so the class has to read every item. Reading the bucket once is not
enough: during a deploy, an older class goes on writing, and so may a script without any class. So
the ring keeps a *reader* for each reading of a class (``class_readings.py``)::

    items from before the reader was added     its pass reads them, and saves its cursor
    items that other writers store later       each leaves a *note* for the reader, in its commit

Classes that read the indexed fields alike have the same *reading*, which a fingerprint names. All
readers of an index are stored in one key, its *record*. Other processes learn of a change there
through the bucket's *fence*: owners refuse writers that know only an earlier version of the
bucket's catalog.

A writer leaves no note if the stored types show that the reader takes the item as it is. That is
the usual case, so notes are off until a writer needs one. While they are off, a reader whose pass
is done makes no request. ``docs/formats/indexes.md`` has the format.

Rules:
    - A change that concerns other processes raises the catalog's version in the same transaction,
      and then the fence. So each process learns of it at its next write or query.
    - Whoever reads the record also raises that fence, because the process that changed the record
      may have died before it did so.
    - A pass counts only for the index for which it was made, which ``created`` identifies. It does
      not count for one that is built again after a loss of data, since notes may be lost too.
    - Clocks decide only when notes are turned off, and when a reader is given up. A wrong clock
      costs another pass, but never a note.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from xxhash import xxh3_128_hexdigest

from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import (
    BucketCatalog,
    StoredIndex,
    catalog_in,
    catalog_name,
    catalogs_of,
    fence_of,
    load,
)
from dynamokv.api.atomic.fences import lift_if_unused, raise_fence
from dynamokv.api.atomic.ranges import AtomicRangePages
from dynamokv.api.indexes.class_readings import MISSING, ByPath, ClassReading, Members
from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.transactions.commit import run_step
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.api.typed.field_readings import ANY
from dynamokv.records.keys import BUILD_BUCKET, atomic_name, split_name
from dynamokv.util.classes import NamedTuple

FORMAT: Final = 1

READERS_MAX: Final = 16
"""The most readers of one index. A further one replaces the oldest, whose class has to read all
items again if it is still in use."""

NOTES_ON_MS: Final = 600_000
"""After this time, a reader turns its notes off. A writer that is still there turns them on again,
which takes a change of the ring record."""

ABANDONED_MS: Final = 86_400_000
"""A reader that has not turned its notes off for this long is given up, with its notes."""


class IndexReader(NamedTuple):
    """One reading that relies on an index.

    Attributes:
        types: the stored types that it reads as they are. None if it may convert any value.
            Empty in an index by a function, whose writers leave no notes.
        created: the identity of the index for which its pass counts, ``StoredIndex.created``.
        passed: how many items its pass has read.
        cursor: the key of the last of these. It is empty at the start, and None at the end.
        noted_ms: the wall time at which its notes were turned on; 0 while they are off.
    """

    types: ByPath | None
    created: int
    passed: int = 0
    cursor: bytes | None = b""
    noted_ms: int = 0

    @classmethod
    def of(cls, reading: ClassReading, index: StoredIndex) -> IndexReader:
        """A new one, which has read nothing."""
        return cls(None if reading.conversions else reading.types, index.created)

    def takes(self, types: dict[str, set[str]]) -> bool:
        """Whether it is certain to read an item with these stored types as it is."""
        return self.types is not None and all(
            it in own or (ANY in own and it != MISSING)
            for path, own in self.types.items()
            for it in types[path]
        )


class IndexReaders(NamedTuple):
    """What the ring knows about the classes of one index. It is empty until a class uses it.

    Attributes:
        kinds: the kinds of key of the first class that declares each path. No writer may use
            others instead.
        members: the fields of the latest class that has not lost an indexed one.
        readers: by the fingerprints of their readings, the oldest first.
        version: of the catalog. From that version on, each process obeys this record.
    """

    kinds: ByPath
    members: Members
    readers: dict[str, IndexReader]
    version: int = 0

    def with_reader(self, fingerprint: str, reader: IndexReader | None) -> IndexReaders:
        """With this reader in the place of any other of its fingerprint. None removes that."""
        changed = self.readers | {fingerprint: reader}
        readers = [(name, found) for name, found in changed.items() if found is not None]
        return self._replace(readers=dict(readers[-READERS_MAX:]))

    @property
    def duties(self) -> object:
        """The part of the record that writers have to obey. A change of it raises the fence."""
        readers = [(name, it) for name, it in self.readers.items() if it.types != {}]
        return self.kinds, {name: (it.created, it.noted_ms) for name, it in readers}


class ReadersKey:
    """The key with the readers of the index of this name, and their notes."""

    def __init__(self, items: Scope, name: str) -> None:
        self._items = items
        self._name = name
        self._scope = catalogs_of(items)._replace(prefix=atomic_name(BUILD_BUCKET, b""))
        self._key = place_of_entries(items, name)[1] + "readers"

    def read(self, index: StoredIndex) -> Call[IndexReaders]:
        """The present record."""
        found = yield from calls.get(self._scope, self._key, default=None, timeout=None)
        record = _record_in(found)
        yield from self._announce(index, record)
        return record

    def begin(self, first: IndexReaders) -> Call[None]:
        """Store the first record of an index, unless the catalog has that index by now."""

        def step(space: Workspace) -> None:
            found = self._catalog_in(space).named(self._name)
            if found is None or found.is_dropped:
                self._write(space, first)

        return run_step(self._scope, self._scope.budget_ms, step)

    def change(
        self, index: StoredIndex, change: Callable[[IndexReaders], IndexReaders]
    ) -> Call[IndexReaders]:
        """Replace the record by ``change(record)``, and return that once all processes obey it.
        Nothing is stored if the index is gone."""

        def step(space: Workspace) -> IndexReaders:
            content = space[self._scope.name(self._key)].content
            before = _record_in(calls.decode(self._scope, content) if content else None)
            if (after := change(before)) == before:
                return before
            catalog = self._catalog_in(space)
            if catalog.state_of(index) in (None, "dropping"):
                return after
            if after.duties != before.duties:
                after = after._replace(version=catalog.version + 1)
                value = catalog._replace(version=after.version).as_value()
                space.writes[catalog_name(self._items)] = self._copy_of(value)
            self._write(space, after)
            return after

        record = yield from run_step(self._scope, self._scope.budget_ms, step)
        yield from self._announce(index, record)
        return record

    def note_of(self, fingerprint: str, item: bytes) -> tuple[bytes, KeyCopy]:
        """The storage name and the state of a note. Its value is the item's key."""
        key = split_name(item)[1]
        return self.notes_for(fingerprint).name(sort_key_of_note(key)), self._copy_of(key)

    def notes_for(self, fingerprint: str) -> Scope:
        """The settings of a reader's notes, which are the items of one partition key."""
        return self._scope.ordered(self._key + fingerprint)

    def delete_notes(self, session: Access, fingerprint: str) -> Call[int]:
        """Remove the notes of a reader that is gone."""
        return AtomicRangePages(self.notes_for(fingerprint)).clear(session)

    def delete(self, session: Access) -> Call[None]:
        """Remove the record and all notes, when the index is dropped. A missing record is not
        deleted, because a full ring may have no room for a needless tombstone."""
        if found := (yield from calls.get(self._scope, self._key, default=None, timeout=None)):
            for fingerprint in _record_in(found).readers:
                yield from self.delete_notes(session, fingerprint)
            yield from calls.delete(self._scope, self._key)

    def _announce(self, index: StoredIndex, record: IndexReaders) -> Call[None]:
        """Raise the fence to the record's version. If the index has no fence, none is raised: the
        missing fence is how ``create_index`` learns that writers have not updated the index."""
        if index.created <= fence_of(self._items) < record.version:
            yield from raise_fence(self._items, record.version)
            yield from lift_if_unused(self._items, (yield from load(self._items)))  # if dropped

    def _catalog_in(self, space: Workspace) -> BucketCatalog:
        return catalog_in(self._items, space[catalog_name(self._items)].content)

    def _write(self, space: Workspace, record: IndexReaders) -> None:
        readers = [[name, *it] for name, it in record.readers.items()]
        value = [FORMAT, record.kinds, record.members, readers, record.version]
        space.writes[self._scope.name(self._key)] = self._copy_of(value)

    def _copy_of(self, value: object) -> KeyCopy:
        return KeyCopy(version=1, content=calls.encode(self._scope, value))


def sort_key_of_note(key: bytes) -> str:
    """The sort key of an item's note: a hash, because the item's own key may be too long."""
    return xxh3_128_hexdigest(key)


def _record_in(value: Any) -> IndexReaders:
    match value:
        case [int(format), dict(kinds), dict(members), list(readers), int(version)]:
            if format == FORMAT:
                by_name = {name: IndexReader(*fields) for name, *fields in readers}
                return IndexReaders(kinds, members, by_name, version)
    return IndexReaders({}, {}, {})
