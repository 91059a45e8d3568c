"""Checks that an index's function, with the bucket's class, still yields the stored entries.

An *entry* is the key by which an index points at an item. If a function gives an item other keys
than its entries have, queries would miss that item, and its unique value could be taken twice. So
each process tries its function on a sample of the items, at its first use.

The keys also change if the class (``type=``) reads a field differently, and that may affect just a
single item. No schema tells which fields a function uses. So a pass over all items follows any
change of the class (``class_proofs.py``). ``create_index`` finishes that pass. A write or query
only advances the pass, and goes on even if the pass is unfinished. Otherwise each new field in the
class would stop the application until all items were read.

Rule: an item that the bucket object cannot read, or for which the function raises, does not count
against the function. The class of a later deploy may have written that item, and a query that meets
it raises anyway.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from dynamokv import errors
from dynamokv.api.atomic.bucket_catalog import StoredIndex, catalog_in, catalog_name
from dynamokv.api.indexes.class_proofs import ClassProof, Pace
from dynamokv.api.indexes.class_readings import whole_fingerprint
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.index_readers import IndexReader
from dynamokv.api.indexes.index_samples import contents_by_name, remember_counterexample, sample
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.values import TypedSerializer
from dynamokv.api.transactions.commit import run_step
from dynamokv.api.transactions.workspace import Workspace


class FunctionTrial:
    """The trial of one bucket object on an index by a function.

    Attributes:
        problem: the text of the error that a query or a write raises; empty if they may proceed.
        is_final: the sample had indexed items, and showed no problem. A trial that is not final is
            repeated now and then.
    """

    def __init__(self, session: Access, entries: IndexEntries, stored: StoredIndex) -> None:
        self._session = session
        self._entries = entries
        self._stored = stored
        self._reads_indexed_items = False
        self.problem = ""
        self.is_final = not stored.is_complete  # a build examines every item

    def try_sample(self, size: int) -> Call[None]:
        """Compare the entries of a sample of this size."""
        if self.is_final:
            return
        # Both are by item: ``listed`` has an entry that points at it, and ``items`` its content.
        listed, items = yield from sample(self._session, self._entries, size)
        indexed = listed.keys() & items
        with suppress(_Differs):
            yield from self._compare(items, listed)
            if indexed and not self._reads_indexed_items:
                example = describe_key(min(indexed))
                self._note(f"can read none of the indexed items, such as {example}")
        self.is_final = bool(indexed) and not self.problem

    def pass_items(self, pace: Pace) -> Call[None]:
        """Compare the entries of all items, unless that was done for the same class. The ring keeps
        the progress under a hash of the class's schema. ``pace`` is called between the steps, and
        may raise to end this call's part of the pass."""
        typed = self._entries.items.serializer
        if type(typed) is TypedSerializer and self._stored.is_complete and not self.problem:
            fingerprint = whole_fingerprint(typed.value_type.schema)
            # An ``IndexReader`` holds the progress of a pass. This one has read no item yet, and
            # lists no types of fields, because the index is by a function.
            proof = ClassProof(
                self._entries, self._stored, fingerprint, IndexReader({}, self._stored.created)
            )
            with suppress(_Differs):
                yield from proof.pass_items(self._session, partial(self._compare, listed={}), pace)

    def check_write(self, item: bytes, after: bytes) -> None:
        """Raise ``UsageError`` if the trial has found a problem. ``after`` is the content that is
        to be written to the item.

        There is one exception. A class that can read none of the indexed items may just share the
        bucket with the class of those items. So it may write values that get no entry in the index.
        """
        if self.problem and (
            self._reads_indexed_items or self._entries.entries_or_empty(item, after)
        ):
            raise errors.UsageError(self.problem)

    def _compare(self, items: dict[bytes, bytes], listed: dict[bytes, bytes]) -> Call[list[bytes]]:
        """Compare the entries that the function gives these items with the stored entries. For some
        items, ``listed`` has an entry that points at them. Returns the items that could not be
        compared, because ``_entries_of`` gives None for them."""
        entries = self._entries
        results = {item: self._entries_of(item, content) for item, content in items.items()}
        wanted = {item: own for item, own in results.items() if own is not None}
        self._reads_indexed_items |= bool(wanted.keys() & listed)
        names = [entry for own in wanted.values() for entry in own]
        found = yield from contents_by_name(self._session, entries.scope, names)
        for item, own in wanted.items():
            has_all = all(entries.points_at(found.get(it, b""), item) for it in own)
            # Suspect: an entry of the item is missing, or the function gives the item no entry
            # although the index has one for it.
            is_suspect = not has_all if own else item in listed
            differs = partial(self._differs, item, listed.get(item))
            if is_suspect and (
                yield from run_step(entries.scope, entries.scope.budget_ms, differs)
            ):
                # A later sample might miss this item, so later trials are made to include it.
                remember_counterexample(entries, item, listed.get(item))
                self._note(f"gets other keys for {describe_key(item)} than the index has")
                raise _Differs
        return [*items.keys() - wanted.keys()]

    def _differs(self, item: bytes, listed: bytes | None, space: Workspace) -> bool:
        """Whether a suspect item really has wrong entries. This runs in a transaction, because a
        write or a drop of the index may have come between the earlier reads."""
        entries = self._entries
        catalog = catalog_in(entries.items, space[catalog_name(entries.items)].content)
        own = self._entries_of(item, space[item].content)
        if catalog.named(self._stored.name) != self._stored or own is None:
            return False
        if own:
            return not all(entries.points_at(space[it].content, item) for it in own)
        # The function gives the item no entry, so none may point at it. But an entry expires a
        # little later than its item, so one that is about to expire is no fault.
        if listed is None or entries.may_have_outlived_item(space[listed]):
            return False
        return entries.points_at(space[listed].content, item)

    def _entries_of(self, item: bytes, content: bytes) -> set[bytes] | None:
        """The entries that the function gives an item. None if the item is gone, the class cannot
        read it, or the function raises."""
        with suppress(errors.UsageError):
            return self._entries.entries_of(item, content) if content else None
        return None

    def _note(self, cause: str) -> None:
        """Set ``problem``. ``misfit`` is the start of the message, and ``cause`` continues it."""
        self.is_final = False
        self.problem = (
            f"{self._entries.misfit}, which {cause}. Its function or its class has changed: undo "
            "that, or create the index under a new name. If neither has, call check_index(name, "
            "repair=True)"
        )


class _Differs(Exception):
    """Ends a comparison early, after ``problem`` has been set."""
