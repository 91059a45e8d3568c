"""Mutants of the health check: one for each rule of readiness."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.failure_detector.vitals import VitalSigns
from dynamokv.protocol.membership.health import judgement as health
from dynamokv.protocol.membership.joining.address_change import AddressChange
from dynamokv.protocol.membership.joining.join_server import JoinServer
from tests.protocol.failure_detector import test_vitals as clocks
from tests.protocol.membership.health import test_health as scenarios
from tests.protocol.membership.joining import test_moved_survivors as moved
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_SERVES: Final = "a host that is ready serves, and counts as an owner"
_STAYS: Final = "a fault elsewhere takes no host out of the load balancer"
_CURES: Final = "the command that the checks name brings the survivors back"

HEALTH: Final = (
    Mutant(
        "a newcomer is ready before it is an owner",
        _SERVES,
        (Edit(health._why_no_owner, "not state.is_arriving", "True"),),
        trial=shown_by(
            scenarios.test_a_newcomer_to_a_ring_that_lacks_copies_is_ready_when_it_owns_all
        ),
    ),
    Mutant(
        "a member that takes over partitions is not ready",
        _STAYS,
        (Edit(health._why_no_owner, "not state.is_arriving", "False"),),
        trial=shown_by(scenarios.test_members_that_take_over_partitions_stay_ready),
    ),
    Mutant(
        "a host is not ready while a majority restarts",
        _STAYS,
        (Edit(health._ready_at, "counted.add(peer)", "pass"),),
        trial=shown_by(scenarios.test_a_member_is_ready_for_as_long_as_calls_wait_for_the_majority),
    ),
    Mutant(
        "one partition without a majority makes all hosts unready",
        _STAYS,
        (Edit(health._ready_at, "all if is_starting else any", "all"),),
        trial=shown_by(scenarios.test_hosts_stay_ready_for_the_partitions_that_have_a_majority),
    ),
    Mutant(
        "a host that starts is ready with some partitions",
        _SERVES,
        (Edit(health._ready_at, "all if is_starting else any", "any"),),
        trial=shown_by(scenarios.test_hosts_stay_ready_for_the_partitions_that_have_a_majority),
    ),
    Mutant(
        "a recycled member waits for members that are lost",
        _STAYS,
        (Edit(health._ready_at, "_was_missed(life, peer)", "False"),),
        trial=shown_by(
            scenarios.test_recycled_members_do_not_wait_for_those_that_the_ring_has_lost
        ),
    ),
    Mutant(
        "a member that has moved does not tell clients",
        _CURES,
        (Edit(AddressChange.tell_client, "not self.correction", "True"),),
        trial=shown_by(moved.test_a_client_recovers_the_ring_through_the_only_one),
    ),
    Mutant(
        "only the leader connects to a survivor that has moved",
        _CURES,
        (Edit(JoinServer.on_join_request, "why_undecidable(self.state)", "False"),),
        trial=shown_by(moved.test_no_survivor_takes_one_that_has_moved_for_lost),
    ),
    Mutant(
        "a host with a fast clock is ready",
        _SERVES,
        (Edit(VitalSigns._on_lead, "message.ahead_ms", "0"),),
        trial=shown_by(clocks.test_a_fast_clock_and_its_repair_are_noticed_without_any_write),
    ),
)
