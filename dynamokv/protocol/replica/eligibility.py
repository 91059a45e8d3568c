"""Quorum eligibility: which conditions rule out which uses of this member's copy of a partition.

Quorums rely on each replica to remember what it has acknowledged. A copy that may lack writes must
therefore not count. Its partition is said to be *in doubt*. Each *use* below is the tuple of the
conditions that forbid it. ``ReplicaHealth.why_not`` takes a use, and returns the first of its
conditions that holds, or ``None`` if the copy may be used. For example, a get counts this member's
own answer only if ``why_not(COUNT, partitions)`` is ``None``.
"""

from __future__ import annotations

from typing import Final, NewType

Condition = NewType("Condition", str)
"""A reason not to use a copy, as operators read it."""

# Conditions of the whole member. ``REFUSING`` includes the losing side of a split brain.
JUST_STARTED: Final = Condition(
    "just started: it waits for other members to confirm that its data is current"
)
REFUSING: Final = Condition(
    "this member is in no ring any more, or another history of its site outranks it"
)
ANY_DOUBT: Final = Condition("this member may have lost writes")
READ_ONLY: Final = Condition("this member's disk refuses writes")
STALLED: Final = Condition("this member's disk has stalled")

# Conditions of one partition. A partition is ``UNPREPARED`` at a new owner that has yet to delete
# the rows of an earlier copy. ``DAMAGED`` also covers loss that the store has found before any read
# failed, but holds only if there is another owner to repair it.
IN_DOUBT: Final = Condition("this member may have lost writes of the partition")
UNPREPARED: Final = Condition("this member has not begun to copy the partition yet")
MOVING: Final = Condition("the partition moves to other owners")
UNREADABLE: Final = Condition("a read of the partition has failed")
DAMAGED: Final = Condition("rows of the partition wait for repair from other owners")

type Use = tuple[Condition, ...]

READ_ALONE: Final[Use] = (JUST_STARTED, ANY_DOUBT, REFUSING, STALLED)
"""Answer a read at consistency ``ONE`` from this copy. Only this use tests ``JUST_STARTED``: the
other uses involve peers, whose messages are held back until they have confirmed this member's
data."""

COUNT: Final[Use] = (UNPREPARED, IN_DOUBT, STALLED)
"""Count in the quorum of a get, a put or a watch. Damage elsewhere in the partition does no harm. A
read of a damaged key fails by itself, and a write that replaces a damaged record puts the partition
``IN_DOUBT``."""

LIST: Final[Use] = (UNPREPARED, IN_DOUBT, UNREADABLE, STALLED)
"""Count for a listing, which reads whole partitions."""

COORDINATE: Final[Use] = (READ_ONLY, IN_DOUBT)
"""Make new versions of ordinary keys, as their owner."""

PROMISE: Final[Use] = (UNPREPARED, IN_DOUBT, DAMAGED)
"""Answer a Paxos Prepare. Damage forbids that even for a readable key, because the record may be an
older one that repair has brought from another owner."""

PROPOSE: Final[Use] = (READ_ONLY, *PROMISE)
"""Be the Paxos proposer of an atomic key."""

HOLD_LEASE: Final[Use] = (MOVING, ANY_DOUBT, READ_ONLY, REFUSING)
"""Hold read leases, which let a member answer reads without a quorum. One lease covers many
partitions and can leave out only those that move, so a doubt about any partition forbids it."""

STREAM: Final[Use] = (UNREADABLE,)
"""Send a new owner its first copy. The copy may lack writes, because anti-entropy completes it."""

COMPARE: Final[Use] = (IN_DOUBT,)
"""Conclude from equal Merkle roots that a copy is complete. Damage needs no test here, because a
damaged partition has no root."""

SOURCE: Final[Use] = (DAMAGED,)
"""Count as a source of a move. To be sure of every acknowledged write, a move has to merge the
copies of enough old owners, and this copy may be one of them. The move also tests ``COMPARE``."""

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
