"""Mutants of the collecting of tombstones."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.range_transfer.copies import PartitionCopies
from dynamokv.protocol.stored.expiry_index import ExpiryIndex
from dynamokv.protocol.stored.horizons import HorizonTable
from dynamokv.protocol.stored.trees import PartitionTree
from dynamokv.protocol.tombstone_gc.collector import TombstoneCollector
from dynamokv.protocol.tombstone_gc.horizon_gossip import HorizonGossip
from dynamokv.protocol.tombstone_gc.notes import ChangeNotes
from dynamokv.protocol.tombstone_gc.read_barrier import ReadBarrier
from dynamokv.protocol.tombstone_gc.resync import Resync
from dynamokv.protocol.tombstone_gc.round import RoundDriver
from dynamokv.protocol.tombstone_gc.sweeper import TombstoneSweeper
from dynamokv.wire import horizon_rules
from tests.protocol.coordinator import test_pending
from tests.protocol.range_transfer import test_copies
from tests.protocol.tombstone_gc import test_busy_round as busy
from tests.protocol.tombstone_gc import (
    test_expiry_index,
    test_horizons,
    test_read_barrier,
    test_resync,
    test_sweeper,
)
from tests.simulation.collecting_trial import nothing_deleted_returns
from tests.simulation.mutants.patch import Edit, Mutant, shown_by
from tests.simulation.reads_across_rounds import no_deleted_value_is_read

ROUNDS: Final = (
    Mutant(
        "tombstones are collected by a timer",
        "a tombstone goes only after a round in which all owners agreed",
        (
            Edit(
                TombstoneSweeper._horizon,
                "self.state.horizons.collected.get(partition, 0)",
                "self.state.clock.wall_ms() << 20",
            ),
        ),
    ),
    Mutant(
        "nobody asks whether owners hold the same",
        "a round confirms that all owners hold what the driver holds",
        (
            Edit(
                TombstoneCollector._same,
                "if state.node_id not in state.owners_of(p)",
                "if roots is not None",
            ),
        ),
    ),
    Mutant(
        "old writes come in after all",
        "of a version from below the horizon that is not known nothing is taken in",
        (
            Edit(
                NodeState.join,
                "admitted = self.horizons.admit(key, incoming, ours)",
                "admitted = incoming",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a read keeps its copy while the horizon rises",
        "what another owner shows is held against the copy under the horizon of that moment",
        (Edit(GetOp.on_reply, "self.raised != state.horizons.raised", "False"),),
        trial=shown_by(test_read_barrier.test_a_value_from_before_the_horizon_rose_is_returned),
    ),
    Mutant(
        "the clock does not follow the horizon",
        "nobody makes a write below a time that it settled on",
        (
            Edit(
                TombstoneCollector._settle,
                "not state.hybrid.observe(message.time, state.clock.wall_ms())",
                "message.time < 0",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a member that is behind is merged",
        "what was deleted goes from a member that is behind",
        (Edit(Resync.begin, "if self.due == math.inf:", "if False:"),),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a store that forgot keeps its horizons",
        "a node that may have lost something has no horizon any more",
        (Edit(HorizonTable.load, "self.doubt(partition)", "pass"),),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "values go like tombstones",
        "only a record goes of which a read would show nothing",
        (
            Edit(
                horizon_rules.collectable_at, "if not records.is_passing(record):", "if not record:"
            ),
        ),
    ),
    Mutant(
        "a tombstone goes whatever else it knows",
        "a record goes only when all that it knows is below the horizon",
        (
            Edit(
                horizon_rules.collectable_at,
                "records.latest_time(record) + 1",
                "1",
            ),
        ),
    ),
    Mutant(
        "own old writes prove amnesia",
        "writes from below the horizon prove nothing, their row may be gone",
        (
            Edit(
                HorizonTable.forgets,
                "return claimed >= self.adopted.get(row_keys.partition_of(key), 0)",
                "return True",
            ),
        ),
    ),
    Mutant(
        "rounds wait for nobody",
        "nothing goes before all owners have the horizon",
        (
            Edit(
                RoundDriver.on_agreed,
                "effects = self._drop(set(asked) - set(message.partitions))",
                "effects = self._drop(set())",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "tombstones go while earlier reads are under way",
        "a member agrees to a horizon once the reads that it began before have ended",
        (
            Edit(
                ReadBarrier.release,
                "read = self._reads.partitions_read(partitions, before)",
                "read = set()",
            ),
        ),
        trial=no_deleted_value_is_read,
    ),
    Mutant(
        "only owners wait for their reads",
        "every member coordinates reads, so every member has to agree",
        (Edit(RoundDriver._adopt, "self.state.member_ids", "self._owners(self.left)"),),
        trial=no_deleted_value_is_read,
    ),
    Mutant(
        "a long read is waited for no longer",
        "a partition leaves the round when an earlier read of it does not end",
        (Edit(ReadBarrier.release, "[p for p in partitions if p not in read]", "partitions"),),
        trial=no_deleted_value_is_read,
    ),
    Mutant(
        "reads repair after a round what they were shown before it",
        "a read that is answered ends when its partition is collected",
        (
            Edit(
                PendingRequests.partitions_read,
                "self.end(operation.id, self.state.clock.monotonic())",
                "pass",
            ),
        ),
        trial=shown_by(test_pending.test_a_read_that_is_answered_repairs_nothing_after_a_round),
    ),
    Mutant(
        "fences stay up",
        "a round that comes to nothing keeps nothing out",
        (
            Edit(
                RoundDriver._drop,
                "fenced = self.step in (RoundStep.CONFIRM, RoundStep.ADOPT)",
                "fenced = False",
            ),
            Edit(
                TombstoneCollector._same,
                "if state.node_id not in state.owners_of(p)",
                "if message.step == 1",
            ),
            Edit(
                TombstoneCollector._confirm,
                "horizons.lift(partition, time, peer)",
                "pass",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a newcomer does not ask below what time nobody writes",
        "a next owner counts no owner from which it has not heard that",
        (Edit(PartitionCopies._is_proved, "copy.equal & state.horizons.heard", "copy.equal"),),
        trial=shown_by(test_copies.test_an_owner_whose_horizons_are_unknown_does_not_count),
    ),
    Mutant(
        "hints do not hold a round up",
        "nothing goes while somebody keeps a hint of its partition",
        (Edit(TombstoneCollector._settle, "if not self.state.hints.holds(p)", ""),),
        trial=nothing_deleted_returns,
    ),
)

LOSSES: Final = (
    Mutant(
        "a promise that was lost is not recalled",
        "who is told of a horizon above its floor takes it over, however slow its clock is",
        (Edit(HorizonGossip._watermark, "if agreed <= state.horizons.watermark:", "if True:"),),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a fence drawn again is the one before",
        "no two fences have the same number",
        (
            Edit(
                HorizonTable.is_fenced,
                "return drawn is None or fence.number <= drawn",
                "return True",
            ),
        ),
        trial=shown_by(test_resync.test_a_row_that_came_in_without_a_fence_is_compared),
    ),
    Mutant(
        "horizons are forgotten until the next start",
        "that a node has no horizon any more is written down",
        (
            Edit(
                HorizonTable.before,
                "return [Write(self._reader.stage(rows), HorizonsGone(self._doubts)), *effects]",
                "return effects",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a row that cannot be read leaves the horizon as it is",
        "what is lost with a row may have been below the horizon of its partition",
        (Edit(NodeState.held, "self.horizons.doubt(partition)", "pass"),),
        trial=shown_by(test_horizons.test_a_row_that_cannot_be_read_takes_the_horizon_with_it),
    ),
)

_DIFFERENCE: Final = busy.test_a_difference_below_the_time_keeps_the_tombstone
_GAIN: Final = busy.test_what_comes_in_before_the_fence_keeps_the_tombstone

BUSY_ROUNDS: Final = (
    Mutant(
        "busy keys are not compared",
        "all owners hold the same part of a busy key below the round's time",
        (Edit(ChangeNotes._root_below, "records.digest(part_below(held, time))", "0"),),
        trial=shown_by(_DIFFERENCE, "a missed overwrite", True, 1),
    ),
    Mutant(
        "the contexts of busy keys are not compared",
        "all owners know the same writes below the round's time, also replaced ones",
        (Edit(horizon_rules.part_below, "min(known, time)", "time"),),
        trial=shown_by(_DIFFERENCE, "a missed write that is replaced", True, 1),
    ),
    Mutant(
        "the expiries of busy keys are not compared",
        "all owners agree on which versions are dead below the round's time",
        (Edit(horizon_rules._versions_below, "time_at(version.expires_ms) <= time", "False"),),
        trial=shown_by(_DIFFERENCE, "a missed touch", True, 1),
    ),
    Mutant(
        "an old write comes in between the notes and the fence",
        "a key that is not busy has gained nothing that the fence would have refused",
        (Edit(ChangeNotes._root_below, "gains_below(earlier, visible(key), time)", "False"),),
        trial=shown_by(_GAIN, "an old write", 1),
    ),
    Mutant(
        "notes keep the record before the last change",
        "a change is held against the record that the compared root has",
        (
            Edit(
                PartitionTree._apply_pending,
                "self._noted.setdefault(key, old)",
                "self._noted[key] = old",
            ),
        ),
        trial=shown_by(busy.test_a_tombstone_goes_beside_a_key_that_is_never_equal, 3),
    ),
    Mutant(
        "notes begin before earlier writes are applied",
        "the compared root has each write below the round's time that its coordinator stores",
        (
            Edit(
                TombstoneCollector._settle,
                "done = WriteBarrier(peer, message._replace(partitions=free))",
                "self._notes.begin(free)",
            ),
        ),
        trial=shown_by(busy.test_notes_begin_when_earlier_writes_are_applied),
    ),
    Mutant(
        "hints do not hold a busy round up",
        "nothing goes while somebody keeps a hint of its partition",
        (Edit(TombstoneCollector._settle, "message._replace(partitions=free)", "message"),),
        trial=shown_by(busy.test_a_hint_keeps_the_tombstone),
    ),
    Mutant(
        "notes go on after a block",
        "notes end when rows come in that they do not show",
        (Edit(PartitionTree.take_block, "self.end_notes()", "pass"),),
        trial=shown_by(busy.test_a_block_of_a_stream_ends_the_notes),
    ),
    Mutant(
        "an earlier release is sent a busy round",
        "a ring with a member of an earlier release has plain rounds",
        (
            Edit(
                TombstoneCollector._begin, "features.supports(member, Feature.BUSY_ROUNDS)", "True"
            ),
        ),
        trial=shown_by(busy.test_a_member_of_an_earlier_release_is_sent_no_busy_round),
    ),
    Mutant(
        "a busy round lists no keys",
        "a write that is on its way holds no round up",
        (Edit(ChangeNotes.changed, "(tree.notes() or ())", "()"),),
        trial=shown_by(busy.test_a_tombstone_goes_beside_a_key_that_is_never_equal, 3),
    ),
)

INDEX: Final = (
    Mutant(
        "each sweep scans all spans",
        "collecting reads about as much as it collects",
        (Edit(ExpiryIndex.to_scan, "it.at <= horizon", "True"),),
        trial=shown_by(
            test_sweeper.test_a_sweep_reads_only_the_rows_that_it_deletes, test_sweeper.NEXT_YEAR
        ),
    ),
    Mutant(
        "a full index forgets rows",
        "each row that can be collected is listed, or lies in a span",
        (Edit(ExpiryIndex.cover, "min(at, span.at)", "max(at, span.at)"),),
        trial=shown_by(test_sweeper.test_each_sweep_leaves_exactly_the_rows_that_are_not_dead, 0),
    ),
    Mutant(
        "a listed row is deleted unread",
        "what is deleted is decided from the row itself",
        (Edit(TombstoneSweeper._is_dead, "at is not None and at <= horizon", "True"),),
        trial=shown_by(test_sweeper.test_a_write_in_progress_is_not_deleted, 10, False),
    ),
    Mutant(
        "a scan deletes a row that is being written",
        "a write in progress is not lost to the collection of the row before it",
        (Edit(TombstoneSweeper._dead_in_page, " and key not in staged", ""),),
        trial=shown_by(test_sweeper.test_a_write_in_progress_is_not_deleted, 0, False),
    ),
    Mutant(
        "a scan forgets the rows that a full disk kept",
        "a later sweep tries again",
        (Edit(TombstoneSweeper.on_refused, "index.cover(KeySpan(0, *refused))", "pass"),),
        trial=shown_by(test_sweeper.test_what_a_full_disk_keeps_is_deleted_later, 0),
    ),
    Mutant(
        "streamed rows are not indexed",
        "rows that the store has taken in unseen are scanned",
        (Edit(PartitionTree.take_block, "if summary.passing:", "if False:"),),
        trial=shown_by(
            test_expiry_index.test_streamed_rows_are_scanned_only_if_some_can_be_collected, 1
        ),
    ),
)

COLLECTING: Final = (*ROUNDS, *LOSSES, *BUSY_ROUNDS, *INDEX)
