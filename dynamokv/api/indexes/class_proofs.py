"""The proof that a class reads from every item the keys that an index by fields has for it.

The *class* is the application's type for the items of a bucket (``type=``), such as a dataclass. If
the index has an item under "Ann", and a new validator turns that field into "ann", the class *reads
another key* from the item. A new default can do the same. Such a class would miss items in its
queries, and take a unique value twice. A sample cannot rule that out, because a single item is
enough. So the class reads all items once, and then those that other writers have noted
(``index_readers.py``).

Classes that read the indexed fields alike have the same *reading*, and share one proof. The proof's
state is stored in the ring as a *reader*, which has the cursor of the *pass* over all items. All
readers of an index are in one key, the index's *record*. A *note* is a small key that names an item
which the reader has yet to check.

Rules:
    - An item that the class cannot read does not stop the proof, because a query that meets the
      item raises. But a later class with the same reading may be able to read it, as when another
      field gains a default. So such an item gets a note, which stays until some class has read the
      item.
    - Notes are read without a transaction, which would compete with the writers and with all other
      readers. A note is read before its item, and deleted only if its version is still the same.
      So a write in between keeps its note.
    - The pass begins only once all writers know of its reader. So the pass lists each earlier item,
      and a later write leaves a note if the class might read it differently.
    - The pass saves its cursor, and any caller goes on from there. If the class reads other keys
      from an item than are stored, the cursor stops before that item, and the item's note stays. So
      the class is refused until the item is mended.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from dynamokv import errors, limits
from dynamokv.api.atomic import batches, calls
from dynamokv.api.atomic.bucket_catalog import StoredIndex
from dynamokv.api.atomic.ranges import AtomicRangePages
from dynamokv.api.indexes.class_rules import types_in
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.index_readers import (
    NOTES_ON_MS,
    IndexReader,
    IndexReaders,
    ReadersKey,
    sort_key_of_note,
)
from dynamokv.api.indexes.index_samples import contents_by_name
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Key
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.records.keys import split_name

STEP_ITEMS: Final = 1024
"""A pass saves its cursor after this many items."""

type Pace = Callable[[int], Call[None]]
"""Is called between the steps of a proof, with the number of items that are done. It may raise to
end the proof."""


type CheckItems = Callable[[dict[bytes, bytes]], Call[list[bytes]]]
"""Is called with the contents of some items. Raises if the class reads other keys from an item than
are stored. Returns the items that the class cannot read."""


class ClassProof:
    """The proof for the classes whose reading has this fingerprint. ``new`` is the reader with
    which a pass begins."""

    def __init__(
        self, entries: IndexEntries, stored: StoredIndex, fingerprint: str, new: IndexReader
    ) -> None:
        self._entries = entries
        self._items = entries.items
        self._stored = stored
        self._fingerprint = fingerprint
        self._new = new
        self._key = ReadersKey(entries.items, stored.name)
        self._notes = self._key.notes_for(fingerprint)

    def reader_in(self, record: IndexReaders) -> IndexReader | None:
        """This proof's reader in the record. None if there is none, or if it was made for an
        earlier index of the same name."""
        found = record.readers.get(self._fingerprint)
        return found if found and found.created == self._stored.created else None

    def has_passed(self, record: IndexReaders) -> bool:
        """Whether the pass over the items is done, which a cursor of None says."""
        return (reader := self.reader_in(record)) is not None and reader.cursor is None

    def pass_items(self, session: Access, check: CheckItems, pace: Pace) -> Call[IndexReaders]:
        """Add the reader, and finish its pass. Returns the record."""
        try:
            record = yield from self._change(lambda it: it or self._new)
        except errors.DynamoKVError as error:
            if not error.no_room:
                raise
            # A full ring cannot store the reader, but has to answer queries. It accepts no new
            # values either, so no notes are needed, and the pass keeps its cursor in memory.
            reader = self._new
            while reader.cursor is not None:
                if reader.passed:  # the number of items checked so far
                    yield from pace(reader.passed)
                reader, _ = yield from self._step(session, check, reader)
            return (yield from self._key.read(self._stored))
        while not self.has_passed(record):
            reader = self.reader_in(record) or self._new
            done, unreadable = yield from self._step(session, check, reader)
            yield from self._leave_notes(unreadable)
            record = yield from self._change(partial(self._advanced, done))
            if not self.has_passed(record):
                yield from pace(done.passed)
        return record

    def read_notes(
        self,
        session: Access,
        reader: IndexReader,
        check: CheckItems,
        pace: Pace,
        kept: dict[Key, int],
    ) -> Call[None]:
        """Check the noted items, and delete their notes. ``kept`` collects the versions of the
        notes whose items this class cannot read, so that it does not try those again."""
        # Writers leave notes only while the reader's notes are *on*: since the time ``noted_ms``,
        # which is 0 for off. Turn them off after a while. A writer that needs them turns them on.
        if 0 < reader.noted_ms < self._items.clock.wall_ms() - NOTES_ON_MS:
            yield from self._change(lambda it: it and it._replace(noted_ms=0))
        pages = AtomicRangePages(self._notes)
        count = 0
        while not pages.over:
            # While the reader's notes are off, writers leave none. So a note in ``kept`` cannot
            # have changed, and is skipped.
            notes = [
                it for it in (yield from pages.keys(session)) if reader.noted_ms or it not in kept
            ]
            for first in range(0, len(notes), limits.CALLS_AT_ONCE):
                if count:
                    yield from pace(count)
                some = notes[first : first + limits.CALLS_AT_ONCE]
                yield from self._take_notes(session, some, check, kept)
                count += len(some)

    def _take_notes(
        self, session: Access, notes: list[Key], check: CheckItems, kept: dict[Key, int]
    ) -> Call[None]:
        """``read_notes`` for these notes. The value of a note is the key of its item."""
        reads = [calls.read(self._notes, it, default=None, timeout=None) for it in notes]
        found = dict(zip(notes, (yield from together(reads)), strict=True))
        items = {
            note: self._items.prefix + it.value
            for note, it in found.items()
            if it.exists and it.version != kept.get(note)
        }
        unreadable = yield from self._check(session, check, [*items.values()])
        # The note of an item that the class could not read stays. The others are deleted.
        kept |= {note: found[note].version for note, item in items.items() if item in unreadable}
        done = [note for note, item in items.items() if item not in unreadable]
        with suppress(errors.QuorumError):  # the next call deletes the notes that are left
            yield from together(
                [calls.delete(self._notes, it, version=found[it].version) for it in done]
            )

    def _leave_notes(self, items: list[bytes]) -> Call[None]:
        keys = [split_name(it)[1] for it in items]
        written = yield from batches.batch_put(
            self._notes, {sort_key_of_note(it): it for it in keys}, ttl=None, timeout=None
        )
        for error in written.errors.values():
            raise error

    def _check(self, session: Access, check: CheckItems, items: list[bytes]) -> Call[list[bytes]]:
        """Check these items. Returns those that the class cannot read, unless their stored types
        show that any class with this reading takes them as they are."""
        contents = yield from contents_by_name(session, self._items, items)
        unreadable = yield from check(contents)
        return [
            it for it in unreadable if not self._new.takes(types_in(self._entries, contents[it]))
        ]

    def _step(
        self, session: Access, check: CheckItems, reader: IndexReader
    ) -> Call[tuple[IndexReader, list[bytes]]]:
        """Check the next items. Returns the reader with its cursor moved past them, and the items
        that need a note."""
        pages = Pages(self._items.of_any_kind(), b"", reader.cursor or None)
        names: list[bytes] = []
        while len(names) < STEP_ITEMS and not pages.over:
            names += yield from pages.names(session)
        is_last = pages.over and len(names) <= STEP_ITEMS
        names = names[:STEP_ITEMS]
        unreadable: list[bytes] = []
        for first in range(0, len(names), limits.CALLS_AT_ONCE):  # the values may be large
            some = names[first : first + limits.CALLS_AT_ONCE]
            unreadable += yield from self._check(session, check, some)
        cursor = None if is_last else split_name(names[-1])[1]
        return reader._replace(passed=reader.passed + len(names), cursor=cursor), unreadable

    def _advanced(self, done: IndexReader, found: IndexReader | None) -> IndexReader:
        """The reader to store after a step. ``done`` is the step's result, and ``found`` is the
        reader that is stored now. If that reader was removed meanwhile, the pass begins again."""
        if found is None or found.cursor is None:
            return found or self._new
        if done.cursor is not None and done.passed <= found.passed:
            return found  # another caller is ahead
        return found._replace(passed=done.passed, cursor=done.cursor)

    def _change(
        self, step: Callable[[IndexReader | None], IndexReader | None]
    ) -> Call[IndexReaders]:
        return self._key.change(
            self._stored, lambda it: it.with_reader(self._fingerprint, step(self.reader_in(it)))
        )
