"""Mutants of streams. The rules are those of ``range_transfer/streams`` and ``lsm/streams``."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.range_transfer.offers import Offers
from dynamokv.protocol.range_transfer.stream_source import StreamSource
from dynamokv.protocol.range_transfer.streams import StreamReceiver
from dynamokv.protocol.stored.trees import MerkleTrees, PartitionTree
from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.storage.lsm.streams import Streams
from dynamokv.wire import blocks
from tests.protocol.range_transfer import test_catch_up
from tests.protocol.range_transfer import test_streams as tests
from tests.simulation.mutants.patch import Edit, Mutant, shown_by
from tests.storage.lsm import test_streams as of_store

STREAMS: Final = (
    Mutant(
        "a block is taken in without its checksum",
        "a damaged block is fetched again",
        (Edit(blocks.decode_block, "xxh3_64_digest(body) != block.data[:_CHECKSUM_BYTES]", "0"),),
        trial=shown_by(tests.test_a_lost_or_damaged_block_is_fetched_again, tests.flipped),
    ),
    Mutant(
        "a table is installed over rows",
        "an ingested table neither hides a row nor is hidden by one",
        (Edit(Streams.install, "next(self._scan(*keys), None)", "None"),),
        trial=shown_by(of_store.test_a_range_with_a_row_takes_no_table),
    ),
    Mutant(
        "deletion markers of tables stay above an ingested one",
        "the markers of its ranges are removed first",
        (Edit(Streams.install, "store.drop(*keys)", "pass"),),
        trial=shown_by(of_store.test_any_history_of_writes_streams_and_restarts_equals_a_dict, 0),
    ),
    Mutant(
        "deletion markers of a memtable stay above an ingested table",
        "a memtable with markers of its ranges is flushed first",
        (Edit(Streams.install, "view.memory_rows(*keys)", "False"),),
        trial=shown_by(of_store.test_a_table_waits_for_the_flush_of_markers_and_for_compactions),
    ),
    Mutant(
        "a staged write hides the streamed row",
        "a write that has not seen a table's row is merged with it",
        (Edit(StreamReceiver._take_in, "for key in staged", "for key in ()"),),
        trial=shown_by(tests.test_a_write_that_meets_a_table_is_merged_with_its_row, "while"),
    ),
    Mutant(
        "a table of an ended stream is installed",
        "any change of a move discards the blocks of its stream",
        (Edit(StreamReceiver._install, "self._runs(piece.stream)", "True"),),
        trial=shown_by(tests.test_an_aborted_move_leaves_no_row_and_no_file, tests.e.BuildTable),
    ),
    Mutant(
        "a stream goes on in a joint move",
        "a stream proves nothing",
        (Edit(StreamReceiver.on_topology_changed, "p in changed or p not in", "p not in"),),
        trial=shown_by(tests.test_a_stream_that_ends_in_a_joint_move_proves_nothing),
    ),
    Mutant(
        "a partition counts as empty while its table is installed",
        "a copy begins with nothing",
        (Edit(CommitQueue.is_changing, "self._ingesting, ", ""),),
        trial=shown_by(tests.test_no_copy_begins_while_a_table_of_an_earlier_one_is_installed),
    ),
    Mutant(
        "a restarted stream begins at the first key",
        "a stream continues behind the last row that the store has",
        (Edit(StreamReceiver._ask, 'last + b"\\0" if last else first', "first"),),
        trial=shown_by(
            tests.test_a_restarted_receiver_continues_behind_its_last_row,
            "kill",
            tests.e.BuildTable,
        ),
    ),
    Mutant(
        "a clean shutdown keeps a tree without its last table",
        "a stored tree equals the store",
        (Edit(StreamReceiver.close, "self.state.trees.lost_track(piece.block.start)", "pass"),),
        trial=shown_by(tests.test_a_shutdown_keeps_no_tree_that_a_table_may_still_change),
    ),
    Mutant(
        "streamed tombstones are not counted",
        "a tree equals one that is built from the store",
        (Edit(PartitionTree.take_block, "+= summary.passing", "+= 0"),),
        trial=shown_by(tests.test_a_join_streams_all_rows_and_lists_no_key),
    ),
    Mutant(
        "a tree whose build began before a table replaces the right one",
        "a build begins again after a table of its partition",
        (Edit(MerkleTrees.ingested, "self.build = None", "pass"),),
        trial=shown_by(
            tests.test_the_tree_is_right_whatever_happens_to_it_during_an_installation, "old build"
        ),
    ),
    Mutant(
        "streamed timestamps do not advance the clock",
        "timestamps count as in any record from a peer",
        (Edit(StreamReceiver._install, "max(it.latest for it in summaries)", "0"),),
        trial=shown_by(tests.test_a_timestamp_far_ahead_is_not_taken_in),
    ),
    Mutant(
        "a streamed write of the own actor goes unnoticed",
        "a write of this node that it does not know proves a loss",
        (Edit(StreamReceiver._take_in, "state.take_new_actor()", "pass"),),
        trial=shown_by(tests.test_a_streamed_write_of_the_own_actor_is_amnesia),
    ),
    Mutant(
        "the writes during a stream are not noted",
        "a joint move begins with equal roots, and reads no partition",
        (Edit(StreamSource.on_fetch, "tree.written = set()", "pass"),),
        trial=shown_by(test_catch_up.test_writes_during_a_stream_arrive_without_a_listing_of_keys),
    ),
    Mutant(
        "an owner of an earlier release is asked for streams",
        "new messages go only to members that know them",
        (
            Edit(
                Offers.ask,
                "if features.lacks(owner, Feature.STREAMS):\n"
                "            self._offered[owner] = ()\n"
                "        elif is_due and features.supports(owner, Feature.STREAMS):",
                "if is_due:",
            ),
        ),
        trial=shown_by(tests.test_owners_of_an_earlier_release_get_no_message_of_streams),
    ),
)
