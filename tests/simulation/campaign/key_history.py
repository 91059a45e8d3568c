"""All writes of one row with their true causality, and what a state of it says about them.

Rules:
    - The writes of a key are numbered, and sets of them are bits of an integer. Each actor's writes
      are in the order of their times, so what a context covers is a few look-ups.
    - A floor is not believed. It stands for the writes below it that its coordinator and its client
      knew when it was raised, as the entries that it replaces would.
    - Memory grows with the writes of a run, not with its time.
"""

from __future__ import annotations

from bisect import bisect_right
from functools import reduce
from math import inf
from operator import or_
from typing import NamedTuple

from dynamokv.causality.vector_clock import FLOOR, Context, Dot, Version
from dynamokv.records import evictable
from dynamokv.records import record as records
from dynamokv.records.context import DOT_BYTES, SEAL_BYTES, own_dot
from dynamokv.types import Actor, NodeId

_TOKEN_HEAD = 1 + SEAL_BYTES

RUN_MS = 3_600_000
"""Longer than any run."""


class Minted(NamedTuple):
    """One write, as its coordinator named it; ``saw``: those that it had the right to replace."""

    bit: int
    version: Version
    saw: int
    at_ns: int

    @property
    def label(self) -> str:
        """For people."""
        value = (
            self.version.value.removeprefix(evictable.HEADER).rstrip(b".").decode(errors="replace")
        )
        return f"the delete of {self.version.dot.time}" if self.version.tombstone else repr(value)


class Seen(NamedTuple):
    """What a state says: the writes it knows, those it holds, and those that one it knows had
    seen. ``strange``: versions without a write; ``removed``: values that it holds as tombstones."""

    known: int
    present: int
    replaced: int
    strange: list[Version]
    removed: int = 0


NOTHING_SEEN = Seen(0, 0, 0, [])


class _Line:
    """The writes of one actor to one key. At each of them: all up to it, and all these saw."""

    __slots__ = ("known", "replaced", "times")

    def __init__(self) -> None:
        self.times: list[int] = []
        self.known: list[int] = []
        self.replaced: list[int] = []


