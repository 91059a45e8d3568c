"""Mutants of workers and of direct calls. The rules are those of ``protocol/worker.py``,
``protocol/lost_write.py`` and ``protocol/client.py``."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.client import Attempt, ClientNode
from dynamokv.protocol.lost_write import LostPutLookup
from dynamokv.protocol.worker import WorkerNode
from tests.protocol import test_client, test_lost_write
from tests.simulation.mutants.applications import short_runs
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_TAKEOVERS: Final = {"workers": 2, "budget_ms": 1_500, "latency_us": (100, 1_000), "families": ()}
_DIRECT: Final = {
    "direct_calls": True,
    "operations_per_second": 50.0,
    "seconds": 4.0,
    "families": (("broken links", 3.0), ("pause", 1.0)),
}

WORKERS: Final = (
    Mutant(
        "a worker repeats a lost put without looking",
        "a put that was applied is not repeated",
        (Edit(WorkerNode._send, "call.lost and type(request) is m.PutRequest", "False"),),
    ),
    Mutant(
        "a worker repeats a put that was overwritten",
        "a put is repeated only if its key knows no later write",
        (Edit(LostPutLookup._on_read, "self._may_be_applied(at, record)", "False"),),
    ),
    Mutant(
        "a worker repeats a put that waits for a disk",
        "a barrier comes before the read that finds nothing",
        (Edit(LostPutLookup._on_read, "self._has_barrier and not", "not"),),
        trial=short_runs(**_TAKEOVERS, disk_us=20_000),
    ),
    Mutant(
        "a worker takes any version for its own",
        "a lost put is acknowledged only if it was applied",
        (Edit(LostPutLookup._context_if_applied, "self._is_alike(at, it)", "True"),),
        trial=short_runs(**_TAKEOVERS),
    ),
    Mutant(
        "a majority shows that a put was not applied",
        "a put that one replica has is not repeated",
        (Edit(LostPutLookup._on_read, "self._level != Consistency.ALL", "False"),),
        trial=shown_by(test_lost_write.test_without_an_owner_a_put_is_found_and_never_repeated),
    ),
    Mutant(
        "a put is acknowledged before its repair is durable",
        "a lost put that is acknowledged is on a majority",
        (Edit(LostPutLookup.on_answer, " and self._repaired.issubset(answer.replicas)", ""),),
        trial=shown_by(test_lost_write.test_a_barrier_of_other_replicas_does_not_show_the_repair),
    ),
    Mutant(
        "a worker repeats a put whose delete may be forgotten",
        "an empty key proves nothing after the grace period",
        (Edit(LostPutLookup._on_read, ">= state.settings.tombstone_grace", "< 0"),),
        trial=shown_by(test_lost_write.test_absence_proves_nothing_once_a_delete_may_be_forgotten),
    ),
    Mutant(
        "a worker says that a lost put was not applied",
        "a write whose member was lost is indeterminate",
        (Edit(WorkerNode._on_member_lost, "call.lost or call.sent", "False"),),
        trial=short_runs(**_TAKEOVERS),
    ),
    Mutant(
        "a lost direct call is a new call",
        "a put that was sent past the core is looked up too",
        (Edit(WorkerNode.request, "    if is_lost:", "    if False:"),),
        trial=short_runs(**_TAKEOVERS, direct_calls=True, operations_per_second=50.0),
    ),
    Mutant(
        "a lost attempt counts as never sent",
        "a direct put whose line broke is not sent to another owner",
        (Edit(ClientNode.lose, "untouched=False", "untouched=True"),),
        trial=short_runs(**_DIRECT),
    ),
    Mutant(
        "the core does not wait for the owner of an attempt",
        "the core handles the answer of a direct call as that of its own request",
        (Edit(Attempt.full, "self.owners[:1], self.owners[1:]", "[], self.owners[1:]"),),
        trial=shown_by(test_client.test_a_write_whose_attempt_is_refused_goes_to_the_next_owner),
    ),
    Mutant(
        "an attempt that is handed over has no deadline",
        "a direct call ends with its timeout",
        (Edit(Attempt.__init__, "self.deadline = now + ", "self.deadline = now + 9 + "),),
        trial=short_runs(**_DIRECT),
    ),
)
