"""Decides what a bucket object may do with an index by fields, so that the index stays correct.

An index by fields works on stored values, while the application sees what its class (``type=``)
makes of them. Say that a deploy adds a validator which lowercases ``email``. The index still has
"Ann@x.org", so a query for "ann@x.org" would miss that item, and a unique index would give the
address to a second user.

So each process compares its class with the index's *record*, in which the ring keeps the classes
that use the index. It does that at its first write or query, and again for each new version of the
bucket's *catalog* (the list of its indexes). What a call needs depends on its kind:

    any use                         class and value keep the index's field (``class_rules.py``)
    any write                       the write leaves notes for other classes (``index_readers.py``)
    a query, or a new unique value  the class has read every item (``class_proofs.py``)

A *note* tells another class that it has to check a newly written item. A class is *proven* once it
has read every item, and got the stored keys from each. Classes that read the indexed fields alike
have the same *reading*, and share one proof. The record's entry for that proof is called a
*reader*.

A bucket object without a class reads values as they are stored, so it needs no proof. A write needs
no proof either, unless it takes a unique value that its item did not have, as stored or as the
class reads it. So a class that is not proven yet can still call ``rewrite``, which mends the items
that fail its proof.

A validator or serializer may change under its old name, which the reading does not show. So each
process also tries a class with such code on a sample of the items, and checks the keys of each item
that its queries find.
"""

from __future__ import annotations

from contextlib import suppress

from dynamokv import errors
from dynamokv.api.atomic.bucket_catalog import StoredIndex
from dynamokv.api.indexes.class_proofs import ClassProof, Pace
from dynamokv.api.indexes.class_readings import MISSING, ByPath, ClassReading, kinds_of
from dynamokv.api.indexes.class_rules import ClassRules, Types, misfit_of, plain_in, types_in
from dynamokv.api.indexes.index_definitions import keys_in
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.index_readers import ABANDONED_MS, IndexReader, IndexReaders, ReadersKey
from dynamokv.api.indexes.index_samples import SAMPLE_ITEMS, remember_counterexample, sample
from dynamokv.api.plumbing.calls import Call, Key
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.values import TypedSerializer
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.api.typed.field_readings import ANY


def require_fitting_class(entries: IndexEntries) -> ClassReading | None:
    """The reading of the bucket object's class; None without one, or for an index by a function.
    Raises ``UsageError`` if no query could use this index with this class."""
    if (reading := _reading_of(entries)) and (problem := misfit_of(entries, reading)):
        raise errors.UsageError(problem)
    return reading


