"""Mutants of read leases. The rules are those of ``protocol/read_leases``.

A scenario plays the schedule in which the rule is needed (``lease_scenarios.py``). The two mutants
of lost writes have a unit test instead: a member in doubt counts in no quorum, so its copies are
wrong only where a quorum read was wrong before the loss was noticed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Final

from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.lease_state.answers import HeldAnswers
from dynamokv.protocol.lease_state.copies import LeasedCopies
from dynamokv.protocol.lease_state.grants import GrantedLease, Grants
from dynamokv.protocol.lease_state.leases import Leases
from dynamokv.protocol.membership import request_gate
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.range_transfer.copies import PartitionCopies
from dynamokv.protocol.read_leases.dispatch import ReadLeases
from dynamokv.protocol.read_leases.holder import LeaseHolder
from dynamokv.protocol.read_leases.replies import _records, reply_from
from dynamokv.protocol.short_path.roles import ShortPath
from dynamokv.runtime.read_table.table import TableReader
from dynamokv.testing.simulation.cluster import Cluster
from tests.protocol.coordinator import test_touch
from tests.protocol.read_leases import test_holder
from tests.simulation import lease_scenarios as scenarios
from tests.simulation import store_scenarios
from tests.simulation.leased_ring import WrongAnswer
from tests.simulation.mutants.patch import Edit, Mutant, Trial, shown_by


@cache
def when(scenario: Callable[..., None], **options: Any) -> Trial:
    """A trial of a scenario. Only a wrong answer counts, and no other error."""

    def in_a_scenario(_seed: int) -> tuple[str, list[str]]:
        try:
            scenario(**options)
        except WrongAnswer as wrong:
            return scenario.__name__, [f"when {scenario.__name__}: {wrong}"]
        return scenario.__name__, []

    return in_a_scenario


_LOSS: Final = shown_by(
    test_holder.test_a_member_that_finds_a_loss_drops_its_copies_and_returns_its_leases
)

_ANSWERS: Final = (
    Mutant(
        "a put on the short path waits for no holder",
        "a write is answered when each holder has confirmed it, or its lease has ended",
        (Edit(ShortPath.count, "(keys, message.records,", "((), message.records,"),),
        trial=when(scenarios.a_holder_is_cut_off_from_the_writer),
    ),
    Mutant(
        "a put waits for no holder",
        "a write is answered when each holder has confirmed it, or its lease has ended",
        (Edit(PutOp._finish, "if is_seen and", "if False and"),),
        trial=when(scenarios.a_holder_is_cut_off_from_the_writer, fast_path=False),
    ),
    Mutant(
        "no answer waits for a holder",
        "an atomic write waits for the holders too",
        (Edit(HeldAnswers.answer, "if not leases:", "if True:"),),
        trial=when(scenarios.a_holder_is_cut_off_from_the_writer, is_atomic=True),
    ),
    Mutant(
        "a write waits for the holders of its start",
        "the leases that count are those at the moment of the quorum",
        (
            Edit(
                HeldAnswers.answer,
                "if not leases:",
                "if all(it.began > operation.began for it in leases.values()):",
            ),
            Edit(
                GrantedLease.__init__,
                "self.takes_notices = False",
                "self.takes_notices, self.began = False, until",
            ),
        ),
        trial=when(scenarios.a_lease_begins_during_a_write),
    ),
    Mutant(
        "an atomic read waits for no holder",
        "no member shows a new value while a holder can show the old one",
        (Edit(HeldAnswers.answer, "if not leases:", "if not leases or shown.is_read:"),),
        trial=when(scenarios.a_write_that_waits_is_read),
    ),
    Mutant(
        "a refused compare-and-set waits for no holder",
        "a refusal shows a value, like a read",
        (
            Edit(
                HeldAnswers.answer,
                "if not leases:",
                "if not leases or not (shown.is_read or getattr(message, 'applied', True)):",
            ),
        ),
        trial=when(scenarios.a_write_that_waits_makes_another_one_fail),
    ),
    Mutant(
        "any answer of a holder confirms",
        "a holder confirms by having the very record, or by dropping its copy",
        (Edit(HeldAnswers.on_reply, "kind in CONFIRMING and ", ""),),
        trial=when(scenarios.a_write_that_waits_is_read),
    ),
    Mutant(
        "a holder that does not confirm is renewed",
        "the wait for a holder ends with its lease",
        (Edit(ReadLeases._on_request, "self._answers.is_overdue(holder, now)", "False"),),
        trial=when(scenarios.a_holder_gets_nothing_but_its_leases),
    ),
    Mutant(
        "any member coordinates a touch",
        "only an owner knows the holders, so any other member would need all owners",
        (
            Edit(
                MemberNode._coordinate, "kind is TouchOp and not state.owns(request.name)", "False"
            ),
        ),
        trial=shown_by(test_touch.test_a_member_without_a_copy_passes_a_touch_on_to_an_owner),
    ),
    Mutant(
        "a barrier is a write like any other",
        "a worker acknowledges a lost put only when all holders have dropped their copies",
        (Edit(HeldAnswers.answer, "is_barrier_row(shown.keys[0])", "False"),),
        trial=when(scenarios.a_worker_finds_its_lost_put),
    ),
    Mutant(
        "a holder confirms a barrier by storing it",
        "an acknowledgement confirms only the records of its own request",
        (Edit(HeldAnswers.on_reply, " and holder in held.shown.awaited", ""),),
        trial=when(scenarios.a_holder_is_the_last_to_store_a_barrier),
    ),
)

_LEASES: Final = (
    Mutant(
        "the lease of one other owner is enough",
        "a holder needs a lease from every other owner",
        (Edit(LeaseHolder._reset, "owners - without <= granted", "owners & granted"),),
        trial=when(scenarios.one_owner_grants_nothing),
    ),
    Mutant(
        "a table is open until the last lease ends",
        "a table is closed when the first lease ends",
        (
            Edit(
                LeaseHolder._open,
                "self._granted().values()",
                "sorted(self._granted().values(), key=lambda it: it.until)[-1:]",
            ),
        ),
        trial=when(scenarios.a_holder_is_cut_off_from_the_writer),
    ),
    Mutant(
        "a lease counts from its arrival",
        "a holder counts a lease from when it asked",
        (
            Edit(
                LeaseHolder.on_granted,
                "grantor.after = message.number",
                "grantor.after = message.number\n"
                "    sent = self._state.clock.monotonic(), self._state.clock.wall_ms()",
            ),
        ),
        trial=when(scenarios.a_grant_is_late),
    ),
    Mutant(
        "a grantor counts no longer than its holder",
        "the margin covers clocks of different rates",
        (Edit(Grants.on_request, " * MARGIN", ""),),
        trial=when(scenarios.a_holder_is_cut_off_from_the_writer),
    ),
    Mutant(
        "a holder ignores generations",
        "a holder drops all copies when it gets a lease of another generation",
        (
            Edit(
                LeaseHolder.on_granted, "generation != grantor.generation", "not grantor.generation"
            ),
        ),
        trial=when(scenarios.a_holder_returns_after_a_write, has_waited=False),
    ),
    Mutant(
        "a lease that had run out before a write is renewed",
        "a lease that has missed an answer is followed by a new generation",
        (Edit(Grants.unconfirmed, "self.end(holder)", "pass"),),
        trial=when(scenarios.a_holder_returns_after_a_write, has_waited=False),
    ),
    Mutant(
        "a lease that a write has outwaited is renewed",
        "a lease that has missed an answer is followed by a new generation",
        (Edit(HeldAnswers._outwaited, "self._grants.end(holder)", "pass"),),
        trial=when(scenarios.a_holder_returns_after_a_write, has_waited=True),
    ),
    Mutant(
        "a late return ends a later lease",
        "a return is about the leases that were asked for before it",
        (Edit(Grants.is_returned, " and lease.number <= message.number", ""),),
        trial=when(scenarios.a_lease_is_returned_late),
    ),
    Mutant(
        "a table ignores the wall clock",
        "the monotonic clock stands still while a machine is suspended",
        (Edit(LeaseHolder._open, "min([wall_ms + ", "max([1 << 62, wall_ms + "),),
        trial=when(scenarios.a_holder_is_suspended),
    ),
    Mutant(
        "a table ignores the monotonic clock",
        "the wall clock may be set back",
        (Edit(LeaseHolder._open, "min([now + ", "max([inf, now + "),),
        trial=when(scenarios.the_wall_clock_of_a_holder_is_set_back),
    ),
)

_COPIES: Final = (
    Mutant(
        "a write keeps the copy",
        "whatever changes a record drops its copy first",
        (Edit(LeasedCopies._on_stage, "if self.partitions and", "if False and"),),
        trial=when(scenarios.nothing_goes_wrong),
    ),
    Mutant(
        "any read makes a copy",
        "a copy is made only if the result of the read is the holder's own record",
        (Edit(LeasedCopies._record_with, "records.digest(record) == digest", "True"),),
        trial=when(scenarios.a_proposal_overtakes_a_read),
    ),
    Mutant(
        "a read at ONE makes a copy",
        "a copy is the result of a quorum read",
        (Edit(GetOp._reply, " and self.quorum.is_majority", ""),),
        trial=when(scenarios.a_holder_misses_a_write),
    ),
    Mutant(
        "a read from before a lease makes a copy",
        "a copy is made from a read that began under the present generations",
        (Edit(LeasedCopies.after_read, "began > self.since", "True"),),
        trial=when(scenarios.a_write_overtakes_a_read, has_leases=False),
    ),
    Mutant(
        "a holder keeps the copy that it is asked to drop",
        "a holder that lacks a record confirms it by dropping its copy",
        (Edit(LeasedCopies.drop_others, "self.table.drop(key[ROW_PREFIX_BYTES:])", "pass"),),
        trial=when(scenarios.a_holder_misses_a_write),
    ),
    Mutant(
        "a read from before a drop makes a copy",
        "a holder that has dropped a copy makes no older one",
        (Edit(LeasedCopies.drop_others, " = self.since", ""),),
        trial=when(scenarios.a_write_overtakes_a_read, has_leases=True),
    ),
    Mutant(
        "a watch leaves an older copy in the table",
        "a read shows at least what a watch of the same member has shown",
        (Edit(Leases.show_no_older, "if self.leased:", "if False:"),),
        trial=when(scenarios.a_watch_is_ahead_of_its_member),
    ),
    Mutant(
        "a table shows an atomic value after its expiry",
        "an expiry is decided before it is shown",
        (Edit(reply_from, "0 < outcome.expires_ms <= wall_ms", "False"),),
        trial=when(scenarios.a_value_expires),
    ),
    Mutant(
        "a notice settles a missed write",
        "a notice restores no copy once the holder may have missed a later write",
        (Edit(LeasedCopies.after_write, "key not in settled.missed and ", ""),),
        trial=when(store_scenarios.a_notice_is_late),
    ),
    Mutant(
        "a member that finds a loss keeps its copies",
        "a read in which a member with lost writes has counted is not given again",
        (Edit(Leases.on_loss, "self.copies.clear()", "pass"),),
        trial=_LOSS,
    ),
    Mutant(
        "a member in doubt holds leases",
        "writes do not wait for a holder that is catching up",
        (Edit(LeaseHolder._why_none, "standing.HOLD_LEASE", "(standing.READ_ONLY,)"),),
        trial=_LOSS,
    ),
)

_RESTARTS: Final = (
    Mutant(
        "a restart forgets the leases that were granted",
        "a member that starts assumes that all other owners hold a lease from it",
        (Edit(ReadLeases.start, "state.settings.has_witnesses", "False"),),
        trial=when(scenarios.a_grantor_restarts_unnoticed),
    ),
    Mutant(
        "any answer ends an assumed lease",
        "a lease is assumed until its holder has heard of the new run",
        (Edit(ReadLeases.on_witness, " and peer not in state.unheard", ""),),
        trial=when(scenarios.a_grantor_restarts_unnoticed),
    ),
    Mutant(
        "a holder keeps the lease of a grantor's earlier run",
        "a holder that has heard of a new run uses no earlier lease",
        (Edit(LeaseHolder.on_run, "self._forget([peer])", "pass"),),
        trial=when(scenarios.a_grantor_restarts_between_two_renewals),
    ),
    Mutant(
        "a late grant of an earlier run counts",
        "a grant counts only if it was asked for after the holder heard of the grantor's run",
        (Edit(LeaseHolder.on_granted, "message.number <= grantor.after", "False"),),
        trial=when(scenarios.a_grantor_restarts_between_two_renewals),
    ),
    Mutant(
        "a request of another run ends a lease",
        "no late message of a holder's earlier run ends its present lease",
        (Edit(ReadLeases._on_request, "lease.until > now", "False"),),
        trial=when(scenarios.messages_of_a_holders_earlier_run_are_late),
    ),
    Mutant(
        "the table of an earlier run stays open",
        "a member ends the table of its earlier run before it confirms a write",
        (Edit(Cluster.start, "machine.table.close()", "pass"),),
        trial=when(scenarios.a_holder_is_taken_over),
    ),
    Mutant(
        "a worker ignores the stamp of a later run",
        "a table is read only while the stamp file names its run",
        (Edit(TableReader.get, "self._stamp[:] != self._run", "False"),),
        trial=when(scenarios.a_table_in_shared_memory_is_taken_over),
    ),
    Mutant(
        "a member returns its leases with an open table",
        "a member that closes first closes its table",
        (
            Edit(
                LeaseHolder.close,
                "self._rest()",
                "[Send(it, LeaseReturned(self._run, self._number)) for it in self._grantors]",
            ),
        ),
        trial=when(scenarios.a_holder_stops),
    ),
    Mutant(
        "leases are held beside an earlier release",
        "such a member may coordinate a write of keys that it does not own",
        (Edit(LeaseHolder._why_none, "levels.get(peer, needed) < needed", "False"),),
        trial=when(scenarios.an_earlier_release_touches_a_key_that_it_does_not_own),
    ),
    Mutant(
        "leases outlast the news of an earlier release",
        "they may have been asked for before that member named its release",
        (Edit(LeaseHolder.on_features, "self._forget(self._grantors)", "pass"),),
        trial=when(
            scenarios.an_earlier_release_touches_a_key_that_it_does_not_own, answers_late=True
        ),
    ),
    Mutant(
        "an assumed holder is asked to drop its copies",
        "an earlier release is sent no message of leases, since it would drop the whole frame",
        (Edit(HeldAnswers._ask, " or held.leases[holder].is_assumed", ""),),
        trial=when(scenarios.a_member_starts_beside_an_earlier_release),
    ),
)

_MOVES: Final = (
    Mutant(
        "a moving partition has copies",
        "a holder that knows of a move has no copy that a new owner could miss",
        (
            Edit(LeaseHolder.on_topology_changed, "standing.HOLD_LEASE", "standing.COUNT"),
            Edit(_records, " or type(owners) is JointOwners", ""),
        ),
        trial=when(scenarios.a_holder_freezes_just_before_its_move_ends),
    ),
    Mutant(
        "a holder that has missed a move is renewed",
        "a lease is granted only under the grantor's topology",
        (Edit(ReadLeases._on_request, "request.epoch == ", ""),),
        trial=when(scenarios.a_holder_that_leaves_gets_nothing_but_its_leases),
    ),
    Mutant(
        "a new owner does not wait for earlier leases",
        "a member is no source for a move while a lease of an earlier topology runs",
        (Edit(request_gate.has_to_wait, "state.leases.has_outdated_copies", "False"),),
        trial=when(scenarios.a_holder_freezes_and_leaves),
    ),
    Mutant(
        "an owner is its own source while earlier leases run",
        "a member is no source for a move while a lease of an earlier topology runs",
        (Edit(PartitionCopies._is_proved, "not state.leases.has_outdated_copies and ", ""),),
    ),
    Mutant(
        "a lease is granted before its topology is stored",
        "after a restart, a member knows whom it may have granted a lease",
        (Edit(ReadLeases._on_request, " == state.stored_epoch", ""),),
        trial=when(scenarios.a_grantor_forgets_a_move),
    ),
    Mutant(
        "a holder that was given up counts no more",
        "a forced recovery makes no move, so writes wait for the leases of former members",
        (Edit(Grants.unconfirmed, "if self.former else", "if False else"),),
        trial=when(scenarios.a_holder_is_given_up_by_force),
    ),
    Mutant(
        "a former owner's put needs only a quorum",
        "a coordinator that does not know the holders lets the owners wait for them",
        (Edit(PutOp._settle, "self.must_invalidate and", "False and"),),
        trial=when(scenarios.a_put_outlasts_the_move_of_its_key),
    ),
)

READ_LEASES: Final = (*_ANSWERS, *_LEASES, *_COPIES, *_RESTARTS, *_MOVES)
