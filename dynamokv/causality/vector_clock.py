"""Version vectors with dots (dotted version vectors): they decide which versions of a key are
siblings, and which are replaced.

With a plain version vector for each version, two concurrent writes through the same coordinator
would look ordered, and the later would replace the earlier unseen. So each version keeps its own
identity apart from the vector.

An *actor* is the id under which a member coordinates writes. A *dot* (actor, time) identifies one
write forever. A *context* is a version vector: it maps each actor to the time up to which all its
writes to this key are known. The state of a key consists of the versions that no later write has
replaced, and a context of all writes ever seen.

Each crash and each new host brings a new actor. So that a context does not grow with them, it may
have a *floor*: a time up to which the context covers every write to the key, whichever actor made
it. Entries at or below the floor say nothing more, and are pruned.

The entry {a: 7} covers the write (a, 7), but also (a, 5), which may be a sibling that has to stay.
To cover one write alone, a context gets a *dot entry*: an entry under a made-up actor, which is
derived from the dot and never writes.

Rules:
    - If the context of one state covers a dot, but the state lacks that version, the version was
      replaced there. ``join`` drops it; otherwise replaced values would reappear.
    - Each version has its own explicit dot. The more compact form known as dotted version vector
      sets (DVVSet) assumes counters without gaps, and hybrid times have gaps. In that form,
      replaced values would stay forever.
    - ``join`` is commutative, associative and idempotent, and the only way to merge two states.
      Replication, repair, transfer and restore all use it, so their results cannot differ.
    - An actor writes a key only on top of a state that knows all of the actor's earlier writes to
      that key. The new entry in the context covers those writes, so an unknown one would be lost.
    - The expiry of a version may be extended without a new dot, because the write stays the same.
      Of two expiry times of one dot, ``join`` keeps the later one.
    - A write may name a single dot to replace. If the local state does not know that dot yet, the
      write adds a dot entry for it. Otherwise the replaced version would become a sibling when it
      arrives from another replica.
    - An eviction turns a version into a tombstone with the same dot.
    - Versions are sorted by dot, so that equal states have equal encodings.
    - A context is never cut by count or age, because replaced versions would return as siblings.
      Only an owner that is known to hold all writes up to a time may raise the floor to it.
    - An actor whose version is still in the state keeps its entry in the context, even below the
      floor. The encoding of records requires that, and refuses a version that only the floor
      covers.

Sources: Preguica, Baquero, Almeida, Fonte, Goncalves, "Dotted Version Vectors" (arXiv 1011.5808).
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Final

from dynamokv.types import Actor
from dynamokv.util.classes import NamedTuple

type Context = Mapping[Actor, int]
"""Version vector: actor -> the time up to which all its writes to the key are known. Immutable."""

FLOOR: Final = Actor(b"\0\0\0floor")
"""The entry of a context that holds its floor. It counts for every actor."""


class Dot(NamedTuple):
    """The identifier of one write."""

    actor: Actor
    time: int


class Version(NamedTuple):
    """The result of one write: a value or a tombstone.

    From the wall-clock millisecond ``expires_ms`` on, the value counts as deleted; 0 means never.
    """

    dot: Dot
    value: bytes
    tombstone: bool = False
    expires_ms: int = 0

    def alive(self, wall_ms: int) -> bool:
        """Whether a read at this time returns the value."""
        return not self.tombstone and (self.expires_ms == 0 or wall_ms < self.expires_ms)

    def lasting(self, other: Version) -> Version:
        """Choose between two copies of the same write: return the copy that expires later. If both
        expire at the same time, prefer a copy that an eviction has turned into a tombstone."""
        if self.expires_ms == other.expires_ms:
            return other if other.tombstone else self
        if self.expires_ms == 0 or 0 < other.expires_ms < self.expires_ms:
            return self
        return other


class KeyState(NamedTuple):
    """The state of a key: its versions, sorted by dot, and the context that covers these and all
    that they replaced."""

    versions: tuple[Version, ...]
    context: Context


EMPTY = KeyState((), {})


def known_until(context: Context, actor: Actor) -> int:
    """The time up to which a context knows the writes of this actor."""
    return max(context.get(actor, 0), context.get(FLOOR, 0))


def dot_entry(dot: Dot) -> Context:
    """The context that covers this write alone. Its made-up actor id keeps the first two bytes of
    the writer's, because those show whether the writer was an owner or a fallback member."""
    digest = blake2b(dot.actor + dot.time.to_bytes(8), digest_size=6).digest()
    return {Actor(dot.actor[:2] + digest): dot.time}


