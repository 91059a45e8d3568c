"""Mutants of leases that go without an owner. Their scenarios are in ``absence_scenarios.py``."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.lease_state.copies import LeasedCopies
from dynamokv.protocol.lease_state.grants import Grants
from dynamokv.protocol.read_leases import confirmations
from dynamokv.protocol.read_leases.holder import LeaseHolder
from tests.protocol.read_leases import test_confirmations
from tests.simulation import absence_scenarios as scenarios
from tests.simulation.mutants.patch import Edit, Mutant, shown_by
from tests.simulation.mutants.read_leases import when

ABSENT_OWNERS: Final = (
    Mutant(
        "a grantor confirms to the absent owner at once",
        "a grantor waits for the holder in the place of the absent owner",
        (Edit(confirmations.delayed, "peer in state.leases.grants.left_out or ", ""),),
        trial=when(scenarios.the_absent_owner_writes, is_atomic=True),
    ),
    Mutant(
        "the fast path ignores who is left out",
        "confirmations wait on both paths",
        (Edit(confirmations.is_needed, "state.leases.grants.left_out or ", ""),),
        trial=when(scenarios.the_absent_owner_writes),
    ),
    Mutant(
        "only the confirmations of writes wait",
        "the answer to a claim lets its coordinator show a value",
        (Edit(confirmations.guarded, "in _QUESTIONS", "in _QUESTIONS[:3]"),),
        trial=when(scenarios.the_absent_owner_reads_a_write_that_waits),
    ),
    Mutant(
        "a restart forgets who was left out",
        "an assumed lease goes without each other owner",
        (Edit(Grants.assume, "frozenset(self.leases) - {holder}", "frozenset()"),),
        trial=when(scenarios.the_only_grantor_restarts),
    ),
    Mutant(
        "a lease counts when another owner is left out",
        "a grant counts only if its grantor knows who is left out",
        (Edit(LeaseHolder._ask, "self._forget(self._grantors)", "pass"),),
        trial=when(scenarios.the_grantor_does_not_hear_who_is_left_out),
    ),
    Mutant(
        "a lease without an owner is granted past the log",
        "the holder finds the writes that were accepted before its lease",
        (Edit(Grants.on_request, "if lease.barrier:", "if False:"),),
        trial=when(scenarios.the_grantor_is_storing_a_write_of_the_absent_owner),
    ),
    Mutant(
        "a read with the absent owner makes a copy",
        "that owner may be about to store a write for which the grantors have waited",
        (Edit(LeasedCopies.after_read, " and self.without.isdisjoint(quorum)", ""),),
        trial=when(scenarios.the_absent_owner_answers_a_read_before_it_stores_its_write),
    ),
    Mutant(
        "one grantor is always enough",
        "a holder and its grantors are a majority",
        (Edit(LeaseHolder._can_spare, "2 * len(rest) >= len(owners)", "bool(rest)"),),
        trial=when(scenarios.most_owners_are_away),
    ),
    Mutant(
        "a holder keeps its copies at a barrier of the absent owner",
        "the two may be the whole quorum of that barrier",
        (Edit(LeasedCopies._on_stage, "if self.without and", "if False and"),),
        trial=shown_by(test_confirmations.test_a_barrier_of_the_absent_owner_drops_all_copies),
    ),
)
