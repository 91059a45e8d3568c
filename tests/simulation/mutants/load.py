"""Mutants of the rules of overload.

They cost work, memory and time, and no history shows that. So each brings a scenario of its own
(``strain.py``), which takes the place of seeds.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any, Final
from unittest.mock import patch

from dynamokv import limits
from dynamokv.protocol.coordinator import pending, read_repair
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.overload.admission import Admission
from dynamokv.protocol.overload.answer_times import AnswerTimes
from dynamokv.protocol.overload.background_rate import BackgroundRate
from dynamokv.protocol.overload.credit import Credit
from dynamokv.protocol.overload.hedging import Hedging
from dynamokv.protocol.overload.queue_delay import QueueDelay
from dynamokv.protocol.overload.retry_budget import RetryBudget
from dynamokv.runtime.calls.batcher import Batcher
from dynamokv.runtime.calls.call_queue import CallQueue
from dynamokv.runtime.calls.queue_order import QueueOrder
from dynamokv.wire.context import NOTHING_SEEN
from tests.protocol.coordinator import test_fast_path, test_get
from tests.protocol.overload import (
    test_admission,
    test_answer_times,
    test_credit,
    test_hedging,
    test_queue_delay,
)
from tests.runtime.calls import test_batcher, test_call_queue
from tests.simulation import overload_trials
from tests.simulation.mutants.patch import Edit, Mutant, Trial, shown_by


def with_few_at_once(test: Callable[..., None], *arguments: Any) -> Trial:
    """``shown_by`` for a test of the call queue, with the window that its fixture sets."""

    @wraps(test)
    def patched() -> None:
        with patch.object(limits, "CALLS_AT_ONCE", test_call_queue.AT_ONCE):
            test(*arguments)

    return shown_by(patched)


LOAD: Final = (
    Mutant(
        "bytes under way are not bounded",
        "requests are let in by count and by bytes",
        (
            Edit(
                Admission.refusal,
                "if self.bytes + size > self._bytes_max:",
                "if False:",
            ),
        ),
        trial=overload_trials.large_values,
    ),
    Mutant(
        "a light load is shed while the ring changes",
        "a hand-over costs no request",
        (Edit(pending._sheds_load, "not is_changing", "True"),),
        trial=shown_by(
            test_queue_delay.test_a_node_that_is_busy_with_a_change_of_the_ring_takes_a_light_load
        ),
    ),
    Mutant(
        "a deadline of the fast path sets no timer",
        "a request is hedged and ended on time, also in an idle member",
        (Edit(pending.PendingRequests.enter, "state.idle_until = turn", "pass"),),
        trial=shown_by(test_fast_path.test_a_deadline_on_the_fast_path_ends_the_idle_time),
    ),
    Mutant(
        "credit is never taken",
        "what a linked but silent peer is sent is bounded",
        (Edit(Credit.take_from, "window.questions[id] = question", "pass"),),
        trial=overload_trials.one_is_silent,
    ),
    Mutant(
        "credit never comes back",
        "an answer gives back the credit of its question",
        (
            Edit(
                Credit.give_back,
                "window.questions.pop(id, None)",
                "window.questions.get(id)",
            ),
        ),
        trial=overload_trials.one_is_silent,
    ),
    Mutant(
        "credit comes back with time",
        "a silent peer still holds what it was sent",
        (Edit(Credit.has_room, "now >= self._windows[peer].next_probe", "True"),),
        trial=overload_trials.one_is_silent,
    ),
    Mutant(
        "work goes on past its deadline",
        "a request that is over when it is read is refused without any work",
        (Edit(QueueDelay.is_over, "sender.age_ms > budget_ms", "False"),),
        trial=overload_trials.one_was_held_for_long,
    ),
    Mutant(
        "a queue that stands is no reason to refuse",
        "a member that does not keep up refuses to coordinate, so that what it took is in time",
        (Edit(QueueDelay.is_behind, "late_since is not None and", "False and"),),
        trial=overload_trials.three_times_too_much,
    ),
    Mutant(
        "hedges have no budget",
        "extra reads are a tenth of the reads",
        (
            Edit(
                GetOp.on_timer,
                "state.load.hedging.budget.spend(min(missing, len(self.spare)))",
                "min(missing, len(self.spare))",
            ),
        ),
        trial=overload_trials.everybody_is_slow,
    ),
    Mutant(
        "who owes answers is asked first all the same",
        "a peer that owes answers for long is asked last",
        (
            Edit(
                GetOp.start,
                "(credit.is_behind(owner, late, now), owner in state.slow)",
                "owner in state.slow",
            ),
        ),
        trial=shown_by(test_hedging.test_who_owes_an_answer_for_long_is_asked_last),
    ),
    Mutant(
        "a lagging peer is asked as often as any other",
        "a read prefers the owners that have lately answered soonest",
        (Edit(AnswerTimes.answered, "seconds > recent.late", "False"),),
        trial=shown_by(test_answer_times.test_reads_rotate_evenly_over_the_owners_that_do_not_lag),
    ),
    Mutant(
        "a lag never expires",
        "a peer that was slow is tried again",
        (Edit(AnswerTimes.laggards, "now < expires", "True"),),
        trial=shown_by(
            test_answer_times.test_a_get_that_tries_a_slow_coordinator_again_is_hedged_early
        ),
    ),
    Mutant(
        "early hedges take the whole budget",
        "half of the hedging budget is kept for a peer that freezes",
        (Edit(Hedging.early, "self.budget.tokens < EARLY_TOKENS", "False"),),
        trial=shown_by(
            test_answer_times.test_early_hedges_leave_half_of_the_budget_for_a_frozen_peer
        ),
    ),
    Mutant(
        "who lost an answer is never asked again",
        "an answer that is due for very long counts as lost, and its owner is tried again",
        (
            Edit(
                Credit.is_behind,
                "if now < window.questions[id][2] + limits.ANSWER_LOST_SECONDS:",
                "if now:",
            ),
        ),
        trial=shown_by(test_get.test_an_owner_with_a_lost_answer_is_asked_before_a_slow_one),
    ),
    Mutant(
        "retries have no budget",
        "requests go on from an overloaded owner in one of ten cases",
        (Edit(ForwardOp.on_reply, "not state.load.retries.spend(1)", "False"),),
        trial=overload_trials.everybody_is_full,
    ),
    Mutant(
        "a budget is never spent",
        "extra work is a share of the work",
        (Edit(RetryBudget.spend, "self.tokens -= granted", "pass"),),
        trial=overload_trials.everybody_is_full,
    ),
    Mutant(
        "background ignores pressure",
        "background work yields while the event loop is late",
        (Edit(BackgroundRate._next_share, "if is_hindered or (", "if False and ("),),
        trial=overload_trials.repair_under_pressure,
    ),
    Mutant(
        "reads repair as fast as they find something",
        "all background work asks for its bytes",
        (
            Edit(
                read_repair.repair,
                "if state.load.background_rate.take(now, size, len(keys)):",
                "if True:",
            ),
        ),
        trial=overload_trials.repair_under_pressure,
    ),
    Mutant(
        "new calls never go first",
        "a spike leaves new calls quick",
        (Edit(QueueOrder.end_interval, "self.new_first = True", "pass"),),
        trial=with_few_at_once(
            test_call_queue.test_new_calls_overtake_gathered_ones_which_stay_in_order
        ),
    ),
    Mutant(
        "new calls go first in a closed loop",
        "no caller starves while others go round",
        (Edit(QueueOrder.end_interval, "starves and", "False and"),),
        trial=with_few_at_once(
            test_call_queue.test_none_of_many_callers_starves_while_the_others_go_round, False
        ),
    ),
    Mutant(
        "a write overtakes a queued write of its key",
        "writes of one key keep their order",
        (Edit(CallQueue._writes_before, "queued.keys().isdisjoint(names)", "True"),),
        trial=with_few_at_once(
            test_call_queue.test_no_call_overtakes_a_write_of_its_key_and_none_is_left, 0
        ),
    ),
    Mutant(
        "a new call lends no turn",
        "a deferred write does not defer the new calls of its key",
        (Edit(CallQueue._lend_turn, "if not first.ahead:", "if False:"),),
        trial=with_few_at_once(
            test_call_queue.test_a_new_call_takes_along_the_deferred_write_that_it_waits_for
        ),
    ),
    Mutant(
        "a replaced put gets the context of the later one",
        "a context covers only what its caller has seen",
        (Edit(CallQueue.call_ended, "type(reply) is m.PutDone", "False"),),
        trial=with_few_at_once(
            test_call_queue.test_a_replaced_put_gets_the_answer_of_the_later_one_without_its_context,
            test_call_queue.DONE,
            test_call_queue.DONE._replace(contexts=[NOTHING_SEEN]),
        ),
    ),
    Mutant(
        "a lane has no calls of its own",
        "calls that wait for absent owners hold up no others",
        (Edit(CallQueue._may_start, "lane.in_flight >= own", "True"),),
        trial=with_few_at_once(
            test_call_queue.test_a_lane_has_calls_of_its_own_beside_a_full_window
        ),
    ),
    Mutant(
        "requests at ONE have no reserve",
        "requests that wait for absent owners cannot take all places",
        (Edit(pending.PendingRequests.start, "admission.fits_reserve(request, size)", "False"),),
        trial=shown_by(
            test_admission.test_requests_that_wait_for_other_owners_leave_room_for_those_at_one
        ),
    ),
    Mutant(
        "an owner that waits for others counts as silent",
        "calls at ONE go to the owner that answers",
        (Edit(Credit.is_silent, "asked < window.answered", "False"),),
        trial=shown_by(test_credit.test_who_has_answered_a_later_request_is_not_silent),
    ),
    Mutant(
        "single requests pile up at the owners",
        "calls collect behind unanswered requests of their kind",
        (Edit(Batcher._must_wait, "< REQUESTS_MAX", ">= 0"),),
        trial=shown_by(
            test_batcher.test_calls_that_come_one_by_one_collect_behind_unanswered_requests,
            "answer",
        ),
    ),
    Mutant(
        "a put passes the unanswered puts of its keys",
        "writes of one key keep their order",
        (Edit(ForwardOp.start, "key=ahead.__contains__", "key=bool"),),
        trial=shown_by(test_answer_times.test_a_put_follows_the_unanswered_puts_of_its_keys),
    ),
    Mutant(
        "a lent turn is not passed on",
        "a key with several queued writes gets its turns in a spike",
        (Edit(CallQueue._leave, "max(lent, default=other.since)", "0.0"),),
        trial=with_few_at_once(test_call_queue.test_a_busy_key_gets_its_turns_in_a_spike),
    ),
)
