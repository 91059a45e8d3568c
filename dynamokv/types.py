"""Types that every layer shares: ids, consistency levels, durability.

An id is plain ``bytes`` under a type name of its own. So the type checker keeps the kinds apart,
and the wire format carries them unchanged.
"""

from __future__ import annotations

from enum import Enum, IntEnum
from typing import Final, Literal, NewType

from dynamokv.errors import UsageError, repr_of
from dynamokv.util.classes import NamedTuple
from dynamokv.util.field_docs import with_field_docs

NodeId = NewType("NodeId", bytes)
"""16 random bytes, created once and stored in the data directory. A member may change its address,
but never its id."""

Actor = NewType("Actor", bytes)
"""The id under which a node writes: 8 random bytes. A node that may have lost data takes a new
actor. An actor and a timestamp together identify one write, and are called a *dot*. See
``causality.vector_clock``."""

ClusterId = NewType("ClusterId", bytes)
"""16 random bytes, created by the founder of a ring."""

NODE_ID_BYTES = 16
CLUSTER_ID_BYTES = 16
ACTOR_BYTES = 8


class Consistency(IntEnum):
    """The consistency level of a call: how many replicas must answer before the call succeeds.
    ``QUORUM`` is a majority. ``LOCAL_QUORUM`` is a majority in the caller's region, and
    ``EACH_QUORUM`` one in every region; without regions, both mean ``QUORUM``.

    While a key's owners can answer, ``SLOPPY_QUORUM`` means ``LOCAL_QUORUM``, and ``ANY`` means
    ``ONE``. If the owners cannot answer, other members stand in for them, so a read may miss
    earlier writes.

    Calls also accept a level's name, or a number of replicas. ``docs/promises.md`` says which
    reads see which writes."""

    # These numbers are sent on the wire: never change them.
    QUORUM = 0
    ONE = 1
    TWO = 2
    ANY = 251
    SLOPPY_QUORUM = 252
    EACH_QUORUM = 253
    LOCAL_QUORUM = 254
    ALL = 255

    @classmethod
    def parse(cls, value: Consistency | str | int) -> int:
        """Convert a consistency level to its integer code. Accepts a ``Consistency``, a name such
        as ``"quorum"``, or a number of replicas, also as text. Raises ``UsageError`` otherwise."""
        if type(value) is cls:
            return int(value)
        if isinstance(value, str) and value.upper() in cls.__members__:
            return int(cls[value.upper()])
        # A number may also be the code of a named level, such as 254, because f-strings and JSON
        # write a level as its code. That is unambiguous: no key has so many replicas.
        if isinstance(value, int) and not isinstance(value, bool) and 1 <= value < cls.ALL:
            return int(value)
        if isinstance(value, str) and value in map(str, range(1, cls.ALL)):
            return int(value)
        raise UsageError(
            "consistency must be ONE, TWO, QUORUM, LOCAL_QUORUM, EACH_QUORUM, ALL, SLOPPY_QUORUM, "
            f"ANY or a number of owners, not {repr_of(value)}"
        )


SLOPPY: Final = frozenset({int(Consistency.SLOPPY_QUORUM), int(Consistency.ANY)})
"""The levels that need no owner, because other members may stand in for all of them."""

SINGLES: Final = frozenset({int(Consistency.ONE), int(Consistency.ANY)})
"""The levels that one owner satisfies."""

LOCAL_MAJORITIES: Final = frozenset({int(Consistency.LOCAL_QUORUM), int(Consistency.SLOPPY_QUORUM)})
"""The levels that a majority of the owners in the caller's region satisfies."""

REGIONAL: Final = LOCAL_MAJORITIES | {int(Consistency.EACH_QUORUM)}
"""The levels that count the owners of each region apart."""

MAJORITIES: Final = REGIONAL | {int(Consistency.QUORUM)}
"""The levels that mean a majority of the owners, if these are all in the caller's region."""

OVERLAPPING: Final = MAJORITIES | {int(Consistency.ALL)}
"""The levels at which a put replaces every value that a quorum has acknowledged, whichever owner
coordinates the put. At other levels, a put is sure to replace the previous put only if both have
the same coordinator."""

Level = (
    Consistency
    | Literal[
        "one",
        "two",
        "quorum",
        "local_quorum",
        "each_quorum",
        "all",
        "sloppy_quorum",
        "any",
        "ONE",
        "TWO",
        "QUORUM",
        "LOCAL_QUORUM",
        "EACH_QUORUM",
        "ALL",
        "SLOPPY_QUORUM",
        "ANY",
    ]
    | int
)
"""What ``consistency=`` accepts: a ``Consistency``, its name, or a number of replicas."""


@with_field_docs
class RateLimit(NamedTuple):
    """A limit on calls and bytes per second. In the configuration, you can also write a limit as a
    string: ``"100/s"``, ``"5MiB/s"``, or ``"100/s 5MiB/s burst 0.5s"``."""

    calls: float | None = None
    """Calls per second. Each key of a batch counts as one call."""

    bytes: float | None = None
    """Bytes per second, counting the keys and values of requests and replies."""

    burst: float = 1.0
    """How many seconds of unused rate an idle caller can save up, and then use at once."""

    def __str__(self) -> str:
        calls = "" if self.calls is None else f"{self.calls!r}/s "
        data = "" if self.bytes is None else f"{self.bytes!r}b/s "
        return f"{calls}{data}burst {self.burst!r}s"


def replicas_needed(level: int, replicas: int) -> int:
    """The number of ``replicas`` that must answer at ``level``. If it exceeds ``replicas``, the
    level cannot be reached."""
    if level in MAJORITIES:
        return replicas // 2 + 1
    if level == Consistency.ALL:
        return replicas
    return 1 if level in SINGLES else level


class Durability(Enum):
    """The policy for syncing writes to disk. It decides which writes a power failure can lose; a
    crash of the process alone never loses an acknowledged write. See ``docs/promises.md``.

    Attributes:
        FSYNC: sync before each acknowledgement. Concurrent writes share one fsync (group commit).
        INTERVAL: sync every ``fsync_interval`` seconds. A power failure loses this member's newer
            writes.
        OS: leave syncing to the kernel. Use it if the owners are unlikely to lose power together.
    """

    FSYNC = "fsync"
    INTERVAL = "interval"
    OS = "os"
