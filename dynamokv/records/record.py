"""Records: the encoding of a key's versions and their context, the same on disk and in messages.

Layout, big-endian::

    version u8 = 1 | zero u8 | versions u16 | actors u16

    actors x     actor 8 bytes | time u64
                 (the context, sorted by actor; its floor is the entry of ``FLOOR``)

    versions x   actor 8 bytes | time u64 | flags u8 | expires_ms u64 | length u32
                 (sorted by dot)

    values, concatenated

A *dot* is the actor and time of a version. The *floor* is a time up to which the context knows the
writes of all actors. In the functions, ``held`` is the record in the store, and ``incoming`` one
that is to be merged into it. ``ours`` and ``theirs`` are their contexts.

The *head* of a record is all that comes before its values. A store that is asked for a head returns
the whole record, or its first ``limits.ROW_HEAD_BYTES`` if these contain the head. So an argument
``head`` may also have some or all of the values. ``head_of`` cuts them off.

Most functions here are on the path of each request, so they slice the bytes instead of decoding
them. They use these shortcuts:

    ============================  ==============================================================
    ``record[2:4] == _ONE``       it has one version
    ``record[4:6] == _ONE``       its context has one actor
    ``record[2:5] == _SINGLE``    it has one version, and ``record[5]`` is its number of actors,
                                  by which tables such as ``_HEADS`` give the slices of its parts
    ============================  ==============================================================

Rules:
    - Each state of a key (its versions and their context) has exactly one encoding: sorted, without
      duplicates, every dot covered by the entry of its actor. Anything else is refused, so a record
      from a peer can be trusted like a local one.
    - Entries below the floor are accepted, because stored records may have them. The next merge
      prunes them.
    - The digest covers everything except the values, because a dot never gets another value.
      So it costs the same for any value size, and equal states have equal digests.
    - The fields never change their meaning: a change of the format gets a new version number.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterable
from enum import IntEnum
from itertools import repeat
from struct import Struct

from xxhash import xxh3_64_intdigest

from dynamokv import limits
from dynamokv.causality.vector_clock import (
    Context,
    Dot,
    KeyState,
    Version,
    dominates,
    join,
    known_until,
    update,
)
from dynamokv.types import ACTOR_BYTES, Actor

RECORD_VERSION = 1
TOMBSTONE = 1

LONG_AGO_MS = 1
"""An expiry that has passed by any clock."""

_HEAD = Struct(">BBHH")
_ENTRY = Struct(">8sQ")
_VERSION = Struct(">8sQBQI")
_ENTRY_BYTES = _ENTRY.size

_PLAIN = Struct(">BBHH8sQ8sQBQI")
"""The *plain* record, by far the most frequent: one version, and only its actor in the context."""

_ONE = b"\0\1"
_SINGLE = _ONE + b"\0"
"""Bytes 2 to 4 of a record with one version and fewer than 256 actors. Nearly all records are like
that, also those of keys that several members write."""

_ONE_VERSION_START = bytes((RECORD_VERSION, 0)) + _ONE
_PLAIN_START = _ONE_VERSION_START + _ONE

_ACTOR = slice(_HEAD.size, _HEAD.size + ACTOR_BYTES)
_TIME = slice(_ACTOR.stop, _HEAD.size + _ENTRY.size)
"""The time in the first entry of the context."""

_ENDS = [_HEAD.size + _ENTRY.size * actors + _VERSION.size for actors in range(256)]
_HEADS = [slice(end) for end in _ENDS]
_VALUES = [slice(end, None) for end in _ENDS]
_CONTEXTS = [slice(_HEAD.size, end - _VERSION.size) for end in _ENDS]
_FLAGS_AND_EXPIRY = [slice(end - _VERSION.size + _ENTRY.size, end - 4) for end in _ENDS]
"""For a record with one version, by its number of actors: the end of its head, and the slices of
its parts."""

_LASTING = bytes(9)
"""Flags and expiry of a version that is no tombstone and does not expire."""

_CONTEXT = slice(_HEAD.size, _HEAD.size + _ENTRY.size)
"""The only context entry of a plain record."""

SHORT_ENTRIES = 6
"""A context with more entries is *long*, and its next write tries to raise its floor. This many
entries leave room for a floor and five owners, so that a ring without crashes needs no floors."""

ENTRY_COUNT, SHORT = slice(4, 6), SHORT_ENTRIES.to_bytes(2)
"""``record[ENTRY_COUNT] > SHORT`` is true for a long context. Every write makes this test, so
callers use the expression in place of a function, to save a call."""

VERSION_COUNT, ONE_VERSION = slice(2, 4), _ONE
"""``record[VERSION_COUNT] > ONE_VERSION`` is true for a record with siblings. This expression, too,
saves a function call."""

_SINGLE_START = bytes((RECORD_VERSION, 0)) + _SINGLE
"""The first five bytes of a record with one version and fewer than 256 actors."""

_SHORT_HEADS = [
    Struct(f">5sx{_ENTRY.size * actors}s16sB8xI") for actors in range(SHORT_ENTRIES + 1)
]
"""The head of a record with one version and a short context, by its number of actors: its start,
context, dot, flags and length."""

_TIMES = [Struct(f">{_HEAD.size}x" + "8xQ" * actors) for actors in range(SHORT_ENTRIES + 1)]
"""The times in a short context, by its number of actors."""

_NO_LENGTH = bytes(4)

ABSENT = b""
"""Stands for a missing record in messages."""

SAME = b"="
"""In the answer to a digest read, it stands for a record that has the reader's digest."""