class ClassAdmission:
    """What one bucket object may do with one index, under one version of the catalog. The bucket
    object may have a class or not.

    Attributes:
        problem: after ``load``, the text of the error that any write or query raises; empty if they
            may proceed.
        is_proven: the class may rely on the index, without a call of ``prove``.
        proofs_begun: how many calls of ``prove`` have begun.
        latest_proof: the number of the latest of these calls that has succeeded. With these two, a
            waiting caller can tell that a proof which began after its own call has done its work.
    """

    def __init__(self, entries: IndexEntries, stored: StoredIndex) -> None:
        self._entries = entries
        self._stored = stored
        self._key = ReadersKey(entries.items, stored.name)
        self._record = IndexReaders({}, {}, {})
        self._reading = reading = _reading_of(entries)
        self._fingerprint = reading.fingerprint if reading else ""
        self._rules = ClassRules(entries, reading, self._record)
        # Whether a validator, alias, option or serializer of the class may change an indexed field.
        self._has_code = bool(reading and (reading.conversions or reading.has_serializer))
        self._is_sampled = not self._has_code
        self._other_readers: dict[str, IndexReader] = {}
        self.problem = ""
        self.is_proven = reading is None
        self.proofs_begun = 0
        self.latest_proof = 0
        # The versions of the notes that stay, because this class cannot read their items.
        self._kept_notes: dict[Key, int] = {}

    @property
    def is_final(self) -> bool:
        """False if there is a ``problem``. The admission is then loaded again now and then, in case
        the problem has been mended."""
        return not self.problem

    def load(self, session: Access, *, is_creator: bool = False) -> Call[ClassAdmission]:
        """Compare the class with the index's record, and bring the record up to date.

        ``create_index`` passes ``is_creator``. Only then may a union that has dropped one of its
        classes remove that class from the record.
        """
        record = yield from self._key.read(self._stored)
        if reading := self._reading:
            # The kinds of key, such as "text", that the index has for each field. Where no class
            # has recorded any, a sample of the items shows them.
            kinds = record.kinds
            if reading.completed_kinds(kinds) != kinds:
                sampled = yield from self._sampled_kinds(session)
                kinds = sampled | {path: it for path, it in kinds.items() if it}
            rules = ClassRules(self._entries, reading, record)
            self.problem = rules.problem_with(kinds)
            # ``lost`` has the indexed fields that the recorded class declares and this one does
            # not, and ``renamed`` those of them for which this class has a new field instead. A
            # class with either must not replace the recorded one, except as the docstring says.
            is_older = bool(rules.lost) and not is_creator
            may_record = not (self.problem or rules.renamed or is_older)
            # ``members`` are the names of a class's fields, and ``lacking`` are the indexed fields
            # that it never stores.
            if may_record and reading.members != record.members and not reading.lacking:
                record = yield from self._save_class(reading, record)
                if reading.retyped(record.kinds):  # another class has just recorded other kinds
                    return (yield from self.load(session))
        self._use(record)
        if not is_creator and self._needs_no_pass():
            with suppress(errors.UsageError):  # a call that needs the proof will raise this error
                yield from self.prove(session, _first_step_only)
        return self

    def _needs_no_pass(self) -> bool:
        """Whether the class need not read all items (a *pass*): it reads the indexed fields as they
        are stored, or a class with the same reading has finished a pass. False without a class."""
        if (reading := self._reading) is None:
            return False
        return reading.reads_as_stored or self._proof_of(reading).has_passed(self._record)

    def prove(self, session: Access, pace: Pace, sample_size: int = SAMPLE_ITEMS) -> Call[None]:
        """Return once the class has read every item. Raises ``UsageError`` if the keys that the
        class reads from an item differ from the stored keys."""
        if (reading := self._reading) is None:
            return
        if problem := self.problem or misfit_of(self._entries, reading):
            raise errors.UsageError(problem)
        self.proofs_begun = number = self.proofs_begun + 1
        proof = self._proof_of(reading)
        if not self._needs_no_pass():
            self._use((yield from proof.pass_items(session, self._check_items, pace)))
        elif not self._is_sampled:
            _, items = yield from sample(session, self._entries, sample_size)
            yield from self._check_items(items)
        self._is_sampled = True
        if reader := proof.reader_in(self._record):  # old notes may remain to be read
            yield from proof.read_notes(session, reader, self._check_items, pace, self._kept_notes)
        # ``noted_ms`` is set while writers may leave further notes, so each call has to prove anew.
        self.is_proven = self._needs_no_pass() and not (reader and reader.noted_ms)
        self.latest_proof = max(self.latest_proof, number)

    def prove_for_successor(self, session: Access, pace: Pace) -> Call[None]:
        """Make the proof in advance for the class of the next deploy, so that its first requests
        need not wait. This applies if an indexed field is stored only by a serializer of the
        present class, because the next class is then expected to declare that field."""
        reading = _reading_of(self._entries)
        if reading and reading.undeclared:
            _, items = yield from sample(session, self._entries, SAMPLE_ITEMS)
            seen = _types_of_all(self._entries, items)
            # Assume that the next class reads these fields unchanged: in each type that the sample
            # has, and also where an item lacks them (``MISSING``).
            reading.types |= {it: sorted(seen[it] | {MISSING}) for it in reading.undeclared}
            if not reading.lacking:
                proof = self._proof_of(reading)
                yield from proof.pass_items(session, self._check_items, pace)

    def _proof_of(self, reading: ClassReading) -> ClassProof:
        new = IndexReader.of(reading, self._stored)
        return ClassProof(self._entries, self._stored, reading.fingerprint, new)

    def _check_items(self, items: dict[bytes, bytes]) -> Call[list[bytes]]:
        unread = [item for item, content in items.items() if not self.check_item(item, content)]
        yield 0.0  # lets the event loop run: in a ring of one member, no request ever waits
        return unread

    def check_item(self, item: bytes, content: bytes) -> bool:
        """Raise ``UsageError`` if the class reads other keys from an item than are stored. Returns
        whether it can read the item at all."""
        entries = self._entries
        as_read = entries.entries_as_read(item, content) if content else None
        if not as_read and self._rules.lost and not self._rules.renamed:
            return as_read is not None  # an older class lacks the field, but its writes keep it
        if as_read not in (None, entries.entries_or_empty(item, content)):
            if self._has_code:
                remember_counterexample(entries, item)
            raise errors.UsageError(
                f"{entries.misfit}, which reads other keys from {describe_key(item)} than are "
                "stored, as by a default, an alias or a validator: call rewrite() on the bucket, "
                "once all writers have this class"
            )
        return as_read is not None

    def check_match(self, item: bytes, content: bytes, value: object) -> None:
        """``check_item`` for the match of a query, which the class has read as this value."""
        if self._has_code and type(typed := self._entries.items.serializer) is TypedSerializer:
            index = self._entries.index
            with suppress(errors.UsageError, TypeError, ValueError):
                as_read = keys_in(index, typed.value_type.to_plain(value))
                if as_read == keys_in(index, plain_in(self._entries, content)):
                    return
            self.check_item(item, content)

    def needs_proof(self, item: bytes, before: bytes, after: bytes) -> bool:
        """Whether a write relies on the index, because it takes a unique value that its item did
        not have before."""
        entries = self._entries
        if not (entries.is_unique and self._stored.is_complete):
            return False
        new = entries.entries_or_empty(item, after) - entries.entries_or_empty(item, before)
        if not new:
            return False
        # A value that the class has already read from the item is not new, as in a ``rewrite``.
        had = entries.entries_as_read(item, before) if before else None
        return bool(new - (had or set()))

    def check_write(self, item: bytes, before: bytes, after: bytes) -> list[str]:
        """Raise ``UsageError`` if this bucket object may not store a value. Otherwise return the
        fingerprints of the readers that need a note."""
        if self.problem:
            raise errors.UsageError(self.problem)
        if not (self._rules.looks_at_values or self._other_readers):
            return []
        types = types_in(self._entries, after)
        self._rules.check_value(item, before, after, types)
        # A reader ``takes`` these stored types if its classes are certain to read them unchanged.
        return [name for name, it in self._other_readers.items() if not it.takes(types)]

    def notes(self, readers: list[str], item: bytes) -> dict[bytes, KeyCopy] | None:
        """The notes that a write of this item leaves for these readers. None if ``turn_notes_on``
        has to be called first."""
        oldest_ms = self._entries.items.clock.wall_ms() - ABANDONED_MS
        if all(self._record.readers[it].noted_ms > max(oldest_ms, 0) for it in readers):
            return dict(self._key.note_of(it, item) for it in readers)
        return None

    def turn_notes_on(self, session: Access, readers: list[str]) -> Call[None]:
        """Have these readers look for notes from now on. Remove any of them whose notes have been
        on for ``ABANDONED_MS``, because its class seems to be out of use."""
        now_ms = self._entries.items.clock.wall_ms()

        def step(record: IndexReaders) -> IndexReaders:
            for name in record.readers.keys() & readers:
                reader = record.readers[name]
                reader = reader._replace(noted_ms=reader.noted_ms or max(now_ms, 1))
                is_abandoned = reader.noted_ms <= now_ms - ABANDONED_MS
                record = record.with_reader(name, None if is_abandoned else reader)
            return record

        self._use((yield from self._key.change(self._stored, step)))
        for name in {*readers} - self._record.readers.keys():
            yield from self._key.delete_notes(session, name)

    def _use(self, record: IndexReaders) -> None:
        self._record = record
        self._rules = ClassRules(self._entries, self._reading, record)
        readers = record.readers.items()
        self._other_readers = {name: it for name, it in readers if name != self._fingerprint}

    def _save_class(self, reading: ClassReading, record: IndexReaders) -> Call[IndexReaders]:
        """Store the class's fields and kinds of key in the record, and return the new record."""

        def step(found: IndexReaders) -> IndexReaders:
            if reading.retyped(found.kinds):
                return found
            # The first class also adds its reader now. Adding it later would force all writers to
            # load the catalog once more.
            if not (found.kinds or reading.reads_as_stored):
                found = found.with_reader(self._fingerprint, IndexReader.of(reading, self._stored))
            kinds = reading.completed_kinds(found.kinds)
            return found._replace(kinds=kinds, members=reading.members)

        try:
            return (yield from self._key.change(self._stored, step))
        except errors.DynamoKVError as error:
            if not error.no_room:  # a full ring cannot store the record, but must answer queries
                raise
            return record

    def _sampled_kinds(self, session: Access) -> Call[ByPath]:
        """The kinds of key in a sample of the items. If no class has recorded its kinds yet, only
        the items can show that this class stores other types than the index has. Empty if this
        class reads some indexed item as it is stored."""
        entries = self._entries
        if not self._stored.is_complete:
            return {}
        _, items = yield from sample(session, entries, SAMPLE_ITEMS)
        for item, content in items.items():
            present = entries.entries_or_empty(item, content)
            if present and entries.entries_as_read(item, content) == present:
                return {}
        return {path: kinds_of(it - {ANY}) for path, it in _types_of_all(entries, items).items()}


def _types_of_all(entries: IndexEntries, items: dict[bytes, bytes]) -> Types:
    found = types_in(entries, b"")
    for content in items.values():
        for path, types in types_in(entries, content).items():
            found[path] |= types
    return found


def _reading_of(entries: IndexEntries) -> ClassReading | None:
    typed = entries.items.serializer
    if type(typed) is not TypedSerializer or entries.index.key is not None:
        return None
    return ClassReading(typed.value_type.schema, entries.index)


def _first_step_only(_count: int) -> Call[None]:
    """End a proof before its second step. A proof calls its ``Pace`` between steps, with the number
    of items that are done."""
    raise errors.UsageError("the proof takes longer")
