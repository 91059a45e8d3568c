"""Mutants of reads from a holder's store. Each has a scenario in ``store_scenarios.py``."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.atomic.operation import AtomicOp
from dynamokv.protocol.lease_state.copies import LeasedCopies
from dynamokv.protocol.lease_state.settled import SettledKeys
from dynamokv.protocol.read_leases import comparison, summaries
from dynamokv.protocol.read_leases.comparison import Comparisons
from dynamokv.protocol.read_leases.dispatch import ReadLeases
from tests.simulation import store_scenarios as scenarios
from tests.simulation.mutants.patch import Edit, Mutant
from tests.simulation.mutants.read_leases import when

SETTLED_KEYS: Final = (
    Mutant(
        "a store is current without a comparison",
        "a branch is current once it has equalled that of each grantor",
        (Edit(SettledKeys.__contains__, "self.current.get(partition, 0)", "ALL_BRANCHES"),),
        trial=when(scenarios.a_holder_has_missed_a_write_before_its_leases),
    ),
    Mutant(
        "a comparison ignores differences",
        "a branch that differs is not current",
        (Edit(comparison._equal, "summary.branches[at] != own", "False"),),
        trial=when(scenarios.a_holder_has_missed_a_write_before_its_leases),
    ),
    Mutant(
        "a store stays current under a new generation",
        "writes may have ended without the holder",
        (Edit(SettledKeys.distrust, "self.current.clear()", "pass"),),
        trial=when(scenarios.a_holder_misses_a_write, of_a_new_run=True),
    ),
    Mutant(
        "a comparison outlasts its generations",
        "a comparison counts only if the holder has lost no knowledge since it asked",
        (Edit(Comparisons.on_summary, " or self._losses != self._settled.losses", ""),),
        trial=when(scenarios.a_holder_misses_a_write, while_comparing=True, of_a_new_run=True),
    ),
    Mutant(
        "a key stays settled when it is written",
        "a staged write unsettles its key",
        (Edit(LeasedCopies._on_stage, "self.settled.unsettled[key] = now", "pass"),),
        trial=when(scenarios.only_its_coordinator_has_a_proposal),
    ),
    Mutant(
        "a key stays settled when it is dropped",
        "a missed write unsettles its key",
        (Edit(LeasedCopies.drop_others, "self.settled.unsettled[key] = ", ""),),
        trial=when(scenarios.a_holder_misses_a_write),
    ),
    Mutant(
        "a comparison from before a drop settles the key",
        "a comparison settles only what was unsettled before it began",
        (Edit(SettledKeys.on_compared, "since < began and ", ""),),
        trial=when(scenarios.a_holder_misses_a_write, while_comparing=True),
    ),
    Mutant(
        "a branch with a staged write is compared",
        "a branch with a write under way equals no other",
        (Edit(summaries.summary_of, "state.reader.staged, ", ""),),
        trial=when(scenarios.only_its_coordinator_has_a_proposal, while_comparing=True),
    ),
    Mutant(
        "two equal records are decided",
        "without a grantor that has it settled, an atomic value needs all owners",
        (Edit(Comparisons._conclude, "len(summaries) == len(owners) and ", ""),),
        trial=when(scenarios.two_owners_have_a_write_that_waits_for_the_third),
    ),
    Mutant(
        "a grantor vouches for its unsettled keys",
        "a branch is decided if a grantor has all of it settled",
        (Edit(summaries.summary_of, " & ~unsettled[partition]", ""),),
        trial=when(
            scenarios.two_owners_have_a_write_that_waits_for_the_third, both_hold_leases=True
        ),
    ),
    Mutant(
        "the equal records of all owners are decided",
        "a partition is fenced against proposals that are still on their way",
        (Edit(Comparisons._conclude, "is_fenced(summaries, at)", "True"),),
        trial=when(scenarios.repair_spreads_a_value_that_a_late_proposal_replaces),
    ),
    Mutant(
        "a current atomic key is settled",
        "an atomic key is settled only in a decided branch",
        (Edit(SettledKeys.__contains__, "if is_atomic_row(key):", "if False:"),),
        trial=when(scenarios.repair_spreads_a_value_that_a_late_proposal_replaces),
    ),
    Mutant(
        "a read lets the value of a majority stand",
        "a value of an earlier term is proposed again, unless all owners hold it",
        (Edit(AtomicOp._settle, "len(self.quorum.yes) < len(self.quorum.owners)", "False"),),
        trial=when(scenarios.a_majority_has_a_value_that_was_outbid),
    ),
    Mutant(
        "a store is read by the monotonic clock alone",
        "that clock stands still while a machine is suspended",
        (Edit(LeasedCopies.seconds_left, "min(", "max("),),
        trial=when(scenarios.a_holder_is_suspended),
    ),
    Mutant(
        "a barrier empties only the table",
        "after a barrier, no branch is current",
        (Edit(ReadLeases._on_drop, "self._copies.clear()", "self._copies.table.clear()"),),
        trial=when(scenarios.a_barrier_stands_for_a_missed_write),
    ),
    Mutant(
        "a store shows a cleared value",
        "a value under a clear mark is no copy",
        (Edit(LeasedCopies.get, "clears and has_", "False and has_"),),
        trial=when(scenarios.a_cleared_value_is_still_stored),
    ),
)