class Existence(IntEnum):
    """What the head of a stored record says about the existence of its key."""

    NO_ROW = 0
    LIVE = 1
    """It has one version, which does not expire."""
    DELETED = 2
    """It has one version, which is a tombstone. Or the row is empty."""
    UNCERTAIN = 3
    """The head does not show whether the key exists. That is so if the record expires or has
    siblings, and for an atomic key that a transaction holds or that was deleted."""


NO_ROW, LIVE, DELETED, UNCERTAIN = Existence  # globals are quicker than attributes


def encode(state: KeyState) -> bytes:
    versions, context = state
    parts = [_HEAD.pack(RECORD_VERSION, 0, len(versions), len(context))]
    pack_entry = _ENTRY.pack
    pack_version = _VERSION.pack
    parts += [pack_entry(actor, time) for actor, time in sorted(context.items())]
    parts += [
        pack_version(actor, time, TOMBSTONE if tombstone else 0, expires_ms, len(value))
        for (actor, time), value, tombstone, expires_ms in versions
    ]
    parts += [version.value for version in versions]
    return b"".join(parts)


def encode_over(
    held: bytes | None, actor: Actor, time: int, value: bytes, *, tombstone: bool, expires_ms: int
) -> bytes:
    """The record of a write that replaces all of ``held``. Equals the result of
    ``causality.vector_clock.update``, without decoding the record."""
    flags = TOMBSTONE if tombstone else 0
    length = len(value)
    if not held or (held[4:6] == _ONE and held[_ACTOR] == actor):
        # A plain record: the header for one version and one actor, the context, and the version.
        fields = (RECORD_VERSION, 0, 1, 1, actor, time, actor, time, flags, expires_ms, length)
        return _PLAIN.pack(*fields) + value
    if held[2:5] != _SINGLE:
        # The context entries of the replaced siblings may be below the floor. ``update`` drops such
        # entries together with the siblings.
        new = Version(Dot(actor, time), value, tombstone, expires_ms)
        return encode(update(KeyState((), context_of(held)), None, new))
    context = held[_CONTEXTS[held[5]]]
    dot = _ENTRY.pack(actor, time)
    # Find the place of this actor in the sorted context, and replace or insert its entry. An entry
    # begins with its actor's id, and the slice is empty beyond the last entry.
    at = 0
    while b"" < (entry := context[at : at + _ENTRY_BYTES]) < actor:
        at += _ENTRY_BYTES
    entries = max(entry, dot) if entry.startswith(actor) else dot + entry
    context = context[:at] + entries + context[at + _ENTRY_BYTES :]
    head = _HEAD.pack(RECORD_VERSION, 0, 1, len(context) // _ENTRY_BYTES)
    return b"".join((head, context, _VERSION.pack(actor, time, flags, expires_ms, length), value))


def time_of(record: bytes, actor: Actor) -> int:
    """The time up to which a record knows the writes of this actor; 0 for none."""
    if record[4:6] == _ONE:
        return int.from_bytes(record[_TIME]) if record[_ACTOR] == actor else 0
    return known_until(context_of(record), actor)


def decode(record: bytes) -> KeyState:
    """Decode and validate a record.

    Raises:
        ValueError: these bytes are not the encoding of any state.
    """
    return _state_of(record, check(record))


def _state_of(record: bytes, context: Context) -> KeyState:
    """``decode`` for a valid record whose context is known."""
    (end, heads) = version_heads(record)
    versions = []
    for actor, time, flags, expires_ms, length in heads:
        value = record[end : (end := end + length)]
        versions.append(Version(Dot(actor, time), value, flags == TOMBSTONE, expires_ms))
    return KeyState(tuple(versions), context)


def check(record: bytes) -> Context:
    """Validate a record, and return its context.

    Raises:
        ValueError: these bytes are not the encoding of any state.
    """
    size = len(record)
    if record[:6] == _PLAIN_START and size >= _PLAIN.size:
        _, _, _, _, known, latest, actor, time, flags, _, length = _PLAIN.unpack_from(record)
        whole = size == _PLAIN.size + length and (not flags or (flags == TOMBSTONE and not length))
        if whole and known == actor and 0 < time <= latest:
            return {actor: latest}
    if size < _HEAD.size:
        raise ValueError(f"the record is truncated: its {size} bytes do not hold a header")
    version, zero, version_count, actor_count = _HEAD.unpack_from(record)
    if version != RECORD_VERSION or zero:
        raise ValueError(
            f"the record has format version {version}, but this release reads {RECORD_VERSION}"
        )
    at = _HEAD.size + _ENTRY.size * actor_count
    value_at = at + _VERSION.size * version_count
    if value_at > size:
        raise ValueError(
            "the record is truncated: it ends inside its version vector or its list of versions"
        )
    context = decode_context(record[_HEAD.size : at])
    last = (b"", 0)
    for _ in range(version_count):
        actor, time, flags, _, length = _VERSION.unpack_from(record, at)
        at += _VERSION.size
        value_at += length
        if flags > TOMBSTONE or (flags and length):
            raise ValueError(
                "malformed record: a version has unknown flags, or is a tombstone with a value"
            )
        if not 0 < time <= context.get(actor, 0) or (actor, time) <= last:
            raise ValueError(
                "malformed record: its versions are not sorted, or its version vector does not "
                "cover a version"
            )
        last = (actor, time)
    if value_at != size:
        raise ValueError(
            f"malformed record: it has {size} bytes, but its header and values add up to {value_at}"
        )
    return context


def time_over(record: bytes, held: bytes | None, own: Actor) -> int:
    """Recognize the usual replicated write, which can be stored without a merge.

    That is one new value or tombstone, by another actor than ``own``, written directly over
    ``held``: the result of ``encode_over`` or ``with_later_dot``. Such a record is valid, and
    merging it with ``held`` would return it unchanged. Returns the time of its write; 0 for any
    other bytes, and for a long context.

    For example, ``held`` has the context {a: 3, b: 5}. A version with the dot (b, 8) and the
    context {a: 3, b: 8} is such a write. With {a: 4, b: 8} or {b: 8} it is not, and needs the
    merge.
    """
    try:
        layout = _SHORT_HEADS[record[5]]
        start, context, dot, flags, length = layout.unpack_from(record)
    except IndexError, struct.error:
        return 0
    time: int
    actor, time = _ENTRY.unpack(dot)
    is_malformed = flags and (flags > TOMBSTONE or length)
    if (
        start != _SINGLE_START
        or is_malformed
        or layout.size + length != len(record)
        or actor == own
    ):
        # It may still be one of several siblings rewritten in place, which keeps the length.
        return _time_among_siblings(record, held, own) if held and len(held) == len(record) else 0
    if context == dot:  # The writer is the only actor.
        # An entry is an actor's id and a time. So ``actor < entry < dot`` says that the entry is of
        # this actor, and earlier than the dot.
        return time if not held or (held[4:6] == _ONE and actor < held[_CONTEXT] < dot) else 0
    # Any other actors have to come from ``held``. ``held[4]`` is set if that has over 255 of them.
    if not held or held[4]:
        return 0
    # The record's context has to equal the context of ``held``, with the dot in the place of its
    # actor's entry.
    known = held[_CONTEXTS[held[5]]]
    (before, found, after) = context.partition(dot)
    old = known[len(before) : len(known) - len(after)]
    if not found or len(before) % _ENTRY_BYTES or known != before + old + after:
        return 0
    # ``old`` is the actor's earlier entry. Without one, the dot must be at its sorted place.
    if old:
        return time if len(old) == _ENTRY_BYTES and actor < old < dot else 0
    is_sorted = before[-_ENTRY_BYTES:] < actor and (not after or actor < after[:ACTOR_BYTES])
    return time if is_sorted else 0


def _time_among_siblings(record: bytes, held: bytes, own: Actor) -> int:
    """``time_over`` for a record with a few siblings, of which one has a later dot than in
    ``held``. An increment of a counter makes such a record, because it rewrites only the sibling of
    its own actor."""
    _, _, version_count, actor_count = _HEAD.unpack_from(held)
    start = _HEAD.size + _ENTRY.size * actor_count
    ours = dict(_ENTRY.iter_unpack(held[_HEAD.size : start]))
    new_entries = {*_ENTRY.iter_unpack(record[_HEAD.size : start])} - ours.items()
    if len(new_entries) != 1 or not 1 < version_count <= SHORT_ENTRIES:
        return 0
    time: int
    [(actor, time)] = new_entries
    head = with_later_dot(held, actor, ours.get(actor, 0), time)
    is_new = actor != own and time > known_until(ours, actor)
    return time if is_new and head and record.startswith(head) else 0


def with_later_dot(record: bytes, actor: Actor, time: int, later: int) -> bytes:
    """The head of a record after an actor has replaced its version of this time with a version at
    the time ``later``, of the same length and expiry. Empty unless the record has that version as
    the actor's last write."""
    head = head_of(record)
    dot = _ENTRY.pack(actor, time)
    # The dot of a last write is also its actor's entry in the context.
    return head.replace(dot, _ENTRY.pack(actor, later)) if head.count(dot) > 1 else b""


def version_heads(record: bytes) -> tuple[int, Iterable[tuple[Actor, int, int, int, int]]]:
    """Where the values begin, and the actor, time, flags, expiry and length of each version."""
    _, _, version_count, actor_count = _HEAD.unpack_from(record)
    start = _HEAD.size + _ENTRY.size * actor_count
    end = start + _VERSION.size * version_count
    return end, _VERSION.iter_unpack(record[start:end])


def newest_first(record: bytes) -> list[Version]:
    """The versions by time, then by actor, newest first, including tombstones and expired ones."""
    versions = list(decode(record).versions)
    if len(versions) > 1:
        versions.sort(key=lambda version: (version.dot.time, version.dot.actor), reverse=True)
    return versions


def latest_value(record: bytes, wall_ms: int) -> bytes | None:
    """The value of the newest version; ``None`` if it is a tombstone or has expired, so that no
    older sibling reappears. The record must be valid."""
    _, _, version_count, actor_count = _HEAD.unpack_from(record)
    if version_count == 1:
        at = _HEAD.size + _ENTRY.size * actor_count
        _, _, flags, expires_ms, _ = _VERSION.unpack_from(record, at)
        if flags or (expires_ms and wall_ms >= expires_ms):
            return None
        return record[at + _VERSION.size :]
    versions = newest_first(record)
    return versions[0].value if versions and versions[0].alive(wall_ms) else None


def only_value(record: bytes) -> bytes | None:
    """The value of a record with one version, whether it has expired or not; ``None`` for any other
    record. The record must be valid."""
    if record[2:5] == _SINGLE:
        return record[_VALUES[record[5]]]
    return record[len(head_of(record)) :] if record[2:4] == _ONE else None


def lasting_value(record: bytes) -> bytes | None:
    """The value of a record with one version that does not expire; ``None`` for other records."""
    if record[2:5] == _SINGLE and record[_FLAGS_AND_EXPIRY[record[5]]] == _LASTING:
        return record[_VALUES[record[5]]]
    return None


def are_lasting(heads: list[bytes]) -> bool:
    """Whether each of these records without values has one version, which does not expire."""
    return are_single(heads) and all(map(bytes.endswith, heads, repeat(_LASTING + _NO_LENGTH)))


def live_values(record: bytes, wall_ms: int) -> list[bytes]:
    """The values of all siblings that have not expired, newest first. The record must be valid."""
    if record[2:4] == _ONE:
        value = latest_value(record, wall_ms)
        return [] if value is None else [value]
    return [version.value for version in newest_first(record) if version.alive(wall_ms)]


def is_passing(record: bytes) -> bool:
    """Whether the record is temporary: every version is a tombstone or has an expiry."""
    if record[2:5] == _SINGLE:
        return record[_FLAGS_AND_EXPIRY[record[5]]] != _LASTING
    if not record:  # A store may have an empty row for a deleted atomic key.
        return False
    _, _, version_count, actor_count = _HEAD.unpack_from(record)
    at = _HEAD.size + _ENTRY.size * actor_count
    for _ in range(version_count):
        _, _, flags, expires_ms, _ = _VERSION.unpack_from(record, at)
        if not flags and not expires_ms:
            return False
        at += _VERSION.size
    return True


def is_sole_tombstone(record: bytes) -> bool:
    """Whether a record, or its head, has one version, and that is a tombstone."""
    return record[2:5] == _SINGLE and record[_FLAGS_AND_EXPIRY[record[5]].start] == TOMBSTONE


def latest_time(record: bytes) -> int:
    """The latest time in the context of a record, or of its head; 0 for an empty context."""
    if _ONE <= record[ENTRY_COUNT] <= SHORT:
        time: int = max(_TIMES[record[5]].unpack_from(record))
        return time
    return max(context_of(record).values(), default=0)


def last_expiry_ms(record: bytes) -> int:
    """The latest expiry of the values in a record, or in its head; 0 if none expires."""
    if record[2:5] == _SINGLE:
        flags_and_expiry = record[_FLAGS_AND_EXPIRY[record[5]]]
        return 0 if flags_and_expiry[0] else int.from_bytes(flags_and_expiry)
    _, heads = version_heads(record)
    return max([expires_ms for _, _, flags, expires_ms, _ in heads if not flags], default=0)


def context_of(record: bytes) -> Context:
    return dict(_ENTRY.iter_unpack(context_bytes(record)))


def dots_of(record: bytes) -> list[Dot]:
    """The dots of the versions in a valid record."""
    _, _, version_count, actor_count = _HEAD.unpack_from(record)
    start = _HEAD.size + _ENTRY.size * actor_count
    offsets = range(start, start + _VERSION.size * version_count, _VERSION.size)
    return [Dot(*_ENTRY.unpack_from(record, at)) for at in offsets]


def versions_without_values(record: bytes) -> list[Version]:
    """The versions in a valid record, or in its head, with empty values."""
    _, heads = version_heads(record)
    return [
        Version(Dot(actor, time), b"", flags == TOMBSTONE, expires_ms)
        for actor, time, flags, expires_ms, _ in heads
    ]


def has_value(record: bytes) -> bool:
    """Whether a record, or its head, has a version that is no tombstone. It may have expired."""
    return bool(record) and not all(it.tombstone for it in versions_without_values(record))


def are_single(found: Iterable[bytes]) -> bool:
    """Whether each of these records has exactly one version."""
    return all(map(bytes.startswith, found, repeat(_ONE_VERSION_START)))


def beside(record: bytes, joined: bytes) -> bytes:
    """The encoded context of the merged record ``joined``, if that has several versions although
    ``record`` has only one; else ``b""``. An owner sends this context to report siblings that the
    coordinator of a put did not know."""
    several = record[VERSION_COUNT] == _ONE < joined[VERSION_COUNT]
    return context_bytes(joined) if several else b""


def context_bytes(record: bytes) -> bytes:
    """The encoded context of a record, for ``decode_context``. An absent record has an empty
    context."""
    if not record or not record[4]:
        return record and record[_CONTEXTS[record[5]]]
    _, _, _, actor_count = _HEAD.unpack_from(record)
    return record[_HEAD.size : _HEAD.size + _ENTRY.size * actor_count]


def decode_context(data: bytes) -> Context:
    """Decode and validate a context.

    Raises:
        ValueError: these are not the bytes of a context.
    """
    if len(data) % _ENTRY.size:
        raise ValueError(
            f"malformed version vector: {len(data)} bytes are not a whole number of entries"
        )
    context: dict[Actor, int] = dict(_ENTRY.iter_unpack(data))
    if len(context) * _ENTRY.size != len(data) or 0 in context.values():
        raise ValueError(
            "malformed version vector: an actor id appears twice, or has the timestamp 0"
        )
    if len(context) > 1 and list(context) != sorted(context):
        raise ValueError("malformed version vector: its entries are not sorted by actor id")
    return context


def head_of(record: bytes) -> bytes:
    """The record without its values. ``digest`` and ``is_passing`` give the same results for the
    head as for the whole record."""
    if record[2:5] == _SINGLE:
        return record[_HEADS[record[5]]]
    _, _, version_count, actor_count = _HEAD.unpack_from(record)
    return record[: _HEAD.size + _ENTRY.size * actor_count + _VERSION.size * version_count]


def cut_to_heads(keys: Collection[bytes], *tables: dict[bytes, bytes | None]) -> None:
    """In each table, replace the records of these keys with their heads."""
    for rows in tables:
        for key in keys:
            if row := rows[key]:
                rows[key] = row[_HEADS[row[5]]] if row[2:5] == _SINGLE else head_of(row)


def head_bytes(start: bytes) -> int:
    """The length of the head of the record that begins with these bytes."""
    _, _, version_count, actor_count = _HEAD.unpack_from(start)
    return int(_HEAD.size + _ENTRY.size * actor_count + _VERSION.size * version_count)


def size_of(head: bytes) -> int:
    """The length of a whole record, computed from what a read of its head has returned. Such a read
    returns a small record whole, and of a large record only the first ``ROW_HEAD_BYTES``."""
    if len(head) != limits.ROW_HEAD_BYTES:
        return len(head)
    values_at, versions = version_heads(head)
    return values_at + sum([length for *_, length in versions])


def replaces(incoming: bytes, theirs: Context, head: bytes) -> bool:
    """Whether ``incoming``, whose context is ``theirs``, replaces every version of the stored
    record with this ``head``. Their merge then needs none of the stored values."""
    ours = context_of(head)
    is_ahead = dominates(theirs, ours) and not dominates(ours, theirs)
    return is_ahead and set(dots_of(head)).isdisjoint(dots_of(incoming))


def adds_nothing(incoming: bytes, theirs: Context, head: bytes) -> bool:
    """Whether ``head`` shows that its record would stay as it is in a merge with ``incoming``."""
    ours = context_of(head)
    if dominates(theirs, ours):
        return head_of(head) == head_of(incoming)
    # A write that both have may differ in its expiry. The first two fields are a version's dot.
    by_dot = {it[:2]: it for it in version_heads(head)[1]}
    are_same = all(by_dot.get(it[:2], it) == it for it in version_heads(incoming)[1])
    return are_same and dominates(ours, theirs)


def without_values(record: bytes) -> bytes:
    """A record of the same versions with empty values. A merge of such records keeps the same
    versions as a merge of the whole ones. ``record`` may be only a head."""
    if record[2:5] == _SINGLE:
        return record[: _ENDS[record[5]] - len(_NO_LENGTH)] + _NO_LENGTH
    return encode(KeyState(tuple(versions_without_values(record)), context_of(record)))


def kind_and_digest(record: bytes | None) -> tuple[Existence, int]:
    """The ``Existence`` and the ``digest`` of a record, in one call: the Merkle trees need both for
    each row that is written. The head of a record is enough."""
    if not record:
        return (NO_ROW if record is None else DELETED), 0
    if record[2:5] != _SINGLE:
        return UNCERTAIN, digest(record)
    actors = record[5]
    flags_and_expiry = record[_FLAGS_AND_EXPIRY[actors]]
    if flags_and_expiry == _LASTING:
        kind = LIVE
    else:
        kind = DELETED if flags_and_expiry[0] == TOMBSTONE else UNCERTAIN
    return kind, xxh3_64_intdigest(record[_HEADS[actors]]) or 1


def digest(record: bytes | None) -> int:
    """A 64-bit digest, which replicas compare instead of records. Only an absent record has 0."""
    if not record:
        return 0
    # ``head_of``, inlined for the usual record.
    head = record[_HEADS[record[5]]] if record[2:5] == _SINGLE else head_of(record)
    return xxh3_64_intdigest(head) or 1


def digests(found: Iterable[bytes | None]) -> list[int]:
    """The ``digest`` of each of these records. The coordinator and the replicas call this for each
    read."""
    made = []
    for record in found:
        if record and record[2:5] == _SINGLE:
            made.append(xxh3_64_intdigest(record[_HEADS[record[5]]]) or 1)
        else:
            made.append(digest(record))
    return made


def fitting(found: Iterable[bytes | None]) -> list[bytes]:
    """The first records that fit into one answer; at least one. It consumes only one further record
    of ``found``, so an iterator over many large records reads few of them."""
    taken: list[bytes] = []
    room = limits.ANSWER_BYTES_MAX
    for record in found:
        room -= len(record or ABSENT)
        if room < 0 and taken:
            break
        taken.append(record or ABSENT)
    return taken


def join_records(held: bytes | None, incoming: bytes) -> bytes:
    """The merged record; the same ``held`` object if it already covers everything.

    Raises:
        ValueError: ``incoming`` is not a valid record.
    """
    theirs = check(incoming)
    return join_checked(held, context_of(held) if held else {}, incoming, theirs)


def _is_lasting(record: bytes) -> bool:
    """Whether ``lasting_value`` returns a value, without a copy of it."""
    return record[2:5] == _SINGLE and record[_FLAGS_AND_EXPIRY[record[5]]] == _LASTING


def _may_differ_in_expiry(held: bytes, incoming: bytes) -> bool:
    """Whether both records have the same write, and it may expire. If a write has no expiry in one
    record, it has none in any record."""
    if _is_lasting(held) or _is_lasting(incoming):
        return False
    return not set(dots_of(held)).isdisjoint(dots_of(incoming))


def extended(record: bytes, wall_ms: int, expires_ms: int) -> bytes:
    """Extend the expiry of each live value to at least ``expires_ms``, without a new version.
    Values that have expired by ``wall_ms`` stay as they are. Returns the same object if nothing
    changes."""
    if not record or _is_lasting(record):
        return record
    versions, context = decode(record)
    # ``lasting`` returns whichever of two copies of a version expires later.
    later = tuple(
        [
            version.lasting(version._replace(expires_ms=expires_ms))
            if version.alive(wall_ms)
            else version
            for version in versions
        ]
    )
    return record if later == versions else encode(KeyState(later, context))


def join_checked(held: bytes | None, ours: Context, incoming: bytes, theirs: Context) -> bytes:
    """``join_records`` for valid records whose contexts are known.

    A state whose context covers a write also covers all that the write replaced, and has dropped
    it. So if one context covers the other, the state with the greater context is the result, and no
    record is decoded. A property test compares this with ``join``. There is one exception: a write
    that both states have may expire later in the state with the smaller context. Such records are
    decoded and merged.
    """
    if not held:
        return incoming
    if held == incoming:
        return held
    ahead = dominates(ours, theirs)
    behind = dominates(theirs, ours)
    if ahead != behind and not _may_differ_in_expiry(held, incoming):
        return held if ahead else incoming
    joined = encode(join(_state_of(held, ours), _state_of(incoming, theirs)))
    return held if joined == held else joined