class KeyHistory:
    """All writes of one row.

    Attributes:
        acknowledged: writes that some client was told of, at any level.
        quorum: what every quorum read that starts now has to know.
        quorum_at: each value that ``quorum`` has had, with the time from which it had it.
        replaced: what no quorum read that starts now may show: a later write without a context was
            acknowledged.
        shown: writes that some read knew of.
        excused: made before some replica was lost for ever: they stay if a quorum has them.
        in_hints: acknowledged without an owner, so no read has to know them until hints are gone.
        everywhere: what all replicas had, by the epoch of the answer that said so.
        collected: what a row knew that an owner forgot; ``buried``: but for what was in it.
        floors: by each floor, the writes that it stands for.
        handed: contexts that some user was given, as they are.
        parted: the receipts of writes whose batch has come to have several sets of owners.
        promised: writes that a receipt names a member for, which will be given them.
        values_repeat: different writes may have equal values.
        repeated: the values that a worker has sent again, after it lost its member.
        touched: the expiry of some values may be later than their writes said.
        lives_until: by write, the expiry that an answer has promised since.
        marked: the writes whose values may be evicted.
        removed: those that some member has turned into tombstones.
        evicted: of these, the marked ones that do not expire during the run.
        evicted_at: the evictions that every quorum read has to show, with the time from which on.
        evicted_everywhere: those that an owner has collected.
    """

    def __init__(self) -> None:
        self.minted: list[Minted] = []
        self.by_dot: dict[Dot, Minted] = {}
        self.by_context: dict[bytes, Minted] = {}
        self.acknowledged = 0
        self.shown = 0
        self.excused = self.in_hints = 0
        self.quorum = 0
        self.quorum_at: list[tuple[int, int]] = []
        self.replaced = 0
        self.everywhere: dict[int, int] = {}
        self.collected = self.buried = 0
        self.handed: dict[bytes, None] = {}
        self.parted: set[bytes] = set()
        self.promised: dict[NodeId, int] = {}
        self.values_repeat = self.touched = False
        self.repeated: set[bytes] = set()
        self.lives_until: dict[Dot, int] = {}
        self.marked = self.removed = self.evicted = self.evicted_everywhere = 0
        self.evicted_at: list[tuple[int, int]] = []
        self._lines: dict[Actor, _Line] = {}
        self.floors: dict[int, int] = {}
        self._below_later = 0
        self._given: dict[bytes, int] = {}
        self._seen: dict[bytes, Seen] = {}

    @property
    def lasting(self) -> int:
        """What was acknowledged and has to be there for ever."""
        return self.quorum | self.acknowledged & ~self.excused

    def known(self, context: Context) -> int:
        """The writes that a context covers."""
        bits = self._below_floor(context)
        for actor, time in context.items():
            line = self._lines.get(actor)
            if line is not None:
                at = bisect_right(line.times, time)
                if at:
                    bits |= line.known[at - 1]
        return bits

    def raise_floor(self, floor: int, known: int, told_only: int) -> None:
        """A write has this floor, and its makers knew these writes.

        A write that was lost with a removed member may still be known to that member, or a client.
        If either writes with an existing floor above the lost write, that write counts as replaced.
        Otherwise the checker would blame earlier records with the same floor for erasing it.
        """
        below = sum(it.bit for it in self.minted if it.version.dot.time <= floor)
        self._below_later |= told_only & below & ~self.floors.get(floor, -1)
        self.floors[floor] = self.floors.get(floor, 0) | known & below
        self._seen.clear()

    def _below_floor(self, context: Context) -> int:
        floor = context.get(FLOOR, 0)
        return reduce(or_, [bits for at, bits in self.floors.items() if at <= floor], 0)

    def told_by(self, token: bytes) -> Context:
        """What a token has seen, without the write that it stands for."""
        own = own_dot(token)
        return records.decode_context(token[_TOKEN_HEAD + (DOT_BYTES if own else 0) :])

    def give(self, token: bytes, known: int) -> None:
        """A user was given a context, by an answer that showed these writes."""
        told = _told(token)
        self._given[told] = self._given.get(told, 0) | known

    def known_by(self, token: bytes) -> int:
        """The writes that a context covers, with the one that it stands for, and that were shown to
        whoever was given it; none, if nobody was."""
        said, own = self.known(self.told_by(token)), own_dot(token)
        minted = self.by_dot.get(own) if own else None
        said |= minted.bit if minted else 0
        return said & self._given.get(_told(token), 0)

    def named_by(self, token: bytes) -> Minted | None:
        """The write that a receipt is for: it names it, or has the context of its record."""
        own = own_dot(token)
        if own is not None:
            return self.by_dot.get(own)
        return self.by_context.get(token[_TOKEN_HEAD:])

    def seen(self, record: bytes | None) -> Seen:
        """What a record says."""
        if not record:
            return NOTHING_SEEN
        seen = self._seen.get(record)
        if seen is None:
            seen = self._seen[record] = self._look(record)
        return seen

    def _look(self, record: bytes) -> Seen:
        versions, context = records.decode(record)
        known, present, removed = self._below_floor(context), 0, 0
        replaced = reduce(or_, [it.saw for it in self.minted if it.bit & known], 0) if known else 0
        replaced |= known & self._below_later
        for actor, time in context.items():
            line = self._lines.get(actor)
            if line is not None:
                at = bisect_right(line.times, time)
                if at:
                    known |= line.known[at - 1]
                    replaced |= line.replaced[at - 1]
        strange = []
        for version in versions:
            minted = self.by_dot.get(version.dot)
            if minted is not None and version.tombstone and minted.bit & self.removed:
                present, removed = present | minted.bit, removed | minted.bit
            elif minted is None or not self._is_as_written(version, minted.version):
                strange.append(version)
            else:
                present |= minted.bit
        return Seen(known, present, replaced, strange, removed)

    def _is_as_written(self, version: Version, written: Version) -> bool:
        """Whether nothing has changed but what a touch may change."""
        if version.expires_ms != written.expires_ms and not self.touched:
            return False
        later = version.lasting(written) == version
        return later and version._replace(expires_ms=0) == written._replace(expires_ms=0)

    def begin_touch(self) -> None:
        """From now on, values may live longer."""
        self.touched = True
        self._seen.clear()

    def remove(self, before: bytes, wall_ms: int) -> int:
        """A member turns the values of this record into tombstones. Returns the evicted ones."""
        versions = [it for it in records.decode(before).versions if not it.tombstone]
        versions = [it for it in versions if it.dot in self.by_dot]
        self.removed |= sum(self.by_dot[it.dot].bit for it in versions)
        self._seen.clear()
        if not all(self.by_dot[it.dot].bit & self.marked for it in versions):
            return 0
        evicted = sum(self.by_dot[it.dot].bit for it in versions if it.alive(wall_ms + RUN_MS))
        self.evicted |= evicted
        return evicted

    def evicted_before(self, at_ns: float = inf) -> int:
        """The evictions that a quorum had acknowledged before this time."""
        return reduce(or_, [bits for since_ns, bits in self.evicted_at if since_ns < at_ns], 0)

    def add(self, version: Version, context: bytes, saw: int, at_ns: int) -> Minted | None:
        """A new write; ``None`` when its name is used, or older than one that is."""
        actor, time = version.dot
        line = self._lines.get(actor)
        if line is None:
            line = self._lines[actor] = _Line()
        if line.times and line.times[-1] >= time:
            return None
        # All replicas of a row are looked at, mostly between two writes of it.
        self._seen.clear()
        minted = Minted(1 << len(self.minted), version, saw, at_ns)
        self.minted.append(minted)
        self.marked |= minted.bit * version.value.startswith(evictable.HEADER)
        self.by_dot[version.dot] = minted
        self.by_context[context] = minted
        line.times.append(time)
        line.known.append((line.known[-1] if line.known else 0) | minted.bit)
        line.replaced.append((line.replaced[-1] if line.replaced else 0) | saw)
        return minted

    def labels(self, bits: int) -> str:
        """Which writes these are, for people."""
        return ", ".join(minted.label for minted in self.minted if minted.bit & bits)


def _told(token: bytes) -> bytes:
    """A context without its seal."""
    return token[:1] + token[_TOKEN_HEAD:]
