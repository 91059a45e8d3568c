"""The proof that a class reads from every item the keys that an index by fields has for it.

A class that reads other keys, as by a new default or validator, would miss items in its queries,
and take a unique value twice. A sample cannot rule that out, because a single item is enough. So
the class reads all items once, and then those that other writers have noted (``index_readers.py``).

Rules:
    - An item that the class cannot read proves nothing. A later class may have written it, and a
      query that meets it raises.
    - The pass begins once all writers know of its reader. So each item is listed or noted.
    - The pass saves its cursor, and any caller goes on from there. Neither the cursor nor a note
      moves past an item that is read with other keys, so the class is refused until that is mended.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

from dynamokv import errors, limits
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import StoredIndex
from dynamokv.api.atomic.ranges import AtomicRangePages
from dynamokv.api.indexes.index_entries import NO_ENTRY, IndexEntries
from dynamokv.api.indexes.index_readers import NOTES_ON_MS, IndexReader, IndexReaders, ReadersKey
from dynamokv.api.indexes.index_samples import contents_by_name
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.transactions.commit import attempt_of, run_transaction
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.records.keys import split_name

STEP_ITEMS: Final = 1024
"""A pass saves its cursor after this many items."""

Pace: TypeAlias = Callable[[int], Call[None]]
"""Gets the number of items that are done, before each further step. It raises to end the proof."""


CheckItems: TypeAlias = Callable[[dict[bytes, bytes]], Call[None]]
"""Gets the contents of some items, and raises if the class reads other keys from one."""


class ClassProof:
    """The proof of the reading with this fingerprint. ``new`` is its reader before the pass."""

    def __init__(
        self, entries: IndexEntries, stored: StoredIndex, fingerprint: str, new: IndexReader
    ) -> None:
        self._items = entries.items
        self._stored = stored
        self._fingerprint = fingerprint
        self._new = new
        self._key = ReadersKey(entries.items, stored.name)

    def reader_in(self, record: IndexReaders) -> IndexReader | None:
        """Its reader, if the record has one for this very index."""
        found = record.readers.get(self._fingerprint)
        return found if found and found.created == self._stored.created else None

    def has_passed(self, record: IndexReaders) -> bool:
        """Whether the pass over the items is done."""
        return (reader := self.reader_in(record)) is not None and reader.cursor is None

    def pass_items(self, session: Access, check: CheckItems, pace: Pace) -> Call[IndexReaders]:
        """Add the reader, and finish its pass. Returns the record."""
        try:
            record = yield from self._change(lambda it: it or self._new)
        except errors.DynamoKVError as error:
            if not error.no_room:
                raise
            # A full ring has to answer queries. It takes no new value, so a pass needs no reader.
            reader = self._new
            while (reader := (yield from self._step(session, check, reader))).cursor is not None:
                yield from pace(reader.passed)
            return (yield from self._key.read(self._stored))
        while not self.has_passed(record):
            done = yield from self._step(session, check, self.reader_in(record) or self._new)
            record = yield from self._change(partial(self._advanced, done))
            if not self.has_passed(record):
                yield from pace(done.passed)
        return record

    def read_notes(
        self,
        session: Access,
        reader: IndexReader,
        check: Callable[[bytes, bytes], None],
        pace: Pace,
    ) -> Call[None]:
        """Pass each item that other writers have noted to ``check``, with its content, and delete
        the notes."""
        notes = self._key.notes_for(self._fingerprint)
        if 0 < reader.noted_ms < self._items.clock.wall_ms() - NOTES_ON_MS:
            yield from self._change(lambda it: it and it._replace(noted_ms=0))
        pages = AtomicRangePages(notes)
        count = 0
        while not pages.over:
            names = [notes.name(it) for it in (yield from pages.keys(session))]
            for first in range(0, len(names), limits.TRANSACTIONS_AT_ONCE):
                if count:
                    yield from pace(count)
                some = names[first : first + limits.TRANSACTIONS_AT_ONCE]
                attempt = partial(self._take_notes, some, check)
                yield from run_transaction(notes, notes.budget_ms, attempt)
                count += len(some)

    def _take_notes(
        self, notes: list[bytes], check: Callable[[bytes, bytes], None], space: Workspace
    ) -> Call[Any]:
        """An attempt of the transaction that checks the items of these notes, and deletes them."""
        scope = self._key.notes_for(self._fingerprint)

        def item_of(note: bytes) -> bytes:
            key: bytes = calls.decode(scope, space[note].content)
            return self._items.prefix + key

        def step(space: Workspace) -> None:
            items = {it: item_of(it) for it in notes if space[it].content}
            for item, content in [(it, space[it].content) for it in items.values()]:
                check(item, content)
            space.writes |= dict.fromkeys(items, NO_ENTRY)

        # The step would read its keys one by one. It reads again those for which this fails.
        yield from space.read_all(notes)
        yield from space.read_all([item_of(it) for it, at in [*space.reads.items()] if at.content])
        return (yield from attempt_of(step)(space))

    def _step(self, session: Access, check: CheckItems, reader: IndexReader) -> Call[IndexReader]:
        """Check the next items, and return the reader behind them."""
        pages = Pages(self._items.of_any_kind(), b"", reader.cursor or None)
        names: list[bytes] = []
        while len(names) < STEP_ITEMS and not pages.over:
            names += yield from pages.names(session)
        is_last = pages.over and len(names) <= STEP_ITEMS
        names = names[:STEP_ITEMS]
        for first in range(0, len(names), limits.CALLS_AT_ONCE):  # the values may be large
            some = names[first : first + limits.CALLS_AT_ONCE]
            yield from check((yield from contents_by_name(session, self._items, some)))
        cursor = None if is_last else split_name(names[-1])[1]
        return reader._replace(passed=reader.passed + len(names), cursor=cursor)

    def _advanced(self, done: IndexReader, found: IndexReader | None) -> IndexReader:
        """The reader after a step. If it was given up meanwhile, its pass begins again."""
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
