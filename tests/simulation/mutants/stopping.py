"""Mutants of the end of a member's life, and of how late a frame is.

A simulated process stops in one step, and no simulated machine is suspended. So these are shown by
the tests of their rules.
"""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.overload.queue_delay import QueueDelay, _Sender
from tests.protocol import test_requests_while_stopping
from tests.protocol.membership.leaving import test_shutdown
from tests.protocol.overload import test_queue_delay
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

STOPPING: Final = (
    Mutant(
        "copies are taken in after the stop",
        "from its stop on a member takes nothing in",
        (Edit(MemberNode._on_received, "if self.state.closing:", "if False:"),),
        trial=shown_by(test_shutdown.test_a_stopping_replica_refuses_records),
    ),
    Mutant(
        "writes are made after the stop",
        "from its stop on a member coordinates nothing",
        (
            Edit(
                MemberNode._coordinate,
                "if state.refusal or state.closing",
                "if state.refusal",
            ),
        ),
        trial=shown_by(
            test_requests_while_stopping.test_no_request_is_coordinated_after_the_stop, False
        ),
    ),
    Mutant(
        "work in the background goes on after the stop",
        "last words say what is in the store, so nothing changes it after them",
        (
            Edit(MemberNode._on_tick, "if self.state.closing:", "if False:"),
            Edit(MemberNode.next_deadline, "if state.closing:", "if False:"),
        ),
        trial=shown_by(test_requests_while_stopping.test_no_tombstone_is_collected_after_the_stop),
    ),
    Mutant(
        "a clock that stood still is a queue",
        "a deadline is measured from when the frame left, also after a clock stood still",
        (
            Edit(
                _Sender.is_queued,
                "if now - since < STEADY_SECONDS:",
                "if True:",
            ),
        ),
        trial=shown_by(
            test_queue_delay.test_who_is_late_by_the_same_each_time_had_a_clock_that_stood_still
        ),
    ),
    Mutant(
        "a life before measures the frames of this one",
        "every life of a process has another clock",
        (
            Edit(
                QueueDelay.stamped,
                "if sender is None or sender.life != life:",
                "if sender is None:",
            ),
        ),
        trial=shown_by(test_queue_delay.test_another_life_has_another_clock),
    ),
)
