"""Decides what a bucket object may do with an index by fields, so that it cannot make it wrong.

Each process does that at its first write or query, and again for each new version of the catalog.

    any use                         the class has neither retyped nor renamed an indexed field
    any write                       the value has the index's kinds of key, and leaves its notes
    a query, or a new unique value  the class has read every item (``class_proofs.py``)

A bucket object without a class reads values as they are stored, so only the second line concerns
it. A write that keeps its keys, or stores them as the class reads them, needs no proof. So
``rewrite`` can mend the items that keep a class from being proven.

Rules:
    - A class that has lost the field, as the older one of a deploy, writes only values from which
      the index's class reads no default instead.
    - A validator or serializer may change under its old name, which no fingerprint shows. So such a
      class is also tried on a sample by each process, and its queries check their matches.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import StoredIndex
from dynamokv.api.indexes.class_proofs import ClassProof, Pace
from dynamokv.api.indexes.class_readings import MISSING, ByPath, ClassReading, kinds_of, may_lack
from dynamokv.api.indexes.index_definitions import keys_in
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.index_readers import ABANDONED_MS, IndexReaders, Reader, ReadersKey
from dynamokv.api.indexes.index_samples import SAMPLE_ITEMS, sample
from dynamokv.api.indexes.query_hints import in_other_types
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.values import TypedSerializer
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.api.typed.field_readings import ANY, type_of

_NEW_FIELD: Final = (
    "keep the field as it was, and add a new field with a new index; or call drop_index(), "
    "rewrite() and create_index()"
)


def checked_reading(entries: IndexEntries) -> ClassReading | None:
    """The reading of the bucket object's class; None without one, or for an index by a function.
    Raises ``UsageError`` if no query could use this index with this class."""
    if (reading := _reading_of(entries)) and (problem := _misfit(entries, reading)):
        raise errors.UsageError(problem)
    return reading


class ClassAdmission:
    """One bucket object's class, or its lack of one, under one version of the catalog.

    Attributes:
        problem: after ``load``, the text of the error for any write or query; empty if it has none.
        is_proven: the class may rely on the index, without a call of ``prove``.
    """

    def __init__(self, entries: IndexEntries, stored: StoredIndex) -> None:
        self._entries = entries
        self._stored = stored
        self._key = ReadersKey(entries.items, stored.name)
        self._record = IndexReaders({}, {}, {})
        self._reading = reading = _reading_of(entries)
        self._fingerprint = reading.fingerprint if reading else ""
        self._has_serializer = bool(reading and reading.has_serializer)
        self._has_code = bool(reading and reading.conversions) or self._has_serializer
        self._is_sampled = not self._has_code
        self._lost: list[str] = []
        self._renamed: dict[str, bool] = {}
        self._other_kinds: ByPath = {}  # those of the index, if this writer may store others
        self._looks_at_values = True
        self.problem = ""
        self.is_proven = reading is None

    @property
    def is_final(self) -> bool:
        """False if it has to be loaded again now and then, because its problem may be mended."""
        return not self.problem

    @property
    def has_passed(self) -> bool:
        """Whether ``prove`` has only notes left to read."""
        return self._is_sampled and self._needs_no_pass()

    def load(self, session: Access, *, is_creator: bool = False) -> Call[ClassAdmission]:
        """Compare the class with the index's record, and bring that up to date. A creator may also
        remove a member of a union from the record."""
        record = yield from self._key.read(self._stored)
        if reading := self._reading:
            kinds = record.kinds or (yield from self._sampled_kinds(session))
            self._lost = reading.lost(record.members)
            self._renamed = reading.renamed(record.members)
            self.problem = self._problem_with(reading, kinds)
            may_record = not (self.problem or self._renamed or (self._lost and not is_creator))
            if may_record and reading.members != record.members and not reading.lacking:
                record = yield from self._save_class(reading, record)
                if reading.retyped(record.kinds):  # another class was first
                    return (yield from self.load(session))
        self._use(record)
        if not is_creator and self._needs_no_pass():
            with suppress(errors.UsageError):  # the call that needs the proof meets this again
                yield from self.prove(session, _first_step_only)
        return self

    def _needs_no_pass(self) -> bool:
        if (reading := self._reading) is None:
            return False
        return reading.reads_as_stored or self._proof_of(reading).has_passed(self._record)

    def prove(self, session: Access, pace: Pace, sample_size: int = SAMPLE_ITEMS) -> Call[None]:
        """Return once the class has read every item. Raises ``UsageError`` if it reads other keys
        from one than are stored."""
        if (reading := self._reading) is None:
            return
        if problem := self.problem or _misfit(self._entries, reading):
            raise errors.UsageError(problem)
        proof = self._proof_of(reading)
        if not self._needs_no_pass():
            self._use((yield from proof.pass_items(session, self._check_items, pace)))
        elif not self._is_sampled:
            _, items = yield from sample(session, self._entries, sample_size)
            yield from self._check_items(items)
        self._is_sampled = True
        if reader := proof.reader_in(self._record):  # some may be left, although notes are off
            yield from proof.read_notes(session, reader, self.check_item, pace)
        self.is_proven = self._needs_no_pass() and not (reader and reader.noted_ms)

    def prove_for_successor(self, session: Access, pace: Pace) -> Call[None]:
        """If only a serializer stores an indexed field, the next deploy will declare that field.
        Make the pass for that class now, so that its first requests need not wait."""
        reading = _reading_of(self._entries)
        if reading and reading.undeclared:
            seen = yield from self._sampled_types(session)
            reading.types |= {it: sorted(seen[it] | {MISSING}) for it in reading.undeclared}
            if not reading.lacking:
                proof = self._proof_of(reading)
                yield from proof.pass_items(session, self._check_items, pace)

    def _proof_of(self, reading: ClassReading) -> ClassProof:
        new = Reader.of(reading, self._stored)
        return ClassProof(self._entries, self._stored, reading.fingerprint, new)

    def _check_items(self, items: dict[bytes, bytes]) -> Call[None]:
        for item, content in items.items():
            self.check_item(item, content)
        yield 0.0  # a lone member answers at once, so this lets the event loop run

    def check_item(self, item: bytes, content: bytes) -> None:
        """Raise ``UsageError`` if the class reads other keys from an item than are stored."""
        entries = self._entries
        as_read = entries.entries_as_read(item, content) if content else None
        if not as_read and self._lost and not self._renamed:
            return  # an older class keeps the field that it does not read
        if as_read not in (None, entries.present_entries(item, content)):
            raise errors.UsageError(
                f"{entries.misfit}, which reads other keys from {describe_key(item)} than are "
                "stored, as by a default, an alias or a validator: call rewrite() on the bucket, "
                "once all writers have this class"
            )

    def check_match(self, item: bytes, content: bytes, value: object) -> None:
        """``check_item`` for the match of a query, which the class has read as this value."""
        if self._has_code and type(typed := self._entries.items.serializer) is TypedSerializer:
            index = self._entries.index
            with suppress(errors.UsageError, TypeError, ValueError):
                as_read = keys_in(index, typed.value_type.to_plain(value))
                if as_read == keys_in(index, self._plain_in(content)):
                    return
            self.check_item(item, content)

    def needs_proof(self, item: bytes, before: bytes, after: bytes) -> bool:
        """Whether a write relies on the index: it takes a unique value that its item had not."""
        entries = self._entries
        if not (entries.is_unique and self._stored.is_complete):
            return False
        new = entries.present_entries(item, after) - entries.present_entries(item, before)
        return bool(new and new - ((before and entries.entries_as_read(item, before)) or set()))

    def check_write(self, item: bytes, before: bytes, after: bytes) -> list[str]:
        """Raise ``UsageError`` if this bucket object may not store a value. Otherwise return the
        fingerprints of the readers that need a note."""
        if self.problem:
            raise errors.UsageError(self.problem)
        if not self._looks_at_values:
            return []
        plain = self._plain_in(after)
        types = _types_in(self._entries, plain)
        for path, kinds in self._other_kinds.items():
            if not {*kinds_of(types[path])} <= {*kinds, ANY}:
                self._check_kind(path, item, before, plain)
        for steps in self._entries.index._paths:
            path = ".".join(steps)
            if path in self._lost or (MISSING in types[path] and self._has_serializer):
                self._check_presence(steps, item, before, after)
        readers = self._record.readers.items()
        return [name for name, it in readers if name != self._fingerprint and not it.takes(types)]

    def notes(self, readers: list[str], item: bytes) -> dict[bytes, KeyCopy] | None:
        """The notes of an item for these readers. None until ``turn_notes_on`` was called."""
        oldest_ms = self._entries.items.clock.wall_ms() - ABANDONED_MS
        if all(self._record.readers[it].noted_ms > max(oldest_ms, 0) for it in readers):
            return dict(self._key.note_of(it, item) for it in readers)
        return None

    def turn_notes_on(self, session: Access, readers: list[str]) -> Call[None]:
        """Have these readers look for notes from now on, and give up the abandoned ones."""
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
        own = self._reading.kinds if self._reading else {}
        self._other_kinds = {
            path: kinds
            for path, kinds in record.kinds.items()
            if ANY not in kinds and not {*own.get(path, [ANY])} <= {*kinds}
        }
        self._record = record
        others = record.readers.keys() - {self._fingerprint}
        self._looks_at_values = self._has_serializer or any([self._other_kinds, self._lost, others])

    def _save_class(self, reading: ClassReading, record: IndexReaders) -> Call[IndexReaders]:
        def step(it: IndexReaders) -> IndexReaders:
            if reading.retyped(it.kinds):
                return it
            if not (it.kinds or reading.reads_as_stored):  # this saves a change of the fence
                it = it.with_reader(self._fingerprint, Reader.of(reading, self._stored))
            return it._replace(kinds=it.kinds or reading.kinds, members=reading.members)

        try:
            return (yield from self._key.change(self._stored, step))
        except errors.DynamoKVError as error:
            if not error.no_room:  # a full ring has to answer queries
                raise
            return record

    def _problem_with(self, reading: ClassReading, kinds: ByPath) -> str:
        entries = self._entries
        if path := reading.retyped(kinds):
            return (
                f"{entries.misfit}, which stores the field {path!r} as "
                f"{' or '.join(reading.kinds[path])}, while the index has it as "
                f"{' or '.join(kinds[path])}: {_NEW_FIELD}"
            )
        renamed = [path for path, has_serializer in self._renamed.items() if not has_serializer]
        if renamed or reading.unsorted or {*reading.lacking} - {*self._lost}:
            return _misfit(entries, reading) or self._no_longer_stored(renamed[0])
        return ""

    def _no_longer_stored(self, path: str) -> str:
        assert self._reading is not None
        return _misfit(self._entries, self._reading) or (
            f"{self._entries.misfit}, one of whose classes no longer stores the field {path!r}: "
            f"{_NEW_FIELD}. To remove a member of a union, call create_index() without it, before "
            "a later deploy adds or changes a member"
        )

    def _check_kind(self, path: str, item: bytes, before: bytes, plain: object) -> None:
        """Refuse a new key that the index has as another kind, such as a UUID as text."""
        steps, kinds = path.split("."), self._other_kinds[path]
        had = _values_at(steps, self._plain_in(before)) or []
        for key in _values_at(steps, plain) or []:
            [kind] = kinds_of([type_of(key)])
            others = kinds_of(map(type_of, in_other_types(key)))
            if kind not in (ANY, *kinds) and {*others} & {*kinds} and key not in had:
                raise errors.UsageError(
                    f"{describe_key(item)} has the field {path!r} as {kind}, while "
                    f"{self._entries.index} has it as {' or '.join(kinds)}, so nothing was "
                    "written: convert the value. To change the type, add a new field with a new "
                    "index"
                )

    def _check_presence(self, steps: list[str], item: bytes, before: bytes, after: bytes) -> None:
        """Refuse a value that lacks an indexed field, although a class would read one from it."""
        path, items = ".".join(steps), self._entries.items
        plain = self._plain_in(after)
        if path in self._renamed:  # an update keeps the old field, also if the serializer does not
            plain = self._plain_in(calls.encode(items, calls.decode(items, after)))
        if _values_at(steps, plain) is not None:
            return
        has_lacked = before and _values_at(steps, self._plain_in(before)) is None
        is_checked = path in self._renamed or (path in self._lost and not has_lacked)
        is_hidden = _attribute_at(steps, calls.decode(items, after)) is not None
        if is_hidden or (is_checked and not may_lack(self._record.members, steps, plain)):
            raise errors.UsageError(self._no_longer_stored(path))

    def _plain_in(self, content: bytes) -> Any:
        """None if it is empty, or has another serializer, which the index refuses by itself."""
        with suppress(errors.SerializationError):
            return calls.decode(self._entries.scope, content) if content else None
        return None

    def _sampled_types(self, session: Access) -> Call[dict[str, set[str]]]:
        found = _types_in(self._entries, None)
        for content in (yield from sample(session, self._entries, SAMPLE_ITEMS))[1].values():
            for path, types in _types_in(self._entries, self._plain_in(content)).items():
                found[path] |= types
        return found

    def _sampled_kinds(self, session: Access) -> Call[ByPath]:
        """Those of an index that no class has used. They only refuse a mistake early."""
        types = (yield from self._sampled_types(session)) if self._stored.is_complete else {}
        return {path: kinds_of(it - {ANY}) for path, it in types.items()}


def _reading_of(entries: IndexEntries) -> ClassReading | None:
    typed = entries.items.serializer
    if type(typed) is not TypedSerializer or entries.index.key is not None:
        return None
    return ClassReading(typed.value_type.schema, entries.index)


def _misfit(entries: IndexEntries, reading: ClassReading) -> str:
    if reading.lacking:
        return (
            f"{entries.misfit}, whose field {reading.lacking[0]!r} is never stored: keep the "
            "field under that name, and not as an alias, until drop_index(). If several classes "
            "share the bucket, pass their union as type="
        )
    if reading.unsorted:
        return (
            f"{entries.misfit}, whose field {reading.unsorted[0]!r} is stored as text, and so "
            "would be sorted and found as text: index a field with a number, or use a function"
        )
    return ""


def _types_in(entries: IndexEntries, plain: object) -> dict[str, set[str]]:
    """The stored types of a value at each path of the index."""
    found = {".".join(it): _values_at(it, plain) for it in entries.index._paths}
    return {path: {MISSING} if it is None else {*map(type_of, it)} for path, it in found.items()}


def _values_at(steps: list[str], plain: Any) -> list[Any] | None:
    """The stored value at a path, or its elements, without None. None if a field is missing."""
    for step in steps:
        if type(plain) is not dict:
            return []
        if step not in plain:
            return None
        plain = plain[step]
    elements = plain if isinstance(plain, (list, tuple, set)) else [plain]
    return [it for it in elements if it is not None]


def _attribute_at(steps: list[str], value: Any) -> object:
    """What the application sees at a path of its object; None if that has no such field."""
    from dynamokv.api.typed.differences import fields_of  # it imports pydantic

    for step in steps:
        value = (value if isinstance(value, Mapping) else fields_of(value) or {}).get(step)
    is_empty = isinstance(value, (list, tuple, set, frozenset)) and not value
    return None if is_empty else value


def _first_step_only(_count: int) -> Call[None]:
    raise errors.UsageError("the proof takes longer")
