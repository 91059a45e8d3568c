"""Admission of moves: which planned moves begin now, and which wait for a later ring record.

A *move* gives one partition other owners, which first have to copy it.

If all planned moves began at once, members could run out of space, and most partitions would lose
their local reads (those that a process answers from its own memory) at the same time. So the ring's
leader, the member that proposes its changes, passes every plan through ``admit``, whatever has
caused it: a join, a leave, a removal, the hand-over of a stopping member, regrouping
(``copysets.py``), or a change of ``n``.

In the functions, ``planned`` maps each partition to its next owners, which are called
``following``. ``presence`` says which members are ``up``, have a ``full`` disk, or are ``exiting``
(about to stop permanently). The ``ledger`` tracks how much room each member has.

Rules:
    - A move begins only if each new owner has room for it (``room.py``). So a change goes in steps
      that fit. The partitions with the fewest copies get the room first.
    - A missing copy may find no room, because the only members with room own its partition already.
      The ring is then planned as if each member's weight were its capacity, so that full members
      hand other partitions to the members that have room. Otherwise a leave would wait for ever,
      although all data fits.
    - A copy is *extra* if its partition keeps ``safe_n`` owners without it. ``safe_n`` is the
      smaller of ``n`` and three. Few partitions get extra copies at a time, because a partition
      that moves has no local reads.
    - A move *hangs* if a new owner is down or full, or if too few of the present owners work for
      the partition to be copied. Such a move does not count against the limit on extra copies,
      because it would otherwise block all other moves.
    - Each member that is to get extra copies always has at least one such move under way, even
      beyond that limit. Otherwise a newcomer to which nothing moves would conclude that its join
      has ended.
    - A move is never slowed if it replaces an owner that is lost, or about to stop.
"""

from __future__ import annotations

from dataclasses import replace
from math import ceil
from typing import Final

from dynamokv.ring.record import WEIGHT_MAX, MemberState, RingRecord, ids_in_state
from dynamokv.ring.record_plan import Moves
from dynamokv.ring.regions import Owners, have_all_writes
from dynamokv.ring.replanning import Presence, replan
from dynamokv.ring.room import RoomLedger
from dynamokv.ring.stepwise import Stepwise
from dynamokv.types import NodeId

EXTRA_SHARE: Final = 1 / 8
"""The share of all partitions that get extra copies at a time. Each such step takes two ring
records: one begins the moves, and one ends them."""


def plan_in_room(record: RingRecord, ledger: RoomLedger, presence: Presence) -> Stepwise[Moves]:
    """The moves of ``replan``. If a missing copy finds no room, plan again with each member's
    capacity as its weight. This is a generator, which yields only to let the event loop run."""
    planned = yield from replan(record, presence)
    # Other weights are tried only if a next owner lacks room for a partition of average size.
    if not any(ledger.lacks(p, planned[p]) and ledger.is_usual(p) for p in needed(record, planned)):
        return planned
    members = []
    for member in record.members:
        partitions_that_fit = ledger.capacity(member.node_id)
        share = min(1, partitions_that_fit / record.partitions)
        members.append(replace(member, weight=max(1, int(share * WEIGHT_MAX))))
    return (yield from replan(replace(record, members=tuple(members)), presence))


def needed(record: RingRecord, planned: Moves) -> list[int]:
    """The partitions to which these moves add a missing copy: afterwards they have more owners that
    stay in the ring. The other moves only rebalance."""
    staying = ids_in_state(record.members, MemberState.UP)
    return [
        partition
        for partition, following in planned.items()
        if len(following) > len(staying.intersection(record.owners[partition]))
    ]


def admit(
    record: RingRecord,
    planned: Moves,
    ledger: RoomLedger,
    presence: Presence,
    extra_share: float = EXTRA_SHARE,
) -> Moves:
    """The planned moves that begin now. They are booked in the ledger."""
    pace = _ExtraCopies(record, presence, extra_share)
    admitted: Moves = {}
    staying = ids_in_state(record.members, MemberState.UP)
    for partition in sorted(planned, key=lambda it: len(staying.intersection(record.owners[it]))):
        following = planned[partition]
        if pace.allows(partition, following) and ledger.book(partition, following):
            pace.count(partition, following)
            admitted[partition] = following
    return admitted


class _ExtraCopies:
    """Limits the number of partitions that get extra copies at a time. It counts only the moves
    that do not hang."""

    def __init__(self, record: RingRecord, presence: Presence, share: float) -> None:
        self._partitions_max = ceil(record.partitions * share)
        self._record = record
        self._working = presence.up - presence.full
        lost = ids_in_state(record.members, MemberState.LOST)
        self._ending = lost | presence.exiting
        self._partitions = set[int]()  # those that are getting extra copies
        self._takers = set[NodeId]()  # the members that are getting them
        for partition, move in enumerate(record.moves):
            if move is not None:
                self.count(partition, move.next_owners)

    def allows(self, partition: int, following: Owners) -> bool:
        if not (takers := self._extra_takers(partition, following)):
            return True
        has_place = len(self._partitions) < self._partitions_max
        # The move may begin within the limit, or if its partition is counted already, or if one of
        # its new owners is getting no extra copy so far.
        is_due = has_place or partition in self._partitions or not takers <= self._takers
        return is_due and not self._hangs(partition, takers)

    def count(self, partition: int, following: Owners) -> None:
        takers = self._extra_takers(partition, following)
        if takers and not self._hangs(partition, takers):
            self._partitions.add(partition)
            self._takers |= takers

    def _extra_takers(self, partition: int, following: Owners) -> set[NodeId]:
        """The new owners of this move, if all of their copies are extra."""
        record = self._record
        owners = self._record.owners[partition]
        if record.n == record.safe_n or self._ending.intersection(owners):
            return set()
        takers = set(following).difference(owners)
        kept = record.by_region([it for it in following if it in owners])
        is_safe = all(len(kept.get(name, ())) >= record.safe_n for name in record.by_region(takers))
        return takers if is_safe else set()

    def _hangs(self, partition: int, takers: set[NodeId]) -> bool:
        has_sources = have_all_writes(self._record, self._record.owners[partition], self._working)
        return not (has_sources and takers <= self._working)
