"""Repair of a member's own bookkeeping rows, which no other member can restore.

A store that finds a damaged block *quarantines* its range of keys, so that reads there fail.
Anti-entropy repairs partitions. But a member's *own rows*, its bookkeeping, exist on no other
member. The member's memory has the only second copy. So ``tick`` writes them again, and then the
quarantine is lifted. If a row could not be read at the start, memory holds a safe substitute::

    row        what it says                             substitute
    votes      its Paxos promises                       no vote until the epoch has ended
    topology   the ring record                          that of another member
    horizons   up to when tombstones were collected     none; the other owners bring them back
    copies     the move that each partial copy is for   none; moves to this member begin again
    doubt      where it may have lost writes            all partitions are in doubt
    marks      how far each peer has written            none; a peer's mark may put it in doubt
    trees      its Merkle trees                         built from the data
    hints      writes that other members have missed    given up; anti-entropy repairs those

Extensions supply their own rows (``NodeState.rows_to_restore``).

Rules:
    - The rows are durable before the quarantine is lifted. Until then, a restart finds them
      unreadable, and does not mistake a lost Paxos promise for one that was never made.
    - A row without a value is deleted explicitly, because the store may keep an older version.
    - Rows of partitions that have moved away are given up, once that topology is durable.
    - Damage in a partition that this member holds is passed to anti-entropy, even if no read has
      run into it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from dynamokv.ports import Range, Row
from dynamokv.protocol.base.effects import Effect, LiftQuarantine, OwnRowsStored, Report, Write
from dynamokv.protocol.membership.agreeing.ballots import Ballots
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.range_transfer.leftovers import Leftovers
from dynamokv.protocol.repair.recovery.high_water import HighWaterTable
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.wire import codec

RETRY_SECONDS: Final = 5.0
"""If the quarantine is still there after this time, the repair is repeated."""

_VOTES: Final = (row_keys.VOTES_ROW, row_keys.VOTES_ROW + b"\0")
_HINTS: Final = (row_keys.HINTS, row_keys.END_OF_HINTS)


def topology_row(topology: RingRecord) -> Row:
    return row_keys.TOPOLOGY_ROW, codec.encode(encode(topology))


class OwnRowRepair:
    """The repair of one member. ``Lifecycle`` calls ``tick`` about once a second.

    Args:
        marks, ballots, leftovers: hold the marks, the votes and the copies of the table above.
        write_identity: returns the write of the row with the member's node id.
    """

    def __init__(
        self,
        state: NodeState,
        marks: HighWaterTable,
        ballots: Ballots,
        leftovers: Leftovers,
        write_identity: Callable[[], Effect],
    ) -> None:
        self.state = state
        self._marks = marks
        self._ballots = ballots
        self._leftovers = leftovers
        self._write_identity = write_identity
        self._retry_at = 0.0

    def tick(self, now: float) -> list[Effect]:
        """If the store has quarantined some of the member's own rows, write them again."""
        state = self.state
        topology = state.ring.topology
        quarantined = state.reader.quarantined()
        if not quarantined or topology is None or state.ring.stored_epoch < topology.epoch:
            return []
        emptied = self._leftovers.partitions  # partitions whose old rows are being deleted
        held = [p for p in range(topology.partitions) if state.ring.holds(p) and p not in emptied]
        self._report_to_anti_entropy(held, quarantined)
        # These ranges stay quarantined: the partitions, and the votes if memory lacks them too.
        partition_ranges = list(map(row_keys.partition_range, held))
        to_restore = _without(
            quarantined, [*partition_ranges, _VOTES] if self._ballots.forgot else partition_ranges
        )
        if not to_restore or not state.health.writable or now < self._retry_at:
            return []
        self._retry_at = now + RETRY_SECONDS
        rows = [(key, value) for key, value in self._rows(topology) if _has(to_restore, key)]
        # Write the identity row first, so that it is durable no later than the other rows.
        identity_write = [self._write_identity()] if _has(to_restore, row_keys.IDENTITY_ROW) else []
        return [
            *identity_write,
            Write(state.reader.stage(rows), OwnRowsStored(to_restore), synced=True),
        ]

    def on_stored(self, event: OwnRowsStored) -> list[Effect]:
        """Lift the quarantine of the ranges ``event.lost``, now that their rows are durable.

        If hints were lost, anti-entropy is told to compare all partitions.
        """
        state = self.state
        text = "repaired a damaged part of this member's store, which held none of its keys"
        if _overlaps(event.lost, _HINTS):
            # Anti-entropy compares the ``unhinted`` partitions first, as having missed writes.
            state.hints.unhinted.update(range(len(state.ring.owners)))
            text += "; if it held hints for other members, these are lost"
        return [LiftQuarantine(event.lost), Report("storage", "WARNING", text)]

    def _report_to_anti_entropy(self, held: list[int], quarantined: Sequence[Range]) -> None:
        """Report damaged partitions as if a read had failed there.

        That is needed because a compaction or a scrub can find damage that no read has met. A
        partition without a Merkle tree is left to the tree builder, because the quarantine of that
        partition may be about to be lifted.
        """
        state = self.state
        for partition in state.trees.by_partition.keys() & held:
            if _overlaps(quarantined, row_keys.partition_range(partition)):
                # Drop its horizon, which would refuse the old writes that repair brings back.
                state.horizons.drop(partition)
                state.health.on_failed_read([partition])

    def _rows(self, topology: RingRecord) -> list[Row]:
        """The own rows as they are in memory, without the identity."""
        state = self.state
        return [
            *state.rows_to_restore(),
            *self._leftovers.rows(topology.partitions),
            *state.horizons.rows(topology.partitions),
            *state.health.doubt.rows(),
            *[self._marks.row(peer) for peer in state.ring.member_ids if peer != state.node_id],
            topology_row(topology),
            self._ballots.row(),
        ]


def _has(ranges: Iterable[Range], key: bytes) -> bool:
    return any(start <= key < end for start, end in ranges)


def _overlaps(ranges: Iterable[Range], other: Range) -> bool:
    other_start, other_end = other
    return any(start < other_end and other_start < end for start, end in ranges)


def _without(ranges: Iterable[Range], holes: Sequence[Range]) -> list[Range]:
    """The parts of ``ranges`` outside ``holes``. The holes must be sorted, and must not overlap."""
    left: list[Range] = []
    for first, end in ranges:
        start = first
        for hole, hole_end in holes:
            if hole < end and start < hole_end:
                left.append((start, hole))
                start = hole_end
        left.append((start, end))
    return [(start, end) for start, end in left if start < end]
