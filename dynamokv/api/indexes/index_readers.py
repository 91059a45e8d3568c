"""The readers of an index: the classes that rely on it, and what each has read.

A class (``type=``) may rely on an index only if it reads from each item the keys that are stored.
Only the class's own code can tell, so the class has to read every item. Reading the bucket once is
not enough: during a deploy, an older class goes on writing, and so may a script without any class.
So the ring keeps a *reader* for each class, which tracks the items that the class has yet to
check::

    items from before the reader was added     a *pass* reads them all, and saves its cursor
    items that other writers store later       each leaves a *note* for the reader, in its commit

Classes that read the indexed fields alike have the same *reading* (``class_readings.py``), and
share one reader, which is named by the reading's fingerprint. All readers of an index are stored in
one key, the index's *record*. Other processes learn of a change in the record through the bucket's
*fence*. That is the lowest version of the bucket's *catalog* (its list of indexes) that a writer
must know: owners refuse any other writer, which then loads the catalog and the record again.

A writer leaves no note if the item's stored types show that the reader's class will read it
unchanged. That is the usual case, so a reader's notes are *off* until a writer needs to leave one.
While they are off, a class whose pass is done need not ask for notes. ``docs/formats/indexes.md``
has the format.

Rules:
    - A change that concerns other processes raises the catalog's version in the same transaction,
      and then the fence. So each process learns of it at its next write or query.
    - Whoever reads the record also raises that fence, because the process that changed the record
      may have died before it did so.
    - A pass counts only for the index for which it was made, which ``created`` identifies. It does
      not count for one that is built again after a loss of data, since notes may be lost too.
    - Clocks decide only when notes are turned off, and when a reader is removed as abandoned. A
      wrong clock may cause another pass, but never a missed note.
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
"""After this time, a reader turns its notes off. A writer that still needs to leave notes turns
them on again. That raises the fence, and so changes the ring record that all members share."""

ABANDONED_MS: Final = 86_400_000
"""If a reader has not turned its notes off for this long, its class seems to be out of use. The
reader and its notes are then removed."""


class IndexReader(NamedTuple):
    """How far the items of an index have been checked, for all classes that share one reading.

    Attributes:
        types: for each indexed field, the stored types that the classes read unchanged. None if
            they may convert any value. Empty for an index by a function, whose writers leave no
            notes.
        created: the identity of the index for which its pass counts, ``StoredIndex.created``.
        passed: how many items its pass has read.
        cursor: the key of the last item that the pass has read. It is empty at the start of the
            pass, and None at its end.
        noted_ms: the wall time at which its notes were turned on; 0 while they are off.
    """

    types: ByPath | None
    created: int
    passed: int = 0
    cursor: bytes | None = b""
    noted_ms: int = 0

    @classmethod
    def of(cls, reading: ClassReading, index: StoredIndex) -> IndexReader:
        """A new reader, which has read nothing."""
        return cls(None if reading.conversions else reading.types, index.created)

    def takes(self, types: dict[str, set[str]]) -> bool:
        """Whether the reader's classes are certain to read an item with these stored types
        unchanged, so that the item needs no note."""
        return self.types is not None and all(
            stored_type in unchanged or (ANY in unchanged and stored_type != MISSING)
            for path, unchanged in self.types.items()
            for stored_type in types[path]
        )


class IndexReaders(NamedTuple):
    """What the ring knows about the classes of one index. It is empty until a class uses it.

    Attributes:
        kinds: for each indexed field, its kinds of key, such as "text" or "number". The first class
            that declares the field sets them, and no writer may replace them by other kinds.
        members: the field names of the latest class that has kept all indexed fields. A union has
            one list of names for each of its classes.
        readers: the readers, by the fingerprints of their readings, the oldest first.
        version: a version of the catalog. Each process that knows this version obeys this record.
    """

    kinds: ByPath
    members: Members
    readers: dict[str, IndexReader]
    version: int = 0

    def with_reader(self, fingerprint: str, reader: IndexReader | None) -> IndexReaders:
        """A copy of the record in which this fingerprint has this reader. If ``reader`` is None,
        the fingerprint's reader is removed."""
        changed = self.readers | {fingerprint: reader}
        readers = [(name, found) for name, found in changed.items() if found is not None]
        return self._replace(readers=dict(readers[-READERS_MAX:]))

    @property
    def duties(self) -> object:
        """The part of the record that writers have to obey. A change of it raises the fence."""
        # The reader of an index by a function has empty ``types``, and asks nothing of writers.
        readers = [(name, it) for name, it in self.readers.items() if it.types != {}]
        return self.kinds, {name: (it.created, it.noted_ms) for name, it in readers}


class ReadersKey:
    """Reads and writes the record of the index with this name, and the notes of its readers."""

    def __init__(self, items: Scope, name: str) -> None:
        self._items = items
        self._name = name
        # The record is kept in the internal bucket that also has the checkpoints of index builds.
        self._scope = catalogs_of(items)._replace(prefix=atomic_name(BUILD_BUCKET, b""))
        bucket_and_index = place_of_entries(items, name)[1]  # both names, as one text
        self._key = bucket_and_index + "readers"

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
        """Replace the record by ``change(record)``, and return the new record once all processes
        obey it. Nothing is stored if the index is gone."""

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
        """The options for requests to a reader's notes, which are all under one partition key."""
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
        # The index has a fence if the bucket's fence has reached ``created``.
        if index.created <= fence_of(self._items) < record.version:
            yield from raise_fence(self._items, record.version)
            # If the bucket's last index or feed was dropped meanwhile, the fence has to go again.
            yield from lift_if_unused(self._items, (yield from load(self._items)))

    def _catalog_in(self, space: Workspace) -> BucketCatalog:
        return catalog_in(self._items, space[catalog_name(self._items)].content)

    def _write(self, space: Workspace, record: IndexReaders) -> None:
        readers = [[name, *it] for name, it in record.readers.items()]
        value = [FORMAT, record.kinds, record.members, readers, record.version]
        space.writes[self._scope.name(self._key)] = self._copy_of(value)

    def _copy_of(self, value: object) -> KeyCopy:
        """A value as a write of a transaction. The commit gives it its real version."""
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
