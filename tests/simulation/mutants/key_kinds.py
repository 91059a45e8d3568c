"""Mutants with which a range skips or revives an item, or a counter miscounts."""

from __future__ import annotations

from typing import Final

from tests.simulation.mutants.patch import Edit, Mutant

KEY_KINDS: Final = (
    Mutant(
        "a range shows keys without reading them",
        Edit(
            "dynamokv.api.ordered.ranges:RangePages.keys",
            " if key not in gone",
            "",
        ),
        "ordered",
    ),
    Mutant(
        "a page skips its read",
        Edit(
            "dynamokv.protocol.coordinator.range_listing:RangeAnswers.union",
            "certain = set.intersection(",
            "certain = set.union(",
        ),
        "ordered",
    ),
    Mutant(
        "a page ends with the longest answer",
        Edit(
            "dynamokv.protocol.coordinator.range_listing:RangeAnswers.union",
            "if reverse else min(",
            "if not reverse else min(",
        ),
        "protocol/coordinator/test_range_listing.py::test_the_union_ends_where_the_shortest_answer_ends",
    ),
    Mutant(
        "a page of dead rows ends the range",
        Edit(
            "dynamokv.api.ordered.ranges:RangePages._list",
            "if reply.cursor:",
            "if reply.cursor and reply.sort_keys:",
        ),
        "ordered",
    ),
    Mutant(
        "an owner in doubt lists a range",
        Edit(
            "dynamokv.protocol.repair.recovery.abstention:_relies_on_this_copy",
            "kind in _ALWAYS_REFUSED",
            "kind in _ALWAYS_REFUSED - {m.FetchRange}",
        ),
        "ordered",
    ),
    Mutant(
        "a holder lists alone after a missed write",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.settled:SettledKeys.has_every_write",
            "in self.missed",
            "in ()",
        ),
        "ordered",
    ),
    Mutant(
        "a holder lists atomic items alone whose writes are not chosen yet",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.leased_records:LeasedCopies.are_all_settled",
            "in self.settled.unsettled",
            "in ()",
        ),
        "protocol/coordinator/test_range_listing.py::test_a_lease_holder_lists_atomic_items_alone_only_if_all_are_settled",
    ),
    Mutant(
        "a holder lists alone after its lease",
        Edit(
            "dynamokv.protocol.extensions.leases.holder.reads:LocalReads.may_list_alone",
            " and copies.seconds_left() > 0",
            "",
        ),
        "ordered",
    ),
    Mutant(
        "a gap hides a later write",
        Edit(
            "dynamokv.runtime.commits.commit_queue:CommitQueue._outcomes",
            "self._gaps.split(self.staged)",
            "pass",
        ),
        "ordered",
    ),
    Mutant(
        "a gap hides an ingested table",
        Edit(
            "dynamokv.runtime.commits.commit_queue:CommitQueue.add_task",
            "self._gaps.forget(*changed)",
            "pass",
        ),
        "runtime/commits/test_gaps.py::test_no_gap_hides_a_row",
    ),
    Mutant(
        "an outdated walk adds a gap",
        Edit("dynamokv.runtime.commits.gaps:Gaps._learn", "token is not self.learner", "False"),
        "runtime/commits/test_gaps.py::test_no_gap_hides_a_row",
    ),
    Mutant(
        "a counter folds without a horizon",
        Edit(
            "dynamokv.protocol.coordinator.counters:CounterWrite._fold",
            "self._horizon",
            "self._next_time()",
        ),
        "ordered",
    ),
    Mutant(
        "an open share is folded",
        Edit(
            "dynamokv.protocol.coordinator.counters:CounterWrite._fold",
            "parts.closes(it) < horizon",
            "it.dot.time < horizon",
        ),
        "ordered",
    ),
    Mutant(
        "a closed share is raised",
        Edit(
            "dynamokv.protocol.coordinator.counters:CounterWrite.increment",
            "time < parts.closes(last) and ",
            "",
        ),
        "ordered",
    ),
    Mutant(
        "an increment keeps the expiry of a stale copy",
        Edit(
            "dynamokv.protocol.coordinator.put:PutOp._reply",
            "self.writes.counters",
            "False",
        ),
        "protocol/coordinator/test_counter_expiry.py",
    ),
    Mutant(
        "a base from before a reset counts",
        Edit("dynamokv.records.counters:CounterParts.sums", " if base.cut >= self.cut", ""),
        "protocol/coordinator/test_counters.py::test_a_concurrent_fold_does_not_undo_a_reset",
    ),
    Mutant(
        "a share brings back what was reset",
        Edit("dynamokv.records.counters:CounterParts.sums", " - self.offset_of(share)", ""),
        "ordered",
    ),
)
