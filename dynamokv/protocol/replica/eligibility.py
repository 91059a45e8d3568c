"""Standing: whether this member's copy of a partition counts, for each use that is made of it.

Other mechanisms record what has happened: doubt, damage, moves and failed writes. Only the table in
this module says what follows from it. A use is the list of the conditions that forbid it, and
``why_not`` returns the first one that holds.

The fast path does not ask. It is off while any partition fails ``COUNT`` (``node.py``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, TypeAlias

from dynamokv.util.classes import NamedTuple

_State: TypeAlias = Any
"""A ``NodeState``, which imports this module."""


class Condition(NamedTuple):
    """A reason not to use a copy: its text for operators, and a test of some partitions."""

    text: str
    holds: Callable[[_State, Sequence[int]], bool]


def _is_damaged(state: _State, partitions: Sequence[int]) -> bool:
    """An only owner has nobody to wait for, and goes on with what it can read."""
    has_loss = state.trees.unreadable.has_loss
    return any(has_loss(it) and len(state.owners[it]) > 1 for it in partitions)


JUST_STARTED: Final = Condition(
    "just started: it waits for other members to confirm that its data is current",
    lambda state, _: state.in_grace,
)
REFUSING: Final = Condition(
    "this member is in no ring any more, or another history of its site outranks it",
    lambda state, _: bool(state.refusal),
)
ANY_DOUBT: Final = Condition(
    "this member may have lost writes",
    lambda state, _: bool(state.doubt.partitions),
)
READ_ONLY: Final = Condition(
    "this member's disk refuses writes",
    lambda state, _: not state.writable,
)
IN_DOUBT: Final = Condition(
    "this member may have lost writes of the partition",
    lambda state, partitions: state.doubt.covers(partitions),
)
UNPREPARED: Final = Condition(
    "this member has not begun to copy the partition yet",
    lambda state, partitions: not state.unprepared.isdisjoint(partitions),
)
MOVING: Final = Condition(
    "the partition moves to other owners",
    lambda state, partitions: any(map(state.is_moving, partitions)),
)
UNREADABLE: Final = Condition(
    "a read of the partition has failed",
    lambda state, partitions: not state.trees.unreadable.keys().isdisjoint(partitions),
)
DAMAGED: Final = Condition("rows of the partition wait for repair from other owners", _is_damaged)

Use: TypeAlias = tuple[Condition, ...]

READ_ALONE: Final[Use] = (JUST_STARTED, ANY_DOUBT, REFUSING)
"""Answer a read at ``ONE``. Any thread may ask. The order matters, because a doubt begins before
the grace period ends. Other uses involve peers, whose messages wait
(``repair/recovery/witnesses.py``)."""

COUNT: Final[Use] = (UNPREPARED, IN_DOUBT)
"""Count in the quorum of a get, a put or a watch. Damage matters only for the key itself: its read
fails, and its write begins a doubt."""

LIST: Final[Use] = (UNPREPARED, IN_DOUBT, UNREADABLE)
"""Count for a listing, which reads whole partitions."""

COORDINATE: Final[Use] = (READ_ONLY, IN_DOUBT)
"""Make new versions of ordinary keys, as their owner."""

PROMISE: Final[Use] = (UNPREPARED, IN_DOUBT, DAMAGED)
"""Show an atomic key under a promise. A readable record may be an older one that repair brought."""

PROPOSE: Final[Use] = (READ_ONLY, *PROMISE)
"""Coordinate an atomic key."""

HOLD_LEASE: Final[Use] = (MOVING, ANY_DOUBT, READ_ONLY, REFUSING)
"""Hold read leases. A lease covers many partitions, and leaves out only those that move."""

STREAM: Final[Use] = (UNREADABLE,)
"""Give a next owner its first copy. That may lack writes, because comparisons follow."""

COMPARE: Final[Use] = (IN_DOUBT,)
"""Conclude from a comparison that a copy is complete. A damaged partition has no root."""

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


def why_not(state: _State, use: Use, partitions: Iterable[int] = ()) -> Condition | None:
    """Why the copies of these partitions are not fit for this use; ``None`` if they are. Without
    partitions, only the conditions of the whole member are tested."""
    # Requests ask, so a healthy member must not pay a call for each condition. Only the store
    # knows of a new quarantine, and ``DAMAGED`` comes last in every use that has it.
    if state.writable and not (
        state.in_grace
        or state.refusal
        or state.doubt.partitions
        or state.unprepared
        or state.trees.unreadable
        or use is HOLD_LEASE
        or (use[-1] is DAMAGED and state.reader.quarantined())
    ):
        return None
    asked = tuple(partitions)
    for condition in use:
        if condition.holds(state, asked):
            return condition
    return None


def standing_status(state: _State) -> dict[str, str]:
    """The uses for which some partition of this member is not fit, each with the reason."""
    own = [it for it in range(len(state.owners)) if state.node_id in state.replicas(it)]
    return {name: why.text for name, use in USES.items() if (why := why_not(state, use, own))}
