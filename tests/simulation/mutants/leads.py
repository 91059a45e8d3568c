"""Leads: where to look for each mutant that has no trial, or one that needs many seeds.

A lead has what a plan needs to show the mutant, the seed that last found it, and a test of its
rule. Any change of the protocol may spoil a seed, which then costs one run and nothing else. The
test decides only if no run finds the mutant. A mutant with a trial has only the test.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import pytest

from dynamokv.protocol.coordinator import agreed_pages
from dynamokv.types import Consistency
from dynamokv.wire.probes import ProbedState
from tests.api import test_channels
from tests.causality import test_hlc, test_vector_clock
from tests.merkle import test_exchange
from tests.protocol import test_identity, test_lost_write, test_node, test_replica
from tests.protocol.anti_entropy import test_scheduler, test_scheduler_damage, test_trees
from tests.protocol.atomic import test_reads, test_survey
from tests.protocol.coordinator import (
    test_fallback_replicas,
    test_forward,
    test_get,
    test_pending,
    test_put,
    test_put_reissue,
    test_put_versions,
    test_quorum,
    test_scan,
)
from tests.protocol.doubt import test_abstention
from tests.protocol.failure_detector import test_detector, test_detector_rules, test_reachability
from tests.protocol.hinted_handoff import test_delivery, test_hint_store
from tests.protocol.membership import test_lifecycle, test_request_gate
from tests.protocol.membership.agreeing import test_ballots, test_paxos
from tests.protocol.range_transfer import test_copies, test_leftovers
from tests.protocol.tombstone_gc import (
    test_collector,
    test_horizon_gossip,
    test_horizons,
    test_read_barrier,
    test_sweeper,
)
from tests.runtime.calls import test_batcher
from tests.runtime.commits import test_commit_queue
from tests.simulation.mutants.applications import in_a_ring
from tests.simulation.mutants.patch import Trial, shown_by
from tests.storage.lsm import (
    test_checkpoint,
    test_engine,
    test_failing_disks,
    test_framing,
    test_opening,
)
from tests.storage.lsm.compaction import test_picker, test_run_job
from tests.storage.lsm.failing import broken
from tests.storage.lsm.manifest import test_manifest
from tests.storage.lsm.stores import TINY
from tests.wire import test_context, test_horizon_rules, test_record


class Lead(NamedTuple):
    """Where one mutant is found.

    Attributes:
        test: fails with the mutant.
        needs: the faults, users and conditions of ``short_plans.py`` that a plan must have.
        seed: is played first; None if none is known.
    """

    test: Trial
    needs: tuple[str, ...] = ()
    seed: int | None = None


def _a_merged_page_ends_where_the_shortest_answer_does() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(agreed_pages, "roots_of", lambda *_: {})
        test_scan.test_a_page_ends_where_the_shortest_answer_does()


LEADS: Final[dict[str, Lead]] = {
    "join drops what the other side lacks": Lead(
        shown_by(
            test_vector_clock.test_a_writer_that_goes_on_from_its_receipt_replaces_its_own_write_alone
        ),
        seed=0,
    ),
    "join keeps what the other side replaced": Lead(
        shown_by(
            test_vector_clock.test_a_writer_that_goes_on_from_its_receipt_replaces_its_own_write_alone
        ),
        seed=0,
    ),
    "the newer record wins": Lead(
        shown_by(test_record.test_states_with_one_context_and_other_versions), seed=1
    ),
    "covers is one too narrow": Lead(
        shown_by(
            test_vector_clock.test_a_writer_that_goes_on_from_its_receipt_replaces_its_own_write_alone
        ),
        seed=0,
    ),
    "a receipt covers the siblings": Lead(
        shown_by(
            test_put_versions.test_the_context_of_a_receipt_leaves_the_siblings_that_its_writer_never_saw
        ),
        ("stale contexts",),
    ),
    "a write covers what came before its receipt": Lead(
        shown_by(test_put_versions.test_a_receipt_of_a_forgotten_write_renews_the_actor),
        ("stale contexts",),
        seed=63,
    ),
    "contexts are not checked": Lead(
        shown_by(test_context.test_a_receipt_is_not_taken_for_a_read), ("wrong contexts",), seed=11
    ),
    "a ttl counts from the logical time": Lead(
        shown_by(test_put.test_a_value_expires_by_the_wall_clock_whatever_its_dot_says, -3_600_000),
        ("clock jump",),
        seed=18,
    ),
    "the actor survives a crash": Lead(
        shown_by(test_identity.test_names_over_clean_stops_and_crashes),
        ("rolled-back disk",),
        seed=40,
    ),
    "the actor survives a refused write": Lead(
        shown_by(test_replica.test_a_write_that_the_disk_refused_is_forgotten), ("failing writes",)
    ),
    "time goes back with the wall clock": Lead(
        shown_by(test_hlc.test_a_wall_clock_that_went_back_costs_counts_and_no_time),
        ("clock jump",),
        seed=18,
    ),
    "an ack that comes twice counts twice": Lead(
        shown_by(test_quorum.test_the_verdict_over_every_history_of_four_answers, 1),
        ("duplication",),
        seed=20,
    ),
    "half of the owners is a quorum": Lead(
        shown_by(test_quorum.test_any_two_quorums_share_an_owner, 4), ("even owners",), seed=5
    ),
    "a refusal counts as done": Lead(
        shown_by(test_put.test_a_lost_quorum_is_indeterminate, "refused"),
        ("failing writes",),
        seed=41,
    ),
    "a replica says done when its disk refused": Lead(
        shown_by(test_replica.test_what_is_known_already_is_acknowledged_by_the_log_as_well),
        ("failing writes",),
        seed=41,
    ),
    "a replica answers at once when nothing is new": Lead(
        shown_by(test_replica.test_what_is_known_already_is_acknowledged_by_the_log_as_well),
        ("duplication", "slow commits"),
        seed=21,
    ),
    "a read trusts its own copy": Lead(
        shown_by(test_get.test_answers_are_joined), ("loss",), seed=24
    ),
    "a read shows what is not durable": Lead(
        shown_by(test_replica.test_what_is_not_durable_is_not_shown), ("slow commits",)
    ),
    "a lost write is passed on again": Lead(
        shown_by(
            test_forward.test_a_write_that_may_have_been_applied_is_never_passed_on_again, "lost"
        ),
        ("loss",),
    ),
    "a deadline is forgotten after the hedge": Lead(
        shown_by(test_pending.test_a_request_has_the_turn_that_it_wants_and_its_deadline),
        ("loss",),
        seed=24,
    ),
    "tickets are never dropped": Lead(
        shown_by(test_pending.test_a_request_has_the_turn_that_it_wants_and_its_deadline), seed=0
    ),
    "ids begin at 1 in every life": Lead(
        shown_by(test_pending.test_ids_differ_between_lives), ("very late", "kill")
    ),
    "owners do not show what a write misses": Lead(
        shown_by(test_replica.test_what_a_record_does_not_cover_is_shown_with_the_acknowledgement),
        ("loss",),
    ),
    "a coordinator ignores what owners show": Lead(
        shown_by(test_put_reissue.test_it_is_made_again_over_what_an_owner_shows), ("loss",)
    ),
    "a write that is made again keeps its id": Lead(
        shown_by(
            test_put_reissue.test_a_late_answer_to_the_first_write_does_not_count_for_the_second
        ),
        ("loss",),
    ),
    "a write that is made again keeps its acknowledgements": Lead(
        shown_by(test_put_reissue.test_a_concurrent_write_that_covers_less_stays_beside_it),
        ("loss",),
        seed=42,
    ),
    "a write is made again over what its coordinator holds": Lead(
        shown_by(test_put_reissue.test_it_is_made_again_over_what_an_owner_shows), ("loss",)
    ),
    "a write is made again and again": Lead(
        shown_by(test_put_reissue.test_a_concurrent_write_that_covers_less_stays_beside_it),
        ("loss",),
        seed=42,
    ),
    "a concurrent write is taken to cover what owners show": Lead(
        shown_by(test_put_reissue.test_a_concurrent_write_that_covers_less_stays_beside_it),
        ("loss",),
    ),
    "a write with a context is made again": Lead(
        shown_by(
            test_put_reissue.test_with_a_context_the_versions_that_it_has_not_seen_are_siblings
        ),
        ("stale contexts",),
    ),
    "a verdict makes the quorum smaller": Lead(
        shown_by(
            test_put.test_while_an_owner_is_added_the_others_have_to_be_a_quorum_without_it, 1
        ),
        ("one-way cut",),
        seed=40,
    ),
    "a slow owner is asked as soon as any other": Lead(
        shown_by(test_get.test_an_owner_with_a_lost_answer_is_asked_before_a_slow_one), ("pause",)
    ),
    "nobody objects to an accusation": Lead(
        shown_by(test_detector.test_a_false_accusation_is_objected_to, ProbedState.SUSPECT, True),
        ("one-way cut",),
        seed=39,
    ),
    "old news replaces newer news": Lead(
        shown_by(test_detector_rules.test_news_holds_in_any_order), ("loss",), seed=42
    ),
    "who was silent once is slow for ever": Lead(
        shown_by(test_detector_rules.test_silence_is_seen_at_the_deadline_and_over_with_the_answer),
        ("one-way cut",),
        seed=39,
    ),
    "who is accused is not told": Lead(
        shown_by(test_detector.test_a_false_accusation_is_objected_to, ProbedState.SUSPECT, True),
        ("one-way cut",),
        seed=39,
    ),
    "a life forgets when the one before began": Lead(
        shown_by(test_reachability.test_a_clock_that_was_set_back_or_ends),
        ("kill", "clock jump"),
        seed=360,
    ),
    "hints are forgotten at a restart": Lead(
        shown_by(test_hint_store.test_after_a_start_the_sums_are_found_again_slice_by_slice),
        ("spare members", "kill"),
        seed=3,
    ),
    "a stand-in without room says that it keeps": Lead(
        shown_by(test_hint_store.test_what_does_not_fit_is_not_taken),
        ("spare members", "partition", "little room for hints"),
        seed=321,
    ),
    "a stand-in says so before it is durable": Lead(
        shown_by(test_delivery.test_a_hint_is_acknowledged_when_it_is_durable), ("slow commits",)
    ),
    "a stand-in counts for a strict write": Lead(
        shown_by(
            test_fallback_replicas.test_where_owners_are_asked_for_a_stand_in_is_none,
            {"sloppy": False},
        ),
        ("spare members", "partition"),
        seed=147,
    ),
    "a stand-in counts for ALL": Lead(
        shown_by(
            test_fallback_replicas.test_where_owners_are_asked_for_a_stand_in_is_none,
            {"level": Consistency.ALL},
        ),
        ("spare members", "partition"),
        seed=147,
    ),
    "a receipt does not say that it is sloppy": Lead(
        shown_by(test_quorum.test_a_fallback_replica_counts_for_its_owner_once),
        ("spare members", "partition"),
        seed=147,
    ),
    "a tree is not told of writes": Lead(
        shown_by(test_trees.test_what_a_tree_was_told_is_not_read_again), seed=0
    ),
    "a tree that is being built is not told of writes": Lead(
        shown_by(
            test_trees.test_a_snapshot_waits_for_the_batch_under_way_and_is_taken_before_the_next
        ),
        ("kill",),
    ),
    "a refused batch is accounted for": Lead(
        shown_by(test_trees.test_a_refused_batch_is_not_accounted_for), ("failing writes",), seed=41
    ),
    "the first record of a key counts that a batch has twice": Lead(
        shown_by(test_trees.test_what_a_tree_was_told_is_not_read_again), ("slow commits",), seed=2
    ),
    "a key written twice leaves its first record in the tree": Lead(
        shown_by(test_trees.test_it_says_what_its_rows_say, 0), ("slow commits",), seed=2
    ),
    "trees are trusted after an unclean stop": Lead(
        shown_by(test_trees.test_a_life_that_ends_otherwise_does_not, False), ("kill",), seed=40
    ),
    "trees are kept while writes are on their way": Lead(
        shown_by(test_trees.test_what_is_on_its_way_when_a_member_stops_is_in_its_trees),
        ("clean restart", "slow commits"),
    ),
    "no comparison at all but in rounds": Lead(
        shown_by(test_scheduler.test_a_return_is_followed_by_a_comparison),
        ("one-way cut",),
        seed=39,
    ),
    "what differs is found and not pushed": Lead(
        shown_by(test_scheduler.test_both_end_with_what_either_had), ("loss",), seed=46
    ),
    "what differs is found and not fetched": Lead(
        shown_by(test_scheduler.test_both_end_with_what_either_had), ("loss",), seed=42
    ),
    "what is fetched replaces what is held": Lead(
        shown_by(test_scheduler_damage.test_not_before_all_other_owners_gave_what_they_have),
        ("loss",),
    ),
    "all that was fetched is thought to be equal": Lead(
        shown_by(test_scheduler.test_records_are_joined_not_replaced), ("loss",)
    ),
    "roots are all the same": Lead(
        shown_by(test_exchange.test_writes_under_way_make_no_store_be_read), ("loss",), seed=42
    ),
    "the voters of the next record decide": Lead(
        shown_by(test_ballots.test_the_voters_of_the_current_record_decide_on_the_next),
        ("join",),
        seed=27,
    ),
    "promises are answered before they are durable": Lead(
        shown_by(test_ballots.test_a_vote_is_durable_before_it_is_answered),
        ("killed proposer",),
        seed=26,
    ),
    "a newer voter votes": Lead(
        shown_by(test_paxos.test_a_voter_with_a_newer_record_refuses_and_names_its_epoch),
        ("join",),
        seed=107,
    ),
    "versions may differ": Lead(
        shown_by(test_request_gate.test_a_replica_that_serves_a_request_names_the_same_owners, 0),
        ("join",),
        seed=27,
    ),
    "a comparison is answered under a record that may be forgotten": Lead(
        shown_by(test_request_gate.test_a_comparison_waits_for_the_latest_topology_on_the_disk),
        ("killed proposer",),
        seed=26,
    ),
    "a record is written when there is time": Lead(
        shown_by(test_lifecycle.test_a_topology_that_the_disk_refused_is_written_again),
        ("killed proposer",),
        seed=37,
    ),
    "a refusal names no epoch": Lead(
        shown_by(test_node.test_a_request_for_earlier_owners_is_refused_with_the_epoch, 0),
        ("join",),
    ),
    "joint owners are asked as one group": Lead(
        shown_by(
            test_quorum.test_a_joint_move_needs_the_level_in_both_groups,
            *test_quorum.GROUPS[0],
            Consistency.QUORUM,
        ),
        ("join",),
        seed=27,
    ),
    "an attempt counts earlier answers": Lead(
        shown_by(
            test_put_reissue.test_a_late_answer_to_the_first_write_does_not_count_for_the_second
        ),
        ("join",),
    ),
    "a copy begins with leftovers": Lead(
        shown_by(test_leftovers.test_a_copy_begins_with_nothing_and_a_new_actor), ("visitor",)
    ),
    "one source is enough": Lead(
        shown_by(test_copies.test_a_joint_copy_needs_owners_that_every_quorum_meets),
        ("lost member",),
        seed=83,
    ),
    "all owners have to be read": Lead(
        shown_by(test_copies.test_only_a_readable_copy_becomes_the_only_one, False),
        ("lost member",),
        seed=24,
    ),
    "a source may be of an earlier version": Lead(
        shown_by(test_request_gate.test_a_replica_that_serves_a_request_names_the_same_owners, 0),
        ("join",),
        seed=27,
    ),
    "a copy is reported before it is durable": Lead(
        shown_by(test_copies.test_a_copy_is_reported_when_it_is_on_the_disk),
        ("restarted newcomer",),
        seed=24,
    ),
    "a member that lost writes counts at once": Lead(
        shown_by(test_abstention.test_it_shows_and_coordinates_nothing), ("rolled-back disk",)
    ),
    "tombstones are collected by a timer": Lead(
        shown_by(test_sweeper.test_one_scan_lists_the_rows_of_many_later_sweeps),
        ("short grace", "partition"),
        seed=12,
    ),
    "nobody asks whether owners hold the same": Lead(
        shown_by(test_collector.test_a_tombstone_that_one_owner_lacks_stays),
        ("short grace", "partition"),
    ),
    "values go like tombstones": Lead(
        shown_by(test_horizon_rules.test_a_value_stays), ("short grace",), seed=0
    ),
    "a tombstone goes whatever else it knows": Lead(
        shown_by(test_horizon_rules.test_a_tombstone_goes_when_all_that_it_knows_is_older),
        ("short grace", "partition"),
    ),
    "acknowledged before the fsync": Lead(
        shown_by(test_commit_queue.test_a_write_is_released_after_its_batch_is_applied_and_synced),
        ("power cut everywhere",),
        seed=41,
    ),
    "released before it is applied": Lead(
        shown_by(test_commit_queue.test_a_write_is_released_after_its_batch_is_applied_and_synced),
        ("slow commits",),
        seed=2,
    ),
    "writes build on what is durable only": Lead(
        shown_by(test_commit_queue.test_a_refused_write_does_not_hide_the_same_record_behind_it),
        ("slow commits",),
        seed=2,
    ),
    "a finished write hides the one behind it": Lead(
        shown_by(test_commit_queue.test_a_refused_write_does_not_hide_the_same_record_behind_it),
        ("slow commits",),
    ),
    "visible before it is on the disk": Lead(
        shown_by(test_engine.test_with_sync_a_row_is_on_the_disk_before_it_is_visible),
        ("power cut everywhere",),
    ),
    "the last record is taken for a torn one": Lead(
        shown_by(test_framing.test_a_cut_at_every_byte_costs_the_record_that_it_is_in),
        ("kill",),
        seed=3,
    ),
    "the oldest log is not replayed": Lead(
        shown_by(test_opening.test_a_missing_table_is_a_lost_range),
        ("kill", "small memtables"),
        seed=63,
    ),
    "the old log is not synced before the next": Lead(
        shown_by(test_failing_disks.test_a_directory_that_cannot_be_synced_stops_the_store),
        ("power cut", "small memtables"),
    ),
    "writes go on after a failed fsync": Lead(
        shown_by(test_failing_disks.test_a_failed_sync_stops_the_store, broken), ("failing syncs",)
    ),
    "a failed write stays in the log": Lead(
        shown_by(test_failing_disks.test_a_failed_write_never_appears_and_stops_the_store),
        ("failing writes",),
    ),
    "a table is not synced": Lead(
        shown_by(test_failing_disks.test_a_sync_of_a_table_that_fails_stops_the_store),
        ("power cut", "small memtables"),
    ),
    "a table's name is not synced": Lead(
        shown_by(test_checkpoint.test_a_checkpoint_is_the_store_as_of_its_call, TINY),
        ("power cut", "small memtables"),
    ),
    "an edit is not synced": Lead(
        shown_by(test_manifest.test_an_edit_is_durable_when_append_returns),
        ("power cut", "small memtables"),
    ),
    "a whole file is not synced before its rename": Lead(
        shown_by(test_manifest.test_an_edit_is_durable_when_append_returns),
        ("power cut everywhere",),
    ),
    "logs go before their table has its place": Lead(
        shown_by(test_engine.test_a_log_is_removed_only_after_the_manifest_names_its_table),
        ("power cut", "small memtables"),
    ),
    "the row cache keeps what a flush replaced": Lead(
        shown_by(test_engine.test_rows_move_through_the_files_unseen, TINY), ("small memtables",)
    ),
    "the older row wins a merge": Lead(
        shown_by(test_run_job.test_a_merge_of_runs_is_the_newest_row_of_each_key),
        ("small memtables",),
    ),
    "a table leaves level 0 over an older one": Lead(
        shown_by(test_picker.test_tables_between_those_of_level_0_are_part_of_it),
        ("small memtables",),
    ),
    "all reads of a batch get the first record": Lead(
        shown_by(test_batcher.test_every_call_is_answered_as_it_would_be_alone, 0), ("gathers",)
    ),
    "all writes of a batch get the first receipt": Lead(
        shown_by(test_batcher.test_each_write_gets_its_own_outcome), ("gathers",)
    ),
    "a batch writes a key twice": Lead(
        shown_by(test_batcher.test_writes_of_one_key_stay_in_order), ("gathers",)
    ),
    "a write with a context joins a batch": Lead(
        shown_by(test_batcher.test_only_what_is_alike_is_joined, {"contexts": [b"context"]}),
        ("gathers",),
    ),
    "a batch that fails tells its first caller": Lead(
        shown_by(test_batcher.test_callers_know_that_an_atomic_batch_may_have_been_applied),
        ("gathers", "partition"),
    ),
    "a page asks one owner": Lead(
        shown_by(test_scan.test_a_member_that_owns_none_of_it_asks_a_quorum),
        ("listings", "partition"),
    ),
    "a page ends where the longest answer does": Lead(
        shown_by(_a_merged_page_ends_where_the_shortest_answer_does), ("listings",)
    ),
    "the earlier expiry wins": Lead(
        shown_by(test_vector_clock.test_the_later_expiry_stays_on_either_side), ("touches", "loss")
    ),
    "a step does not see its own writes": Lead(
        shown_by(
            test_commit_queue.test_a_row_on_its_way_out_is_gone_for_writes_and_there_for_reads
        ),
        ("slow commits",),
    ),
    "a worker repeats a lost put without looking": Lead(
        shown_by(test_lost_write.test_without_an_owner_a_put_is_found_and_never_repeated),
        ("workers",),
    ),
    "a worker repeats a put that was overwritten": Lead(
        shown_by(
            test_lost_write.test_a_put_that_may_be_overwritten_is_indeterminate,
            test_lost_write.PUT,
            test_lost_write.one_version(value=b"", tombstone=True),
        ),
        ("workers",),
    ),
    "a hint goes before it is acknowledged": Lead(
        shown_by(test_delivery.test_only_the_target_acknowledges)
    ),
    "a page that is refused counts as delivered": Lead(
        shown_by(test_delivery.test_a_page_that_is_refused_comes_again_later_and_smaller)
    ),
    "old writes come in after all": Lead(
        shown_by(test_horizons.test_a_write_that_a_fence_refuses_is_not_reported_as_outdated, 1)
    ),
    "a store that forgot keeps its horizons": Lead(
        shown_by(test_horizons.test_a_store_that_forgot_something_has_no_horizons)
    ),
    "a long read is waited for no longer": Lead(
        shown_by(test_read_barrier.test_a_long_read_delays_its_own_partition_only)
    ),
    "hints do not hold a round up": Lead(
        shown_by(test_collector.test_a_hint_that_waits_anywhere_keeps_its_partition, 0)
    ),
    "a promise that was lost is not recalled": Lead(
        shown_by(
            test_horizon_gossip.test_who_lost_its_promise_takes_a_horizon_over_whatever_its_clock_says
        )
    ),
    "horizons are forgotten until the next start": Lead(
        shown_by(test_horizons.test_a_store_that_forgot_something_has_no_horizons)
    ),
    "a coordinator knows what it holds": Lead(
        shown_by(test_survey.test_a_survey_does_not_cover_a_value_of_a_later_term)
    ),
    "a survey outlives its term": Lead(
        shown_by(test_survey.test_a_survey_ends_with_its_term, "another coordinator")
    ),
    "a survey ignores what the coordinator has missed": Lead(
        shown_by(test_survey.test_a_value_that_the_coordinator_missed_is_built_upon)
    ),
    "an owner reads alone": Lead(
        shown_by(test_reads.test_another_owner_confirms_what_this_one_holds)
    ),
    "a silent subscription reports no message": Lead(
        in_a_ring(test_channels.test_without_a_majority_both_calls_raise_and_go_on_after_healing)
    ),
}
