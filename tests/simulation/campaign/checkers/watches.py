"""What a watch or a local copy may show of a key.

Both kinds of key answer one question: is this entry a state of the key that includes all writes
that were acknowledged before some time, and that is not from before an earlier entry?

Excused are:

- writes at ``ONE`` and sloppy writes, until an entry has shown them;
- all writes, in runs whose faults destroy acknowledged writes. There, values only must be genuine;
- a write that is missing from an entry without a context or without values, if it is a delete, has
  expired, was evicted, or was replaced by any write. A watch shows no step from one absence to
  another.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from dynamokv.causality.vector_clock import Context
from dynamokv.records import evictable
from tests.simulation.campaign.key_history import KeyHistory


class Shown(NamedTuple):
    """An entry of an ordinary key. A plain ``get`` has no context."""

    values: Sequence[bytes]
    context: Context | None = None


class OrdinaryKey:
    """Judges the entries of an ordinary key."""

    def __init__(self, history: KeyHistory, *, durable: bool) -> None:
        self.history = history
        self._durable = durable

    def why_wrong(self, shown: Shown, due_ns: int, before: Shown | None, wall_ms: float) -> str:
        """What is wrong with an entry; empty if nothing is.

        Args:
            due_ns: it must include all that was acknowledged at ``QUORUM`` before this time.
            before: an earlier entry of the same watch.
            wall_ms: values that expire up to this time may be missing.
        """
        for value in shown.values:
            if not self._writes_of(value):
                return f"shows {value!r}, which nobody wrote"
        if not self._durable:
            return ""
        known = self.history.known(before.context or {}) if before else 0
        if wrong := self.lacks(shown, known, wall_ms):
            return f"goes back: it {wrong}"
        evicted = self.history.evicted_before(due_ns)
        if before is not None:
            evicted |= known & self.history.evicted & ~sum(map(self._writes_of, before.values))
        for value in shown.values:
            if not self._writes_of(value) & ~evicted:
                return f"shows {value.rstrip(b'.')!r}, which was evicted"
        at = bisect_left(self.history.quorum_at, (due_ns, 0))
        wrong = self.lacks(shown, self.history.quorum_at[at - 1][1] if at else 0, wall_ms)
        return wrong and f"is behind: it {wrong}"

    def lacks(self, shown: Shown, writes: int, wall_ms: float) -> str:
        """Why an entry does not include these writes; empty if it does."""
        history, present = self.history, 0
        replaced, maybe_gone = 0, history.removed & history.marked
        for minted in history.minted:
            replaced |= minted.saw if minted.bit & writes else 0
            version = minted.version
            is_dead = version.tombstone or 0 < version.expires_ms <= wall_ms
            maybe_gone |= minted.saw | (minted.bit if is_dead else 0)
        for value in shown.values:
            present |= self._writes_of(value)
            if not self._writes_of(value) & ~replaced:
                return f"shows {value.rstrip(b'.')!r}, which was replaced or deleted"
        missed = writes & ~present & ~maybe_gone
        if shown.values and shown.context is not None:
            missed |= writes & ~history.known(shown.context)
        missed &= ~history.collected
        return f"misses {history.labels(missed)}" if missed else ""

    def acknowledged(self, shown: Shown) -> int:
        """The writes of an entry that have been acknowledged at ``QUORUM`` by now. Of a put that
        was made twice, a value does not tell which write it is."""
        writes = {it for it in map(self._writes_of, shown.values) if it.bit_count() == 1}
        return sum(writes) & self.history.quorum

    def expired(self, shown: Shown, wall_ms: int) -> str:
        """Why an entry cannot be the present one at this time; empty if it can."""
        for value in () if self.history.touched else shown.values:
            versions = [it.version for it in self.history.minted if it.bit & self._writes_of(value)]
            if not any(version.alive(wall_ms) for version in versions):
                return f"shows {value.rstrip(b'.')!r}, which has expired"
        return ""

    def _writes_of(self, value: bytes) -> int:
        """A put may be made twice, so a value may have several writes. It is shown unmarked."""
        alike = (value, evictable.HEADER + value)
        return sum(it.bit for it in self.history.minted if it.version.value in alike)


@dataclass
class AtomicWrite:
    """A put of a value that no other put has, or a delete (None).

    Attributes:
        acknowledged_ns: infinite while its outcome is unknown.
        version, expires_ms: of an acknowledged put.
    """

    value: int | None
    began_ns: float
    may_expire: bool = False
    acknowledged_ns: float = inf
    version: int = 0
    expires_ms: int = 0


class Versioned(NamedTuple):
    """An entry of an atomic key. ``newest``: the last entry of its watch that had a value."""

    value: int | None
    version: int = 0
    newest: Versioned | None = None


class AtomicKey:
    """Judges the entries of an atomic key.

    Attributes:
        writes: all that were begun, after one that stands for the key's absence at first.
    """

    def __init__(self, *, durable: bool) -> None:
        self.writes = [AtomicWrite(None, -inf, acknowledged_ns=-1)]
        self._durable = durable

    def why_wrong(
        self, shown: Versioned, due_ns: int, before: Versioned | None, wall_ms: float
    ) -> str:
        """As ``OrdinaryKey.why_wrong``. Expiry goes by the clock of an owner."""
        causes = self._causes(shown)
        if not causes:
            return f"shows {shown.value} as version {shown.version}, which nobody wrote"
        if not self._durable:
            return ""
        newest = before and (before.newest if before.value is None else before)
        if newest:
            began_ns = self._causes(newest)[0].began_ns
            causes = [it for it in causes if it.acknowledged_ns >= began_ns]
            if not causes or 0 < shown.version <= newest.version:
                return f"goes back: it shows {shown.value} after {newest.value}"
        for write in self.writes:
            is_later = all(it.acknowledged_ns < write.began_ns for it in causes)
            if write.acknowledged_ns < due_ns and (is_later or 0 < shown.version < write.version):
                what = "a delete" if write.value is None else write.value
                return f"is behind: it shows {shown.value}, and misses {what}"
        return ""

    def expired(self, shown: Versioned, wall_ms: int) -> str:
        """As ``OrdinaryKey.expired``."""
        causes = [] if shown.value is None else self._causes(shown)
        if any(0 < it.expires_ms <= wall_ms for it in causes):
            return f"shows {shown.value}, which has expired"
        return ""

    def _causes(self, shown: Versioned) -> list[AtomicWrite]:
        """The writes that may have led to this entry."""
        if shown.value is None:
            return [it for it in self.writes if it.value is None or it.may_expire]
        versions = (0, shown.version) if self._durable else None
        puts = [it for it in self.writes if it.value == shown.value]
        return [it for it in puts if versions is None or it.version in versions]
