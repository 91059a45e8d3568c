"""Mutants of the retries of calls. Each is shown by the test of its rule."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol import lost_write
from dynamokv.protocol.coordinator import forward, retransmission, retries
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.retransmission import Retransmission
from tests.protocol import test_lost_write
from tests.protocol.coordinator import (
    test_fallback_replicas,
    test_get_restarts,
    test_put_restarts,
    test_retransmission,
)
from tests.protocol.coordinator import test_retries as tests
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

RETRIES: Final = (
    Mutant(
        "no call waits",
        "a call waits for owners that restart",
        (Edit(retries.next_attempt, "if has_time and", "if False and"),),
        trial=shown_by(tests.test_calls_of_every_kind_and_process_wait_for_a_restart),
    ),
    Mutant(
        "calls wait throughout an outage",
        "once an outage has lasted, calls fail at once",
        (Edit(retries.is_recent, "state.settings.restart_seconds", "inf"),),
        trial=shown_by(
            tests.test_calls_wait_within_their_timeout_and_not_at_all_once_the_outage_has_lasted
        ),
    ),
    Mutant(
        "any restart lets calls wait",
        "no call waits for an owner that has been away for long",
        (Edit(retries.may_recover, "(state.up | changed)", "set(state.member_ids)"),),
        trial=shown_by(
            tests.test_no_call_waits_for_an_owner_that_is_long_gone_because_another_comes
        ),
    ),
    Mutant(
        "an uncertain put is retried",
        "a put that may have been applied never begins again",
        (
            Edit(retries.Retries.on_failed, "failure.code not in NOT_SERVED", "False"),
            Edit(retries.Retries.release, "failure.code in NOT_SERVED", "True"),
        ),
        trial=shown_by(tests.test_a_put_that_may_have_been_applied_does_not_begin_again),
    ),
    Mutant(
        "any timer hedges a put",
        "a put that has waited for a link goes to one coordinator only",
        (Edit(forward.ForwardOp.on_timer, "type(self.request) not in _HEDGED", "False"),),
        trial=shown_by(tests.test_a_put_that_has_waited_for_its_link_is_not_hedged),
    ),
    Mutant(
        "a put ends with the owner that it needs",
        "a put under way waits for owners that restart",
        (Edit(PutOp._pause, "if not turn or", "if True or"),),
        trial=shown_by(tests.test_a_put_under_way_sends_the_same_version_to_the_owner_that_returns),
    ),
    Mutant(
        "a put is restarted beside its next attempt",
        "a forwarded put is at one coordinator at a time",
        (Edit(PendingRequests.fail, "self.outdated.pop(id, None)", "pass"),),
        trial=shown_by(
            tests.test_a_put_that_a_former_owner_has_refused_before_it_closed_goes_on_once
        ),
    ),
    Mutant(
        "a read counts its owners before it sorts them",
        "the first requests of a read can reach its level, also in a joint move",
        (Edit(GetOp.start, "missing = quorum.missing((), self.spare)", "pass"),),
        trial=shown_by(
            test_get_restarts.test_in_a_joint_move_enough_owners_are_asked_whichever_are_slow
        ),
    ),
    Mutant(
        "a lost answer is waited for",
        "a question that a healthy member has not answered is sent again",
        (Edit(Retransmission.upkeep, "for id in stalled", "for id in ()"),),
        trial=shown_by(test_retransmission.test_calls_outlive_the_loss_of_their_answers),
    ),
    Mutant(
        "a forwarded write is retransmitted",
        "a coordinator gets a write once",
        (Edit(retransmission._may_repeat, "not is_write(message)", "True"),),
        trial=shown_by(test_retransmission.test_a_forwarded_write_is_not_sent_again),
    ),
    Mutant(
        "a paused put asks no fallback replica",
        "a sloppy put outlives owners that go while it is under way",
        (Edit(PutOp._may_win, "if self.sloppy and", "if False and"),),
        trial=shown_by(
            test_fallback_replicas.test_owners_that_go_during_a_put_get_fallback_replicas_too
        ),
    ),
    Mutant(
        "a put is lost with a coordinator that stops",
        "a worker looks up a put whose coordinator has stopped in order",
        (Edit(lost_write.is_lost_put, "answer.detail == STOPPED", "False"),),
        trial=shown_by(test_lost_write.test_a_put_outlives_a_coordinator_that_stops),
    ),
    Mutant(
        "an owner that leaves coordinates puts",
        "a put passes over an owner that is about to give its key up",
        (Edit(forward.route, "owner not in owners.next_owners", "False"),),
        trial=shown_by(test_put_restarts.test_a_put_is_forwarded_to_an_owner_that_stays),
    ),
)
