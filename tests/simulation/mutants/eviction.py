"""Mutants of eviction: what spares a value, and what keeps an evicted one away."""

from __future__ import annotations

from typing import Final

from dynamokv.causality.vector_clock import Version
from dynamokv.protocol.eviction import candidates, policy, removal
from dynamokv.protocol.eviction.backpressure import WaitingWrites
from dynamokv.protocol.eviction.dispatch import Eviction
from dynamokv.protocol.eviction.evictor import Evictor
from dynamokv.protocol.eviction.expiry_sweep import ExpirySweep
from dynamokv.protocol.eviction.oversize import Oversize
from dynamokv.protocol.eviction.removal import FreeOp, Remover
from dynamokv.protocol.eviction.use_times import UseTimes
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire.horizon_rules import gains_below
from tests.protocol.eviction import (
    test_backpressure,
    test_candidates,
    test_evictor,
    test_expiry_sweep,
    test_oversize,
    test_policy,
    test_removal,
    test_use_times,
)
from tests.simulation.campaign.plan import draw_bounded
from tests.simulation.campaign.run import play
from tests.simulation.mutants.patch import Edit, Mutant, shown_by


def bounded_run(seed: int) -> tuple[str, list[str]]:
    """A trial that plays a seed of ``--bounded``."""
    outcome = play(draw_bounded(seed))
    return f"{outcome.happened['evicted']} evictions", [*map(str, outcome.findings)]


def _all_candidates() -> None:
    test = test_candidates.test_a_candidate_is_marked_or_expires
    for case in test.pytestmark[0].args[1]:
        test(*case)


