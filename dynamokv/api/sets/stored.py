"""The stored form of a set, and the set in a record. ``docs/formats/value.md`` has the layout.

A set stores its items under the id of the *add* that brought them. Each add has a *dot*, which
identifies the write that made it by that write's vector clock entry: an actor id and a time. With
the dots, a merge of siblings can tell an item that one side has removed from an item that it has
never seen (``causality/add_wins_set.py``).

Rules:
    - The members store a set like any other value, and do not look into it.
    - A stored set begins with a CBOR tag that no other value has, and ends with the mark of the
      default serializer. So an ordinary read refuses it, with any serializer.
    - Each item is a stored value of its own, made by the application's serializer.
"""

from __future__ import annotations

from functools import reduce
from operator import iadd
from typing import Any, Final

import cbor2

from dynamokv.api.serializers.values import SET_TRAILER
from dynamokv.causality.add_wins_set import Add, SetState, merge
from dynamokv.causality.vector_clock import EMPTY, Dot, Version
from dynamokv.errors import SerializationError
from dynamokv.records import record as records
from dynamokv.records.set_values import SET_HEADER
from dynamokv.util.classes import NamedTuple
from dynamokv.util.interrupts import raise_interrupt

ID_BYTES: Final = 8
"""The length of the random id of an add. The id has to be unique only among the adds of one set."""

REMEMBERED_MAX: Final = 8
LARGE_BYTES: Final = 8 << 10
"""The last ``REMEMBERED_MAX`` sets of at least ``LARGE_BYTES`` that were read or written are cached
in decoded form, which takes up to 4 MB each. A smaller set is not worth caching: decoding it takes
only about as long as the request that fetches it.
"""

_remembered: dict[bytes, tuple[SetState, list[bytes]]] = {}
"""The cache of large sets, oldest first. It maps a stored value to its decoded state, and to the
ids of the adds that are stored without a dot (see ``encode``).
"""


class StoredSet(NamedTuple):
    """What a record holds.

    Attributes:
        state: the merge of the siblings that are sets.
        expires_ms: when the last of these siblings expires; 0 for never, and for an empty set.
        others: the live siblings that are ordinary values.
    """

    state: SetState
    expires_ms: int
    others: list[Version]


def is_set(value: bytes) -> bool:
    """Whether a stored value is a set of ``kv.sets``."""
    return value.startswith(SET_HEADER)


def set_in(record: bytes, wall_ms: int) -> StoredSet:
    """The set in a record at this time; an empty one if there is none.

    Raises:
        SerializationError: a sibling has the header of a set, but is malformed.
    """
    versions, context = records.decode(record) if record else EMPTY
    live = [it for it in versions if is_set(it.value) and it.alive(wall_ms)]
    expired = [it for it in versions if is_set(it.value) and not it.alive(wall_ms)]
    others = [it for it in versions if not is_set(it.value) and it.alive(wall_ms)]
    # An expired sibling adds no items, but its removals still count.
    state = merge([*map(decode, live)], [*map(decode, expired)], context)
    ends = [version.expires_ms for version in live]
    return StoredSet(state, max(ends) if state.adds and all(ends) else 0, others)


def without_malformed(record: bytes) -> bytes:
    """The record without the sets that cannot be decoded. A delete starts from this record, because
    it must be able to remove a malformed set.
    """
    found = records.decode(record) if record else EMPTY
    sound = tuple([it for it in found.versions if not _is_malformed(it)])
    if sound == found.versions:
        return record
    return records.encode(found._replace(versions=sound)) if sound else records.ABSENT


def _is_malformed(version: Version) -> bool:
    try:
        if is_set(version.value):
            decode(version)
    except SerializationError:
        return True
    return False


def encode(state: SetState) -> bytes:
    """The value that stores a state. The caller must check it against the size limit."""
    # A new add has no dot yet. It is stored with the time 0, which ``decode`` replaces.
    adds = [[id, *(dot or (b"", 0)), items] for id, (dot, items) in state.adds.items()]
    seen = dict(state.seen)
    value = b"".join((SET_HEADER, cbor2.dumps([seen, state.recent, adds]), SET_TRAILER))
    _remember(value, state._replace(seen=seen))
    return value


def decode(version: Version) -> SetState:
    """The state that a version (one sibling) stores. Callers share it, and must not change it.

    The newest add is stored without a dot, because its writer could not know the dot yet. That add
    gets the dot of the version here.

    Raises:
        SerializationError: these bytes are not from ``encode``.
    """
    value = version.value
    state, new_ids = _remembered.get(value) or _remember(value, _parsed(value))
    new = {id: Add(version.dot, state.adds[id].items) for id in new_ids}
    return SetState(state.adds | new, state.seen, state.recent)


def _parsed(value: bytes) -> SetState:
    try:
        seen, recent, adds = _checked(value)
    except (cbor2.CBORError, TypeError, ValueError) as error:
        raise_interrupt(error)  # raises only if the error came from a signal, such as Ctrl-C
        raise SerializationError(
            f"a stored set of {len(value):,} bytes is malformed: {error}; delete it "
            "with kv.sets(name).delete(key)"
        ) from error
    by_id = {
        # Bypass the constructors of ``Add`` and ``Dot``, which would cost two calls for each add.
        id: tuple.__new__(Add, (tuple.__new__(Dot, (actor, time)) if time else None, items))
        for id, actor, time, items in adds
    }
    return SetState(by_id, seen, recent)


def _remember(value: bytes, state: SetState) -> tuple[SetState, list[bytes]]:
    found = state, [id for id, add in state.adds.items() if add.dot is None]
    if len(value) >= LARGE_BYTES:
        _remembered[value] = found
        for old in [*_remembered][:-REMEMBERED_MAX]:
            _remembered.pop(old, None)  # another thread may have removed it
    return found


def _checked(value: bytes) -> tuple[Any, Any, Any]:
    """The three parts of a stored set: the vector clock of the adds that it has seen, the ids of
    the recent adds, and each add as ``[id, actor, time, items]``. The newest add has the time 0,
    because its dot is that of the version."""
    if not value.endswith(SET_TRAILER):
        raise ValueError("its end is missing")
    seen, recent, adds = cbor2.loads(value[len(SET_HEADER) : -len(SET_TRAILER)])
    if (type(seen), type(recent), type(adds)) != (dict, list, list):
        raise ValueError("it has other parts than a set has")
    ids, actors, times, lists = zip(*adds, strict=True) if adds else ((), (), (), ())
    if {*map(type, (*seen.values(), *times))} - {int} or {*map(type, lists)} - {list}:
        raise ValueError("one of its fields has the wrong type")
    # The quickest check that all of these are bytes: it raises ``TypeError`` otherwise.
    b"".join(reduce(iadd, lists, [*seen, *recent, *ids, *actors]))
    return seen, recent, adds
