"""Ends the recovery of a replica once it has caught up, and tells operators what it waits for.

If this member may have lost writes that it has acknowledged, its copy of their partition is *in
doubt*. Such a copy counts in no quorum. Anti-entropy fetches the copies of the other owners, and
notes each finished comparison. On its ticks, this module ends the doubt of the partitions that have
been compared with all owners.

If a member cannot tell which writes its store has lost, it also needs *undamaged* copies from at
least half of the owners. Only then does every majority of the owners include one of these copies.
Otherwise an acknowledged write may be gone, and its key would read as older or missing. That doubt
lasts until an operator accepts the loss, with the command ``abandon``.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.doubt import CAUSES
from dynamokv.types import NodeId

REVIEW_SECONDS: Final = 0.05
"""The shortest time between two reviews, each of which walks all partitions in doubt."""

REMIND_SECONDS: Final = 30.0
"""Interval of the log lines of a member that stays in doubt."""


class CatchingUp(Mechanism):
    """Reviews the doubt of one member.

    Args:
        is_resyncing: whether a partition may still have rows that the other owners have deleted,
            and whose tombstones they have collected.
    """

    def __init__(self, state: NodeState, is_resyncing: Callable[[int], bool]) -> None:
        self._state = state
        self._is_resyncing = is_resyncing
        self._reviewed_at = state.clock.monotonic() - limits.UPKEEP_SECONDS
        self._reported_at: float | None = None

    @property
    def due(self) -> float:
        """When ``tick`` has something to do, in the clock's monotonic seconds."""
        # ``doubt.partitions`` maps each partition in doubt to the owners whose copies were fetched.
        # ``has_news`` says that a doubt has begun, or may be able to end, since the last review.
        doubt = self._state.health.doubt
        if not doubt.partitions or self._state.ring.topology is None:
            return inf
        return self._reviewed_at + (REVIEW_SECONDS if doubt.has_news else limits.UPKEEP_SECONDS)

    def tick(self, now: float) -> list[Effect]:
        """Let the partitions that have caught up count in quorums again."""
        if now < self.due:
            return []
        state = self._state
        doubt = state.health.doubt
        self._reviewed_at = now
        doubt.has_news = False
        own = _own_partitions(state)
        caught_up = [partition for partition in own if self._has_caught_up(partition)]
        # The doubt of partitions that this member does not own ends last, once all its own
        # partitions have caught up. By then it has heard from the other owners of those, so its
        # topology is as new as theirs, and it knows which partitions it really owns.
        state.health.on_caught_up([*doubt.partitions] if len(caught_up) == len(own) else caught_up)
        return self._report(now)

    def _has_caught_up(self, partition: int) -> bool:
        state = self._state
        # ``holds`` is false at a future owner that has not begun its copy.
        if not state.ring.holds(partition) or _owners_to_compare(state, partition):
            return False
        if _lacks_undamaged_copies(state, partition):
            return False
        # Unreadable rows have to be repaired first, unless there is no other owner that could
        # restore them.
        awaits_repair = partition in state.trees.unreadable and state.ring.other_owners(partition)
        return not (awaits_repair or self._is_resyncing(partition))

    def _report(self, now: float) -> list[Effect]:
        """Log the beginning and the end of a recovery, and reminders in between."""
        state = self._state
        before = self._reported_at
        if not state.health.doubt.partitions:
            self._reported_at = None
            text = "this member has caught up, is no longer in doubt, and counts in quorums again"
            return [] if before is None else [Report("storage", "WARNING", text)]
        if before is not None and now < before + REMIND_SECONDS:
            return []
        self._reported_at = now
        state.counters["doubts"] += int(before is None)
        return [Report("storage", "WARNING", why_in_doubt(state))]


def _own_partitions(state: NodeState) -> list[int]:
    """The partitions in doubt that this member owns, or is about to."""
    topology = state.ring.topology
    me = state.node_id
    if topology is None:
        return []
    return [
        partition
        for partition in state.health.doubt.partitions
        if me in topology.owners[partition]
        or ((move := topology.moves[partition]) is not None and me in move.next_owners)
    ]


def _owners_to_compare(state: NodeState, partition: int) -> set[NodeId]:
    """The owners that a partition in doubt has yet to be compared with."""
    # A quorum of them is not enough: any one may be the only other holder of a write. That includes
    # owners that are in doubt themselves. ``other_owners`` leaves out those that the ring has given
    # up as permanently gone.
    compared = state.health.doubt.partitions[partition]
    return set(state.ring.other_owners(partition)).difference(compared)


def _lacks_undamaged_copies(state: NodeState, partition: int) -> bool:
    """Whether this copy is damaged, and most owners' copies are too, or have not been fetched."""
    doubt = state.health.doubt
    owners = [*filter(state.ring.is_member, state.ring.owners[partition])]
    # By owner whose copy was fetched, whether that copy was undamaged.
    fetched = doubt.partitions[partition]
    undamaged = [owner for owner in owners if fetched.get(owner)]
    return doubt.is_damaged(partition) and 2 * len(undamaged) < len(owners)


def _is_unrecoverable(state: NodeState, partition: int) -> bool:
    """Whether the copies of all other owners have been fetched, and too few of them were undamaged
    to end the partition's doubt."""
    is_fetched = state.ring.holds(partition) and not _owners_to_compare(state, partition)
    return is_fetched and _lacks_undamaged_copies(state, partition)


def doubt_status(state: NodeState) -> dict[str, Any] | None:
    """Describe this member's doubt for ``status()``; ``None`` if it is not in doubt. The result has
    the cause, the number of partitions in doubt, the number of those that only an operator can
    settle, and the addresses of the members that this one waits for."""
    own = _own_partitions(state)
    if not own:
        return None
    missing = {owner for partition in own for owner in _owners_to_compare(state, partition)}
    return {
        "because": CAUSES[state.health.doubt.cause],
        "partitions": len(own),
        "unrecoverable": sum(_is_unrecoverable(state, partition) for partition in own),
        "waits_for": sorted(map(state.ring.address_of, missing)),
        "unreachable": sorted(map(state.ring.address_of, missing - state.peers.up)),
    }


def why_in_doubt(state: NodeState) -> str:
    """``doubt_status`` as a text for operators; empty if this member is not in doubt."""
    status = doubt_status(state)
    if status is None:
        return ""
    if status["unrecoverable"] and not status["waits_for"]:
        return (
            f"this member is in doubt: {status['because']}, and {status['unrecoverable']} "
            "partitions have too few undamaged owners to bring back all acknowledged writes, so it "
            "does not serve them. To go on without those writes, stop this member, run `python -m "
            "dynamokv abandon DIRECTORY --accept-loss`, and restart it. Do that for each member "
            "that reports this"
        )
    text = (
        f"this member is in doubt: {status['because']}, so it may lack writes that were "
        f"acknowledged. It counts in no quorum for {status['partitions']} partitions until it has "
        f"compared them with {', '.join(status['waits_for']) or 'their other owners'}"
    )
    if not status["unreachable"]:
        return text
    return (
        f"{text}. It cannot reach {', '.join(status['unreachable'])}: start each of these members, "
        "or remove it from the ring if it is permanently gone"
    )
