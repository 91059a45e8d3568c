"""Quorum eligibility: which conditions rule out which uses of this member's copy of a partition.

Quorums rely on each replica to remember what it has acknowledged. A copy that may lack writes must
therefore not count. Each *use* below is the tuple of the conditions that forbid it.
``ReplicaHealth.why_not`` takes a use, and returns the first of its conditions that holds.
"""

from __future__ import annotations

from typing import Final, NewType, TypeAlias

Condition = NewType("Condition", str)
"""A reason not to use a copy, as operators read it."""

# Conditions of the whole member.
JUST_STARTED: Final = Condition(
    "just started: it waits for other members to confirm that its data is current"
)
REFUSING: Final = Condition(
    "this member is in no ring any more, or another history of its site outranks it"
)
ANY_DOUBT: Final = Condition("this member may have lost writes")
READ_ONLY: Final = Condition("this member's disk refuses writes")

# Conditions of one partition.
IN_DOUBT: Final = Condition("this member may have lost writes of the partition")
UNPREPARED: Final = Condition("this member has not begun to copy the partition yet")
MOVING: Final = Condition("the partition moves to other owners")
UNREADABLE: Final = Condition("a read of the partition has failed")
DAMAGED: Final = Condition("rows of the partition wait for repair from other owners")

Use: TypeAlias = tuple[Condition, ...]

READ_ALONE: Final[Use] = (JUST_STARTED, ANY_DOUBT, REFUSING)
"""Answer a read at ``ONE``. Other uses involve peers, whose messages wait after a start."""

COUNT: Final[Use] = (UNPREPARED, IN_DOUBT)
"""Count in the quorum of a get, a put or a watch. Damage matters only for the key itself: its read
fails, and its write makes the partition ``IN_DOUBT``."""

LIST: Final[Use] = (UNPREPARED, IN_DOUBT, UNREADABLE)
"""Count for a listing, which reads whole partitions."""

COORDINATE: Final[Use] = (READ_ONLY, IN_DOUBT)
"""Make new versions of ordinary keys, as their owner."""

PROMISE: Final[Use] = (UNPREPARED, IN_DOUBT, DAMAGED)
"""Answer a Paxos Prepare. After damage, a readable record may be an older one that repair
brought."""

PROPOSE: Final[Use] = (READ_ONLY, *PROMISE)
"""Be the Paxos proposer of an atomic key."""

HOLD_LEASE: Final[Use] = (MOVING, ANY_DOUBT, READ_ONLY, REFUSING)
"""Hold read leases. A lease covers many partitions, and leaves out only those that move."""

STREAM: Final[Use] = (UNREADABLE,)
"""Send a new owner its first copy. That may lack writes, because comparisons follow."""

COMPARE: Final[Use] = (IN_DOUBT,)
"""Conclude from a comparison that a copy is complete. A damaged partition has no Merkle root."""

SOURCE: Final[Use] = (DAMAGED,)
"""Count as one of the owners that the own copy has to equal in a move, before ``COMPARE``."""

USES: Final = {
    "read_alone": READ_ALONE,
    "count": COUNT,
    "list": LIST,
    "coordinate": COORDINATE,
    "promise": PROMISE,
    "propose": PROPOSE,
    "hold_lease": HOLD_LEASE,
    "stream": STREAM,
    "compare": COMPARE,
    "source": SOURCE,
}
"""The uses by their names in ``status()``."""
