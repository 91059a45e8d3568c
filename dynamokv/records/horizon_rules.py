"""Tombstone garbage collection, rules for single records: which versions are refused below a
horizon, and when a record can be deleted.

Once a tombstone is gone, a late copy of the deleted value looks like a new write. So tombstones are
collected only below the *horizon* of their partition, a time of the hybrid clock. Every owner of
the partition knows all writes below the horizon, and no coordinator creates a write below it any
more.

A *record* holds the versions of one key, and their version vector, its *context*. Each version is
named by a *dot*: the id of its coordinator, and its time.

Rules:
    - The functions depend only on the record and the horizon, not on a clock. So all owners decide
      alike, and no owner brings back what another has collected.
    - If an owner does not know a version below the horizon, that version was deleted and collected.
      It is removed from an incoming record. Its context entry stays, which is harmless.
    - A record is collectable when all its versions are tombstones or have expired, and its whole
      context is below the horizon.
"""

from __future__ import annotations

from dynamokv.causality.hlc import time_at
from dynamokv.causality.vector_clock import Context, KeyState, Version, covers, pruned
from dynamokv.records import record as records


def unknown_below(incoming: bytes, ours: Context, horizon: int) -> bool:
    """Whether a record has versions below the horizon that ``ours`` does not cover."""
    return any(dot.time < horizon and not covers(ours, dot) for dot in records.dots_of(incoming))


def admit(incoming: bytes, ours: Context, horizon: int) -> bytes:
    """The part of an incoming record that an owner may merge. ``ours`` is the owner's own context
    of the key.

    Returns ``incoming`` itself if all of it may be merged, and ``records.ABSENT`` if nothing may.

    Args:
        incoming: a validated record.
    """
    if not unknown_below(incoming, ours, horizon):
        return incoming
    versions, context = records.decode(incoming)
    left = tuple(v for v in versions if v.dot.time >= horizon or covers(ours, v.dot))
    if not left and max(context.values()) < horizon:
        return records.ABSENT
    # A context may have a *floor*, a time up to which it covers the writes of all coordinators.
    # ``pruned`` drops the entries at or below it, unless a remaining version needs them.
    return records.encode(pruned(left, context))


def part_below(record: bytes | None, time: int) -> bytes:
    """The part of a record on which the owners have to agree before they adopt a horizon at this
    time. It is a record without values: the versions below the time, and the context with each
    entry lowered to the time.

    Owners compare this part while writes go on. For example, with the time 10, the contexts ``{a:
    12}`` and ``{a: 15}`` both become ``{a: 10}``. So an owner that has the write (a, 15) still
    agrees with one that lacks it, unless that write has replaced a version below 10.
    """
    if not record:
        return records.ABSENT
    context = {actor: min(known, time) for actor, known in records.context_of(record).items()}
    return records.encode(KeyState(_versions_below(record, time), context))


def gains_below(earlier: bytes | None, later: bytes | None, time: int) -> bool:
    """Whether a key has gained something below ``time`` between two of its records: a version that
    the ``earlier`` record lacked, or another expiry for a version that had expired by ``time``. A
    comparison of the earlier record with other owners then proves nothing. The records' heads,
    without the values, are enough.

    An eviction turns a version into a tombstone with the same dot, which does not count as a gain.
    The eviction also adds a new time to the record's context, so it makes nothing collectable at
    the horizon on which the owners are now agreeing. Some of them may safely lack the tombstone.
    """
    before = set(_versions_below(earlier, time))
    dots = {it.dot for it in before}
    gains = [it for it in _versions_below(later, time) if it not in before]
    return not all(it.tombstone and it.dot in dots for it in gains)


def _versions_below(record: bytes | None, time: int) -> tuple[Version, ...]:
    """The versions written before this time, without values. An expiry after the time is left out,
    because a call of ``touch`` may extend it at any moment."""
    return tuple(
        version if time_at(version.expires_ms) <= time else version._replace(expires_ms=0)
        for version in (records.versions_without_values(record) if record else ())
        if version.dot.time < time
    )


def collectable_at(record: bytes) -> int | None:
    """The lowest horizon at which the whole record can be deleted; ``None`` if it has a value that
    does not expire. Its head is enough."""
    if records.is_sole_tombstone(record):
        return records.latest_time(record) + 1
    # A record is *passing* if each of its versions is a tombstone or has an expiry.
    if not records.is_passing(record):
        return None
    return max(records.latest_time(record) + 1, time_at(records.last_expiry_ms(record)))
