"""Mutants of the rules that keep a site one ring while it grows, shrinks and restarts."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.membership.joining.seed_check import SeedCheck
from dynamokv.protocol.membership.joining.seeker import Seeker
from dynamokv.protocol.membership.joining.yielding import Yielding
from tests.protocol.membership.joining import test_no_second_ring as starts
from tests.protocol.membership.joining import test_seed_check as checks
from tests.protocol.membership.joining import test_yielding as yields
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_ONE_RING: Final = "no routine operation founds a second ring"
_UNWRITTEN: Final = "only a ring that has never acknowledged a write yields"

GROWTH: Final = (
    Mutant(
        "a host that has left founds a ring",
        _ONE_RING,
        (Edit(Seeker.__init__, " or bool(settings.former_ring)", ""),),
        trial=shown_by(
            starts.test_hosts_that_have_left_wait_for_the_last_member, starts.LISTED, "n3:1", "n1"
        ),
    ),
    Mutant(
        "a founder does not wait out a recycled worker",
        _ONE_RING,
        (Edit(seeds.settle_seconds, "RECYCLE_SECONDS", "CALL_SECONDS"),),
        trial=shown_by(
            starts.test_newcomers_wait_for_an_only_member_whose_worker_is_replaced, starts.LISTED, 2
        ),
    ),
    Mutant(
        "a silent ring counts as gone",
        _ONE_RING,
        (Edit(Seeker._ring_is_gone, "> lately", "< inf"),),
        trial=shown_by(
            starts.test_a_silent_ring_is_waited_for_until_empty_hosts_have_its_addresses
        ),
    ),
    Mutant(
        "the successor of a seed is not called",
        _ONE_RING,
        (Edit(SeedCheck.tick, " and peer in self.state.member_ids_up()", ""),),
        trial=shown_by(checks.test_a_seed_of_this_ring_is_asked_again_when_its_member_goes_away),
    ),
    Mutant(
        "a written ring yields",
        _UNWRITTEN,
        (Edit(Yielding.stays, " or self._has_traces()", ""),),
        trial=shown_by(yields.test_two_written_rings_both_stay),
    ),
    Mutant(
        "a ring yields under a write",
        _UNWRITTEN,
        (Edit(Yielding.stays, " or self.is_writing()", ""),),
        trial=shown_by(yields.test_a_write_that_has_no_row_yet_is_a_veto),
    ),
    Mutant(
        "one vote lets a ring yield",
        _UNWRITTEN,
        (Edit(Yielding._decide, "self._others() <= ", ""),),
        trial=shown_by(yields.test_it_needs_the_vote_of_every_member),
    ),
    Mutant(
        "a vote to yield outlasts its seal",
        _UNWRITTEN,
        (Edit(Yielding.on_step, ">= self._attempt_ends", ">= inf"),),
        trial=shown_by(yields.test_a_late_vote_does_not_count),
    ),
    Mutant(
        "a member that agrees to yield serves on",
        _UNWRITTEN,
        (Edit(Yielding.on_step, "self._seal()", "pass"),),
        trial=shown_by(yields.test_a_sealed_member_takes_no_write_until_its_seal_lapses),
    ),
    Mutant(
        "a sealed member fails its calls at once",
        "no call fails while a ring yields",
        (Edit(Yielding._seal, "self.state.member_ids", "()"),),
        trial=shown_by(yields.test_a_call_waits_for_the_decision),
    ),
    Mutant(
        "two rings yield to each other",
        "one of two rings stays",
        (Edit(Yielding.on_rival, "is_weaker and ", ""),),
        trial=shown_by(yields.test_of_two_unwritten_rings_exactly_one_yields),
    ),
)