def covers(context: Context, dot: Dot) -> bool:
    """Whether a context knows this write: by its actor's entry, the floor, or a dot entry."""
    if context.get(dot.actor, 0) >= dot.time or context.get(FLOOR, 0) >= dot.time:
        return True
    # The first test is quick, and saves nearly all calls from computing the dot entry's hash.
    return dot.time in context.values() and dot_entry(dot).items() <= context.items()


def dominates(a: Context, b: Context) -> bool:
    """Whether ``a`` covers every write that ``b`` covers. Dot entries are compared like the entries
    of real actors."""
    # A loop, because ``all`` with a generator takes twice as long.
    for actor, time in b.items():  # noqa: SIM110
        if a.get(actor, 0) < time and a.get(FLOOR, 0) < time:
            return False
    return True


def join_contexts(a: Context, b: Context) -> Context:
    """The pointwise maximum."""
    joined = dict(a)
    for actor, time in b.items():
        if joined.get(actor, 0) < time:
            joined[actor] = time
    return joined


def pruned(versions: tuple[Version, ...], context: Context) -> KeyState:
    """The state of these sorted versions, without the entries that its floor makes redundant."""
    floor = context.get(FLOOR)
    if floor is None:
        return KeyState(versions, context)
    above = {actor: time for actor, time in context.items() if time > floor}
    return KeyState(versions, {**dict(it.dot for it in versions), FLOOR: floor, **above})


def raise_floor(state: KeyState, time: int) -> KeyState:
    """The state with a floor of at least this time. The caller knows that the state reflects every
    write of its key up to that time, and that no more of them will be made."""
    return pruned(state.versions, join_contexts(state.context, {FLOOR: time}))


def update(
    state: KeyState, seen: Context | None, version: Version, own: Dot | None = None
) -> KeyState:
    """The state after a write that replaces the versions covered by ``seen``; if ``seen`` is None,
    it replaces all versions. ``own`` is the dot of one more version to replace. Unlike an entry in
    ``seen``, it does not also replace the earlier writes of the same actor.

    The caller must give the new version a later time than any that ``state`` and ``seen`` know for
    the version's actor.
    """
    actor, time = version.dot
    if seen is None:
        return pruned((version,), {**state.context, actor: time})
    kept = [v for v in state.versions if not covers(seen, v.dot) and v.dot != own]
    context = {**join_contexts(state.context, seen), actor: time}
    if own and not covers(context, own):
        context.update(dot_entry(own))
    return pruned(tuple(sorted((*kept, version))), context)


def join(a: KeyState, b: KeyState) -> KeyState:
    """Merge two states into the least one that covers both.

    A version is kept if both states have it, or if the other context does not cover it: then the
    other side has never seen it.
    """
    if a == b:
        return a
    dots_of_a = {v.dot for v in a.versions}
    by_dot = {v.dot: v for v in b.versions}
    kept = [
        v.lasting(by_dot.get(v.dot, v))
        for v in a.versions
        if v.dot in by_dot or not covers(b.context, v.dot)
    ]
    kept += [v for v in b.versions if v.dot not in dots_of_a and not covers(a.context, v.dot)]
    return pruned(tuple(sorted(kept)), join_contexts(a.context, b.context))
