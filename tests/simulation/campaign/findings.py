"""What a checker found: one typed object each."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple


class Rule(Enum):
    """What was broken. The letters are those of the test plan."""

    ACKNOWLEDGED = "a"
    """Every acknowledged write is present, or was overwritten by one that had seen it."""
    ERASURE = "b"
    """A version disappears only for a write whose author had seen it, and none is invented."""
    QUORUM = "c"
    """A quorum is one, and a read after an acknowledged write sees it or something newer."""
    DELETES = "d"
    """What was deleted, or overwritten, stays so."""
    REPLACED = "replaced"
    """A write without a context replaces all that was acknowledged before it was asked for."""
    ORDER = "order"
    """Of the writes of a key that one process begins at once, the last one counts."""
    LINEARIZABLE = "f"
    """The calls of an atomic key have one order that explains all answers."""
    TRANSACTIONS = "transactions"
    """Transactions are strictly serializable, and an index agrees with its bucket."""
    BACKUPS = "backups"
    """The atomic keys of a backup show one instant, and no write fails because of it."""
    LOCKS = "locks"
    """A lock has one holder, its tokens grow, and ``on_lost`` comes before the next holder."""
    WATCHES = "watches"
    """A watch shows written states in order, and keeps up or raises."""
    COPIES = "copies"
    """A local copy is never older than ``max_stale``, nor than a write of its own process."""
    SETS = "sets"
    """A set has the items of the adds that no discard had seen, and no others."""
    RANGES = "ranges"
    """A range shows its items in order, skips none, and brings none back."""
    COUNTERS = "counters"
    """An acknowledged increment counts exactly once, until it is reset or expires."""
    CHANNELS = "channels"
    """A message arrives at most once and in its publisher's order, or its loss is marked."""
    EVICTION = "eviction"
    """Only marked or expired values go for room, they stay away, and stores keep their bounds."""
    CONVERGENCE = "e"
    """After healing all replicas of a key are equal, and reads find nothing to repair."""
    TREES = "trees"
    """A tree says what its store holds, at any moment."""
    HINTS = "hints"
    """A receipt names fallback replicas and their owners. After healing, each owner has its
    hints."""
    CUSTODY = "custody"
    """No member deletes the last copy of a write, and none is lost unseen when members go."""
    MEMBERSHIP = "membership"
    """An epoch names one ring, and an identity one member."""
    WISHES = "wishes"
    """A management call that has succeeded stays in force until a later one."""
    DISKS = "disks"
    """An acknowledged write is on the disks that its durability promises."""
    OUTAGES = "outages"
    """A ring serves and mends itself after the failures that the manual says it survives."""
    ROOM = "room"
    """No move fills a member, and one that waits for room holds up no other."""
    LIVENESS = "liveness"
    """After healing everything works again; every request has one answer, in time."""
    STALLS = "stalls"
    """The ring serves without a disk that hangs, and its member returns by itself."""
    FAST_PATH = "fast path"
    """A ring whose usual requests take the fast path does what it would do without one."""
    FRAMES = "frames"
    """No process rejects a frame."""
    RELEASES = "releases"
    """A process of the previous release is sent only what it can read, and its ring keeps its
    level. A still older release cannot open a store that has served."""
    CRASH = "crash"
    """No exception leaves a core, an engine or a runtime."""


class Finding(NamedTuple):
    """One breach.

    Attributes:
        at_ns: the virtual time at which it was noticed.
        key: the row, or nothing when it is about no row.
    """

    rule: Rule
    at_ns: int
    key: bytes
    text: str

    def __str__(self) -> str:
        about = f" key {self.key[4:].decode(errors='replace')!r}" if self.key else ""
        return f"({self.rule.value}) at {self.at_ns / 1e9:.3f} s{about}: {self.text}"