EVICTION: Final = (
    Mutant(
        "an unmarked ordinary value is evicted",
        "only marked values are evicted",
        (Edit(candidates._ordinary, "it.value.startswith(evictable.HEADER)", "True"),),
        trial=bounded_run,
    ),
    Mutant(
        "an unmarked atomic value is evicted",
        "only marked values are evicted",
        (Edit(candidates._atomic, "content.startswith(evictable.KINDS)", "True"),),
        trial=bounded_run,
    ),
    Mutant(
        "one marked sibling marks its key",
        "a key is marked only if all of its siblings are",
        (Edit(candidates._ordinary, "is_marked=all(", "is_marked=any("),),
        trial=bounded_run,
    ),
    Mutant(
        "a key expires with its first sibling",
        "a key expires with the last of its siblings",
        (Edit(candidates._ordinary, "max(expiries)", "min(expiries)"),),
        trial=shown_by(_all_candidates),
    ),
    Mutant(
        "an expired set is freed",
        "the removals in an expired sibling of a set still count",
        (Edit(candidates._ordinary, "it.value.startswith(SET_HEADER)", "False"),),
        trial=shown_by(_all_candidates),
    ),
    Mutant(
        "a lock is freed by the wall clock",
        "a lock ends by its owners' timers",
        (Edit(candidates.candidate_of, "is_lock_row(key)", "False"),),
        trial=shown_by(_all_candidates),
    ),
    Mutant(
        "an eviction deletes any version",
        "an atomic value that is written meanwhile stays",
        (Edit(Remover._delete, "victim.version if", "atomic.ANY_VERSION if"),),
        trial=shown_by(test_removal.test_a_value_that_is_written_after_it_was_judged_stays, True),
    ),
    Mutant(
        "an eviction takes whatever the row holds",
        "an ordinary value that is written meanwhile stays",
        (Edit(FreeOp._mint, "is_unchanged(state, victim)", "True"),),
        trial=shown_by(test_removal.test_a_value_that_is_written_after_it_was_judged_stays, False),
    ),
    Mutant(
        "an eviction makes a new dot",
        "an eviction hides no concurrent write",
        (
            Edit(
                FreeOp._mint,
                "context = {**context, state.actor: time}",
                "context = {**context, state.actor: (time := state.mint(context))}; "
                "tombstones = (Version(versions[0].dot._make((state.actor, time)), b'', True),)",
            ),
        ),
        trial=bounded_run,
    ),
    Mutant(
        "an eviction leaves no version",
        "an eviction uncovers no older sibling",
        (Edit(FreeOp._mint, "KeyState(tombstones, context)", "KeyState((), context)"),),
        trial=bounded_run,
    ),
    Mutant(
        "an eviction leaves the context as it is",
        "an evicted value does not return from an owner that has missed the eviction",
        (Edit(FreeOp._mint, "{**context, state.actor: time}", "context"),),
        trial=shown_by(
            test_removal.test_an_owner_that_has_missed_an_eviction_does_not_bring_the_value_back,
            False,
        ),
    ),
    Mutant(
        "a freed value waits for a later horizon",
        "owners become equal although some have collected the value",
        (Edit(FreeOp._mint, "min(time, ends - 1)", "time"),),
        trial=shown_by(
            test_removal.test_a_value_that_is_freed_while_others_collect_it_leaves_nothing, False
        ),
    ),
    Mutant(
        "a value wins a tie with its tombstone",
        "an evicted value does not return",
        (Edit(Version.lasting, "other if other.tombstone else self", "self"),),
        trial=shown_by(
            test_removal.test_a_tombstone_wins_against_its_value_beside_a_concurrent_write
        ),
    ),
    Mutant(
        "the freeing of an ordinary value wins against a touch",
        "what a touch has promised stays so",
        (Edit(removal._tombstone, "0 if is_marked else version.expires_ms + 1", "0"),),
        trial=shown_by(
            test_removal.test_a_touch_wins_against_the_freeing_of_an_expired_value, False
        ),
    ),
    Mutant(
        "the freeing of an atomic value wins against a touch",
        "what a touch has promised stays so",
        (Edit(Remover._delete, " if victim.is_marked else 0", ""),),
        trial=shown_by(
            test_removal.test_a_touch_wins_against_the_freeing_of_an_expired_value, True
        ),
    ),
    Mutant(
        "an eviction ends a busy round",
        "tombstones are collected while evictions go on",
        (Edit(gains_below, "it.tombstone and it.dot in dots", "False"),),
        trial=shown_by(test_removal.test_tombstones_are_collected_while_evictions_go_on),
    ),
    Mutant(
        "the sweep frees what has not expired",
        "a value is freed only after its expiry and the grace period",
        (Edit(ExpirySweep.upkeep, "- round(state.settings.tombstone_grace * 1000)", "+ 10**9"),),
        trial=shown_by(
            test_expiry_sweep.test_expired_values_are_freed_after_the_grace_period, False
        ),
    ),
    Mutant(
        "a barrier overtakes waiting writes",
        "a barrier shows that all earlier writes are durable",
        (Edit(WaitingWrites.hold, "_is_barrier(message)", "False"),),
        trial=shown_by(
            test_backpressure.test_a_barrier_waits_behind_the_writes_that_came_before_it, 1
        ),
    ),
    Mutant(
        "admitted writes do not count",
        "a burst does not pass the bound",
        (Edit(WaitingWrites._share_with, "self._admitted_bytes + size_bytes", "size_bytes"),),
        trial=shown_by(
            test_backpressure.test_a_burst_of_writes_waits_and_stays_within_the_bound,
            False,
            (test_backpressure.BYTES_MAX,) * 3,
        ),
    ),
    Mutant(
        "size does not count",
        "eviction weighs size",
        (Edit(policy.rate, "sqrt(size_bytes)", "1"),),
        trial=shown_by(test_policy.test_of_values_that_are_used_alike_the_larger_goes),
    ),
    Mutant(
        "only the last use counts",
        "eviction weighs how often a value is used",
        (Edit(policy.rate, "(uses - 1)", "0"),),
        trial=shown_by(test_policy.test_a_value_that_was_asked_for_repeatedly_outlasts_a_scan),
    ),
    Mutant(
        "busy values have no protection",
        "tombstones do not crowd out busy values",
        (Edit(policy.lowest, "not is_busy or", "True or"),),
        trial=shown_by(
            test_policy.test_neither_a_crawler_nor_its_tombstones_push_out_busy_values,
            True,
            600,
            "one down",
        ),
    ),
    Mutant(
        "the protected segment has no bound",
        "other values can become busy",
        (Edit(policy.lowest, "surplus_bytes > 0", "False"),),
        trial=shown_by(test_policy.test_a_cache_of_busy_values_takes_new_ones),
    ),
    Mutant(
        "a value stays busy for ever",
        "only what is still read is protected",
        (Edit(policy.rate, "wall_ms - last_ms < BUSY_MS", "True"),),
        trial=shown_by(test_policy.test_a_value_is_busy_only_while_it_is_read),
    ),
    Mutant(
        "busy values keep the room of sessions",
        "unmarked data is refused only if nothing can be evicted",
        (Edit(Evictor._scan, "sample.select(0.0, with_small=True)", "False"),),
        trial=shown_by(test_policy.test_busy_values_make_room_for_unmarked_ones),
    ),
    Mutant(
        "small values go without end",
        "a cache is not emptied for no gain",
        (Edit(Evictor._scan, "not sample.is_crowded", "True"),),
        trial=shown_by(test_policy.test_small_values_do_not_empty_the_cache_for_their_like),
    ),
    Mutant(
        "small values keep larger ones out",
        "a cache follows when its entries change in size",
        (Edit(Evictor.expect, "key_bytes >= LARGER_BYTES", "False"),),
        trial=shown_by(test_policy.test_a_cache_of_small_values_follows_when_larger_ones_come),
    ),
    Mutant(
        "a scan erases the histories",
        "a new key replaces the least read one",
        (Edit(UseTimes._least_read, "reads * reads", "1"),),
        trial=shown_by(test_use_times.test_a_scan_does_not_erase_a_busy_key),
    ),
    Mutant(
        "busy values outlast a change of demand",
        "a cache follows its readers",
        (Edit(policy._latest_demand_ms, "return written_ms", "return 0"),),
        trial=shown_by(
            test_policy.test_values_whose_reads_have_stopped_give_way_to_those_in_demand
        ),
    ),
    Mutant(
        "a read is no use",
        "the least used values go",
        (Edit(Eviction.see, "if kind in READS:", "return None\n    if kind in READS:"),),
        trial=shown_by(test_evictor.test_a_read_counts_as_use, False, "the evictor"),
    ),
    Mutant(
        "a read at another owner is no use",
        "the least used values go",
        (Edit(Evictor.on_uses, "question.victims.remove(victim)", "pass"),),
        trial=shown_by(test_evictor.test_a_read_counts_as_use, False, "a table"),
    ),
    Mutant(
        "a read from a table is no use",
        "reads from local memory count as use",
        (Edit(UseTimes.history, "self._table is not None", "False"),),
        trial=shown_by(test_evictor.test_a_read_counts_as_use, False, "a table"),
    ),
    Mutant(
        "a read of the own replica is no use",
        "reads from local memory count as use",
        (Edit(NodeState.read_here, "self.note_reads((name,))", "pass"),),
        trial=shown_by(test_evictor.test_a_read_of_the_own_replica_counts_as_use),
    ),
    Mutant(
        "each part of an entry is judged alone",
        "an entry that cannot fit evicts nothing",
        (Edit(Oversize.refused_bytes, "parts_beside(name) or ", ""),),
        trial=shown_by(test_oversize.test_the_smallest_owner_refuses_a_part_for_its_whole_entry),
    ),
    Mutant(
        "an entry is measured against the whole room",
        "an entry that cannot fit evicts nothing",
        (Edit(Oversize._fits, "return staying + needed", "return needed"),),
        trial=shown_by(test_oversize.test_a_value_has_to_fit_beside_the_data_that_stays, True),
    ),
)
