"""Finds out in a dry run whether the ring's indexes or feeds would refuse an item.

The dry run passes each atomic key that it would write or delete to ``note``. A saved item may need
a unique value that another item of the ring, the *holder*, has now. Only after the last key is it
known whether the holder gives that value up, so ``refusal`` is called then.

An *item* is an atomic key of the bucket, and its *saved* value is the one in the backup. A *feed*
is a stored queue of the bucket's changes. The bucket's *catalog* is the key that defines its
indexes and feeds. A unique index has an *entry* for each value: a key that points to the holder.

Rules:
    - If a function computes the values of an index, the bucket takes no write from a process
      without that function.
    - A bucket with an index or a feed takes no value that is evictable or stored in parts.
    - Each index must be able to read the saved value. That can fail if the index was created after
      the backup.
    - If an index was created for a class of values, the indexed fields of the saved value must have
      the types that this class stores now.
    - A saved item gets its unique value on two conditions. No other saved item may need the same
      value, and the present holder of the value must be overwritten or deleted.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property, partial
from itertools import chain, islice

from dynamokv.api.atomic.bucket_catalog import load
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.indexes.class_rules import ClassRules, types_in
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.index_readers import ReadersKey
from dynamokv.api.indexes.index_upkeep import UNFIT
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.serializers.key_names import shown
from dynamokv.bulk.definitions import is_tracked, living
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_indexes import REFUSALS_LOGGED, needs_function
from dynamokv.bulk.ring_rows import ask_atomic, described
from dynamokv.bulk.written_names import WrittenNames
from dynamokv.errors import UsageError
from dynamokv.records.keys import split_name
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages.atomic import Action

_log = get_logger("dynamokv.backup")


class IndexForecast:
    """The forecast of one dry run."""

    def __init__(self, store: Internals, pace: Pacer) -> None:
        self._scope = store.scope
        self._pace = pace
        # For each bucket: its indexes on fields, and the name of one index that needs a function.
        self._by_fields: dict[bytes, list[tuple[IndexEntries, ClassRules]]] = {}
        self._by_function: dict[bytes, str] = {}
        self._tracked: set[bytes] = set()  # the buckets with an index or a feed
        self._obstacle = ""  # a refusal that no change of an item in the ring would end
        self._refused: dict[bytes, str] = {}  # the first refused items, with the reasons

    @cached_property
    def _written(self) -> WrittenNames:
        """The items that would be written, and the entries that they need in unique indexes. An
        item's name maps to the same name. An entry's name maps to the name of the item that needs
        the entry. ``update(names, values)`` adds to such a map, and ``record_of`` looks up."""
        return WrittenNames()

    @cached_property
    def _holders(self) -> WrittenNames:
        """Maps each item that has a unique value now to the item that would need this value."""
        return WrittenNames()

    def load_indexes(self, buckets: set[bytes]) -> None:
        """Read the catalogs of these buckets, before their keys are noted."""
        for bucket in sorted(buckets - self._by_fields.keys()):
            scope = self._scope.atomic(bucket, ttl=None, timeout=None)
            self._by_fields[bucket] = []
            if is_tracked(catalog := self._pace.run(partial(load, scope))):
                self._tracked.add(bucket)
            for index in living(catalog):  # those that are not being dropped
                if index.definition:  # An index by a function has none.
                    entries = IndexEntries(index.definition, scope)
                    # What the ring has recorded about the classes that read this index.
                    classes = self._pace.run(
                        partial(ReadersKey(entries.items, index.name).read, index)
                    )
                    rules = ClassRules(entries, reading=None, record=classes)
                    self._by_fields[bucket].append((entries, rules))
                else:
                    self._by_function[bucket] = index.name

    def note(self, name: bytes, before: bytes, content: bytes) -> Call[None]:
        """Check a key whose value would change from ``before`` to ``content``. Empty bytes stand
        for no value."""
        bucket = split_name(name)[0]
        if index := self._by_function.get(bucket):
            self._obstacle = needs_function(shown(bucket), index)
        elif bucket in self._tracked and content.startswith(UNFIT):
            self._obstacle = (
                f"{described(name)} was saved as evictable or as a large entry, and a bucket with "
                "indexes or feeds takes neither. Drop those, or restore other keys, or --into "
                "another bucket"
            )
        elif indexes := self._by_fields[bucket]:
            self._written.update([name], [name])
            for entries, rules in indexes:
                try:
                    needed = entries.entries_of(name, content)
                    if rules.looks_at_values:
                        rules.check_value(name, before, content, types_in(entries, content))
                except UsageError as error:
                    self._refuse(name, str(error))
                    return
                for entry in sorted(needed) if entries.is_unique else ():
                    yield from self._claim(entries, entry, name)

    def _claim(self, entries: IndexEntries, entry: bytes, name: bytes) -> Call[None]:
        """Note that the item ``name`` needs this entry of a unique index, and who has it now."""
        if (twin := self._written.record_of(entry)) and twin != name:
            self._refuse(name, f"{described(name)} shares a unique value with {described(twin)}")
            return
        self._written.update([entry], [name])
        # In the reply to a read, ``applied`` means that the key has a value.
        pointer = yield from ask_atomic(self._scope, entry, Action.READ)
        if pointer.applied and (holder := entries.item_in(pointer.content)) != name:
            held = yield from ask_atomic(self._scope, holder, Action.READ)
            if entry in entries.entries_or_empty(holder, held.content):  # else the entry is stale
                self._holders.update([holder], [name])

    def _refuse(self, name: bytes, reason: str) -> None:
        if len(self._refused) < REFUSALS_LOGGED:
            self._refused[name] = reason

    def refusal(self) -> str:
        """Return why the writes would fail, or an empty string if they would succeed. Call this
        after the last key. If there are several reasons, it returns the first, and logs the
        others."""
        if self._obstacle or not any(self._by_fields.values()):
            return self._obstacle
        reasons = [*islice(chain(self._refused.values(), self._taken()), REFUSALS_LOGGED)]
        if not reasons:
            return ""
        for reason in reasons[1:]:
            _log.warning("%s", reason)
        return (
            f"an index refuses saved items: {reasons[0]}. Change or delete each item of the ring "
            "that is in the way; --exact deletes the selected ones that the backup lacks. Or drop "
            "the index, or restore other keys, or --into another bucket"
        )

    def _taken(self) -> Iterator[str]:
        """A reason for each needed value whose holder would be neither written nor deleted."""
        for holder, name in self._holders.items():
            if not self._written.record_of(holder):
                yield f"{described(name)} needs a unique value that {described(holder)} has now"
