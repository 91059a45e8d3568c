"""Decides which siblings a restore or an import writes for one ordinary key. It does no I/O.

A saved record cannot be copied into a ring as it is: its vector clock means nothing in another
ring, and in the same ring a later delete would hide it. So ``RingWrites`` puts each saved sibling
anew, oldest first, with the causal context of a read. The functions here compare the ``saved``
record with the one that the ring has, called ``held``, and choose those puts.

A sibling is a ``Version``. It is a value, a tombstone, or a part of a set of ``kv.sets``. The
siblings of a set are merged, and their items are written as if one call had just added them to the
set.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dynamokv import limits
from dynamokv.api.sets.stored import StoredSet, is_set
from dynamokv.bulk import sets
from dynamokv.bulk.changes import Effect, effect_of
from dynamokv.bulk.ring_rows import NO_ACTOR, single_version
from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN, token_of
from dynamokv.records.intents import INTENT
from dynamokv.records.keys import is_atomic_name
from dynamokv.util.classes import NamedTuple

IMPORTED_SET_BYTES_MAX: Final = limits.RECORD_BYTES_MAX - 64 * limits.KiB
"""The largest encoded set that an import takes. The remaining 64 KiB of a record are reserved for
the dots and contexts of its siblings."""

_NO_DOT: Final = Dot(NO_ACTOR, 0)

_UNFINISHED: Final = Version(_NO_DOT, b"", tombstone=True, expires_ms=0)
"""A tombstone that marks a key whose siblings are being written one by one. It is written first,
and the last sibling replaces it. So a repeated restore can tell that a key is incomplete."""

DELETED: Final = single_version(time=1, value=b"", expires_ms=1)
"""A record that has long expired, and so is written as a delete."""


class SiblingWrites(NamedTuple):
    """How an ordinary key gets its saved state: the versions to write, and their context."""

    effect: Effect
    versions: list[Version]
    context: bytes


def check_limits(name: bytes, record: bytes, wall_ms: int) -> None:
    """Check that a record from a file is within the ring's limits. A member would drop a request
    that exceeds them, and send no answer that explains why.

    Raises:
        ValueError: no ring would take it.
    """
    atomic = is_atomic_name(name)
    stored_set = sets.set_of(record, wall_ms)
    versions: Sequence[Version] = records.decode(record).versions
    if stored_set is not None and len(record) > limits.VALUE_BYTES_MAX and not atomic:
        if len(record) > IMPORTED_SET_BYTES_MAX:
            raise ValueError(
                f"the set has {len(record):,} bytes encoded, and an import takes at most "
                f"{IMPORTED_SET_BYTES_MAX:,}: spread its items over several keys"
            )
        versions = versions_over(b"", record, wall_ms)
    kind_bytes = 1 if atomic else 0  # an atomic value begins with a byte for its kind
    for version in versions:
        if len(version.value) > limits.VALUE_BYTES_MAX + kind_bytes:
            raise ValueError(
                f"the value has {len(version.value):,} bytes, the limit is "
                f"{limits.VALUE_BYTES_MAX:,}"
            )
        if atomic and version.value.startswith(INTENT):
            raise ValueError("the stored bytes are the intent of a transaction, which is no value")
        if atomic and version.expires_ms - wall_ms > limits.DURATION_MS_MAX:
            raise ValueError(
                "an atomic key must expire within 557 years (without an expiry, it stays for ever)"
            )


def simple_value(record: bytes) -> bytes | None:
    """The value of a record that has a single version, which does not expire and is not a set. Most
    records are like that. Returns None for any other record."""
    value = records.lasting_value(record)
    return None if value is None or is_set(value) else value


def has_value(record: bytes, wall_ms: int) -> bool:
    """Whether a read would find something. The siblings of a set may merge to nothing."""
    if simple_value(record) is not None:
        return True
    if found := sets.set_of(record, wall_ms):
        # ``adds`` has the items of the set, and ``others`` the live siblings that are no sets.
        return bool(found.state.adds or found.others)
    return bool(record and records.live_values(record, wall_ms))


def versions_over(held: bytes, saved: bytes, wall_ms: int) -> list[Version]:
    """The versions to write in place of the ring's record ``held``, oldest first.

    There is one exception to that order. A key that has nothing but a set refuses an ordinary
    value. So if a set is older than the first ordinary value, that value is moved to the front.
    """
    if saved == DELETED and sets.set_of(held, wall_ms):
        # A tombstone would not remove the set. So delete the set as ``kv.sets`` does, by writing an
        # empty set that has already expired.
        value = sets.emptied(records.context_of(held))
        return [Version(_NO_DOT, value, tombstone=False, expires_ms=records.LONG_AGO_MS)]
    saved_set = sets.set_of(saved, wall_ms)
    versions = list[Version]()
    for version in copied_versions(saved, saved_set, wall_ms):
        if saved_set and is_set(version.value):
            values = sets.siblings_of(saved_set.state.items, records.context_of(held))
            versions += [
                Version(_NO_DOT, value, tombstone=False, expires_ms=saved_set.expires_ms)
                for value in values
            ]
        else:
            versions.append(version)
    ordinary = next((it for it in versions if not (it.tombstone or is_set(it.value))), None)
    if ordinary and any(is_set(it.value) for it in versions[: versions.index(ordinary)]):
        versions.sort(key=lambda it: it is not ordinary)
    return versions


def copied_versions(record: bytes, merged: StoredSet | None, wall_ms: int) -> list[Version]:
    """The siblings that a copy of a record needs to give the same reads, oldest first. If the
    record holds a set, ``merged`` is that set after merging. Of the siblings that make up the set,
    only the newest is returned, as a placeholder for the whole set."""
    versions = versions_to_write(record, wall_ms)
    if merged is None:
        return versions
    of_set = [it for it in versions if is_set(it.value)][-1:] if merged.state.adds else []
    if not merged.others:
        return of_set  # The merge has applied any delete.
    return [it for it in versions if it in of_set or not is_set(it.value)]


def versions_to_write(record: bytes, wall_ms: int) -> list[Version]:
    """The versions to write, oldest first. Expired versions are left out. But if the newest version
    has expired, it becomes a tombstone, because it must still hide the older versions."""
    newest, *older = [
        version if version.alive(wall_ms) else version._replace(value=b"", tombstone=True)
        for version in records.newest_first(record)
    ]
    versions = [version for version in older if not version.tombstone][::-1]
    return [
        version._replace(expires_ms=0) if version.tombstone else version
        for version in (*versions, newest)
    ]


def plan_writes(
    held: bytes, seal: bytes, saved: list[Version], wall_ms: int, *, replaces: bool
) -> SiblingWrites | None:
    """Plan how to write the versions ``saved`` over the ring's record ``held``. Returns None if the
    ring's record is to stay as it is. ``seal`` came with the read of ``held``: it is the keyed
    checksum by which the ring recognises a causal context as its own. With ``replaces``, the saved
    state overwrites the ring's.

    Without ``replaces``, a key is written in three cases:

    - The ring has no value.
    - An interrupted run has written only the key's first siblings. Finding only some of the saved
      siblings does not prove that, because the application may have resolved the conflict by
      keeping one of them. So a run writes the marker ``_UNFINISHED`` first, and removes it with the
      last sibling.
    - The key reads as missing, because a delete is newer than its other siblings. A bucket with a
      resolver still shows those older siblings, so they are kept beside the saved siblings.
    """
    context = token_of(held, seal)
    is_held = bool(held) and has_value(held, wall_ms)
    # If a key without a value gets several siblings, it takes the next branch, for the marker.
    if replaces and (is_held or len(saved) == 1):
        is_saved = any(it.alive(wall_ms) for it in saved)
        is_same = is_held and _state_of(versions_over(b"", held, wall_ms)) == _state_of(saved)
        effect = effect_of(is_held=is_held, is_saved=is_saved, is_same=is_same)
        return SiblingWrites(effect, [] if effect is Effect.UNCHANGED else saved, context)
    if not is_held or _is_unfinished(held, saved, wall_ms):
        versions = [_UNFINISHED, *saved] if len(saved) > 1 else saved
        return SiblingWrites(Effect.ADDED, versions, context)
    is_hidden = records.latest_value(held, wall_ms) is None and not sets.set_of(held, wall_ms)
    if is_hidden and not (saved[-1].tombstone or is_set(saved[-1].value)):
        return SiblingWrites(Effect.ADDED, saved, NOTHING_SEEN)
    return None


def _state_of(versions: list[Version]) -> list[tuple[object, bool, int]]:
    """A form of these versions that can be compared. Two keys for which it is equal give the same
    reads, now and later."""
    return [(sets.content_of(it.value), it.tombstone, it.expires_ms) for it in versions]


def _is_unfinished(held: bytes, saved: list[Version], wall_ms: int) -> bool:
    """Whether a record has a tombstone, and otherwise only the first of the saved siblings."""
    versions = records.newest_first(held)
    live = [sets.content_of(it.value) for it in versions if it.alive(wall_ms)]
    first = [sets.content_of(it.value) for it in saved[: len(live)]]
    if saved[-1].tombstone and versions[0].tombstone and len(live) == len(saved) - 1:
        return False  # that tombstone is the saved one
    has_tombstone = any(it.tombstone for it in versions)
    return has_tombstone and len(live) < len(saved) and set(live) == set(first)
