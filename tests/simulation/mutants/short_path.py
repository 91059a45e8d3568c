"""Mutants of the write in one round trip. The rules are those of ``short_path/``."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.lease_state.answers import HeldAnswers
from dynamokv.protocol.short_path.roles import ShortPath
from dynamokv.protocol.short_path.submitted import SubmittedWrite
from tests.protocol.coordinator import test_put
from tests.protocol.short_path import test_roles as tests
from tests.simulation import round_trip_scenarios as scenarios
from tests.simulation.mutants.patch import Edit, Mutant, shown_by
from tests.simulation.mutants.read_leases import when

_CONFIRMS_AT_ONCE: Final = Edit(
    ShortPath.coordinate_for, "delayed(state, caller, proposal, effects)", "effects"
)

SHORT_PATH: Final = (
    Mutant(
        "the caller's member waits for no holder",
        "the member that answers a write waits for the holders",
        (Edit(ShortPath.count, "yes, write.owners,", "write.owners, write.owners,"),),
        trial=when(scenarios.a_holder_hears_nothing_of_the_write),
    ),
    Mutant(
        "a late write waits for no holder",
        "the member that answers a write waits for the holders",
        (Edit(SubmittedWrite._finish, "self.yes, awaited", "self.owners, awaited"),),
        trial=shown_by(tests.test_the_callers_member_waits_for_a_holder, "", True),
    ),
    Mutant(
        "the disk of the caller's member ends the wait for its borrowers",
        "an answer waits for the member's own recalls of its keys",
        (Edit(HeldAnswers.on_reply, " or holder == self._state.node_id", ""),),
        trial=when(scenarios.a_borrower_of_the_callers_member_is_frozen_and_its_disk_is_late),
    ),
    Mutant(
        "the coordinator confirms past a holder that goes without the caller's member",
        "the other owners wait for a holder in the place of an owner that it goes without",
        (_CONFIRMS_AT_ONCE,),
        trial=when(scenarios.a_holder_goes_without_the_callers_member),
    ),
    Mutant(
        "the coordinator confirms before its recalls have ended",
        "a lender recalls a key before it confirms a write of it",
        (_CONFIRMS_AT_ONCE,),
        trial=when(scenarios.a_borrower_of_the_coordinator_is_frozen),
    ),
    Mutant(
        "the caller's member keeps the copy of a write that it lacks",
        "a member that answers a write without having stored it drops its own copy",
        (Edit(SubmittedWrite._finish, "if state.node_id not in self.yes:", "if False:"),),
        trial=when(scenarios.the_callers_member_does_not_store_the_write),
    ),
    Mutant(
        "a write is decided without its coordinator",
        "the majority of a proposal includes the coordinator",
        (Edit(ShortPath.count, "owner == write.coordinator or", "True or"),),
        trial=shown_by(tests.test_a_majority_without_the_coordinator_is_not_enough, False),
    ),
    Mutant(
        "a late write is decided without its coordinator",
        "the majority of a proposal includes the coordinator",
        (Edit(SubmittedWrite._settle, "if self.coordinator not in yes:", "if not yes:"),),
        trial=shown_by(tests.test_a_majority_without_the_coordinator_is_not_enough, True),
    ),
    Mutant(
        "a write is decided by its coordinator alone",
        "a write needs a majority",
        (Edit(ShortPath.count, "bool(yes) and", "True and"),),
        trial=shown_by(test_put.test_the_local_write_alone_does_not_reply_at_quorum),
    ),
    Mutant(
        "the sweep finds no late write",
        "a write without a timer ends at its deadline",
        (Edit(PendingRequests._sweep, "self.full_operation(id)", "pass"),),
        trial=shown_by(
            tests.test_a_write_needs_no_timer_until_it_is_late_and_then_ends_at_its_deadline,
            "caller",
            5000,
        ),
    ),
    Mutant(
        "a write that leaves the short path gets no timer",
        "a write without a timer ends at its deadline",
        (Edit(PendingRequests.full_operation, "self._set_timer(fast.turn, id)", "pass"),),
        trial=shown_by(tests.test_a_write_that_leaves_the_short_path_early_keeps_its_deadline),
    ),
    Mutant(
        "a late write is decided by its coordinator alone",
        "a proposal needs a majority",
        (Edit(SubmittedWrite._settle, "if len(yes) < MAJORITY:", "if False:"),),
        trial=shown_by(tests.test_the_coordinator_and_any_other_owner_are_enough, "third", True),
    ),
    Mutant(
        "a refusal after the proposal passes for an untouched key",
        "a write that was proposed is only sent again as a repetition",
        (Edit(SubmittedWrite.on_failure, "if self.proposal or self.yes:", "if False:"),),
        trial=shown_by(
            tests.test_a_refusal_after_the_proposal_does_not_mean_that_nothing_was_applied
        ),
    ),
    Mutant(
        "the third owner restarts a submitted write",
        "only the refusal of its coordinator shows that a write was not applied",
        (Edit(PendingRequests.refresh, "and peer not in operation.asked", "and False"),),
        trial=shown_by(tests.test_later_owners_at_the_third_owner_begin_no_second_first_attempt),
    ),
)
