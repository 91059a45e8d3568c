"""Mutants of watches. The rules are those of ``protocol/watch``, ``protocol/feeds`` and
``api/feeds``. Those that need several reports in one rare order have a scripted test."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from dynamokv.api.atomic.watcher import AtomicWatcher
from dynamokv.api.feeds import watcher
from dynamokv.protocol.feeds.owner_polls import OwnerPolls
from dynamokv.protocol.feeds.poller import Poller
from dynamokv.protocol.feeds.relay import PollRelay
from dynamokv.protocol.feeds.sessions import FeedSessions
from dynamokv.protocol.watch import agreement
from dynamokv.protocol.watch.keys import KeySessions
from dynamokv.protocol.watch.replicas import WatchedReplicas
from tests.api import test_watch
from tests.protocol.feeds import test_poller, test_relay
from tests.protocol.watch import test_agreement, test_keys
from tests.simulation.mutants.applications import in_a_ring, short_runs
from tests.simulation.mutants.patch import Edit, Mutant, Trial, shown_by

_CUTS: Final = short_runs(watchers=8)
_CROWD: Final = short_runs(watchers=32, clients=0, operations_per_second=20.0)
_LOSSES: Final = short_runs(watchers=8, families=(("loss", 3.0), ("reordering", 3.0)))
_PAUSES: Final = short_runs(watchers=12, clients=1, workers=1, families=(("pause", 1.0),))
_MOVES: Final = short_runs(watchers=8, newcomers=3, families=(("join", 3.0), ("leave", 3.0)))
_AFTERMATH: Final = short_runs(watchers=2, seconds=1.0, families=(), aftermath=True)


def _scripted(test: Callable[..., None], *arguments: Any) -> Trial:
    def run() -> None:
        test(test_keys.watching(), *arguments)

    run.__name__ = test.__name__
    return shown_by(run)


def _new_session() -> None:
    test_poller.test_a_new_session_has_all_names_and_ignores_earlier_polls(test_poller.subscribed())


WATCHES: Final = (
    Mutant(
        "a watch shows what one owner has",
        "a state is shown once a majority has it, so no later watch shows an earlier one",
        (Edit(agreement.agreed, "stays(record, copies, groups) and ", ""),),
        trial=_CUTS,
    ),
    Mutant(
        "one owner confirms a watch",
        "a key is confirmed up to the time that a majority has reached",
        (Edit(agreement.majority_time, "(len(group) - 1) // 2", "-1"),),
        trial=_CUTS,
    ),
    Mutant(
        "a new watch gets the state that its member has",
        "the first entry includes all that was acknowledged before the watch began",
        (Edit(KeySessions._welcome, "since <= confirmed", "watch.record is not None"),),
        trial=_CROWD,
    ),
    Mutant(
        "an owner reports no changes",
        "every applied batch wakes the watches of its rows",
        (Edit(WatchedReplicas.on_changed, "self.mark(session, handle)", "pass"),),
        trial=_CUTS,
    ),
    Mutant(
        "news waits for the end of the hold time",
        "in a healthy ring a change is shown at once",
        (Edit(FeedSessions.mark, "self._woken[session] = None", "pass"),),
        trial=_CUTS,
    ),
    Mutant(
        "a watch without a majority stays silent",
        "without a majority a watch raises",
        (Edit(watcher.Watcher.on_silence, "seconds > CHECK_SECONDS", "False"),),
        trial=_CUTS,
    ),
    Mutant(
        "a watch that was paused says that nothing has changed",
        "no change is an answer only while the ring confirms the state",
        (Edit(watcher.Watcher._next_state, "now <= holds_until", "now"),),
        trial=_PAUSES,
    ),
    Mutant(
        "a watch hides deletes",
        "a delete is a change",
        (Edit(watcher._differs, "mark.values or seen.values", "mark.values"),),
        trial=_CUTS,
    ),
    Mutant(
        "a watch has no timer for an expiry",
        "an expiry is a change, though it is no write",
        (Edit(watcher.Watcher._until, "if not expires_ms:", "if True:"),),
        trial=_CUTS,
    ),
    Mutant(
        "a watch reads an atomic key only once",
        "each change of the copies starts an atomic read",
        (Edit(AtomicWatcher._state, " and self._read[0] is report", ""),),
        trial=_CUTS,
    ),
    Mutant(
        "a lost poll at an owner is not repeated",
        "a session that is not answered in time begins again",
        (
            Edit(
                OwnerPolls.flush,
                "self._fail(owner)",
                "link.deadlines.update(dict.fromkeys(link.deadlines, inf))",
            ),
        ),
        trial=_LOSSES,
    ),
    Mutant(
        "a new session lacks the earlier names",
        "after a failure, all subscriptions are sent again",
        (Edit(Poller.restart, "dict(self.names)", "{}"),),
        trial=shown_by(_new_session),
    ),
    Mutant(
        "a watch stays with the former owners",
        "when partitions move, keys are watched at their new owners",
        (
            Edit(
                KeySessions._follow_topology,
                "self._place(watch)",
                "self._by_groups.setdefault(watch.groups, {})[watch] = None",
            ),
        ),
        trial=_MOVES,
    ),
    Mutant(
        "sessions are never forgotten",
        "a session that is not polled again ends without a message",
        (Edit(FeedSessions.flush, "self._forget(session)", "session.since = now"),),
        trial=_AFTERMATH,
    ),
    Mutant(
        "a watch ignores the next owners",
        "while a partition moves, a state needs a majority of both groups",
        (Edit(agreement.is_majority, "in groups", "in groups[:1]"),),
        trial=shown_by(
            test_agreement.test_a_moving_partition_needs_a_majority_of_the_next_owners_too
        ),
    ),
    Mutant(
        "a watch repairs nothing",
        "a write that only one reachable owner has is sent to the others",
        (Edit(KeySessions._repair, "effects += repair", "repair"),),
        trial=_scripted(
            test_keys.test_an_owner_that_is_ahead_does_not_confirm_the_key_and_repairs_the_other
        ),
    ),
    Mutant(
        "an owner confirms keys that it has not reported",
        "an owner confirms nothing past the moment at which it was asked for a key",
        (Edit(KeySessions.on_news, "next(iter(asked.values()), inf)", "inf"),),
        trial=_scripted(test_keys.test_an_owner_that_has_not_reported_the_key_does_not_confirm_it),
    ),
    Mutant(
        "an old report replaces a later state",
        "a deleted value does not return after its tombstone was collected",
        (Edit(KeySessions._show, "confirmed < watch.confirmed", "False"),),
        trial=_scripted(
            test_keys.test_a_value_does_not_return_from_the_last_report_of_a_silent_owner
        ),
    ),
    Mutant(
        "a watch waits until two owners report the same",
        "a busy key is shown while one of its owners is away",
        (Edit(KeySessions._use_sample, "self._show(watch, *sample)", "pass"),),
        trial=_scripted(
            test_keys.test_a_busy_key_is_shown_and_confirmed_though_two_owners_never_report_the_same,
            "down",
        ),
    ),
    Mutant(
        "a sample replaces a later state",
        "a watch never goes back",
        (Edit(KeySessions._use_sample, "watch.record is watch.sampled_after", "True"),),
        trial=_scripted(test_keys.test_a_sample_is_not_shown_after_a_state_that_it_lacks),
    ),
    Mutant(
        "wait returns a state from before the seen one",
        "a watch never goes back, even behind a read that saw more than a majority has",
        (Edit(watcher._is_earlier, "dominates(seen.context, mark.context)", "False"),),
        trial=in_a_ring(test_watch.test_wait_never_returns_a_state_from_before_the_seen_one),
    ),
    Mutant(
        "a watch skips the state to which the ring went back",
        "a watch is not silent while a get returns another value",
        (Edit(watcher.Watcher._is_lost, "return not dominates", "return False and dominates"),),
        trial=in_a_ring(test_watch.test_a_watch_shows_that_the_ring_went_back, "ordinary", "put"),
    ),
    Mutant(
        "a client stays with a member that is cut off",
        "a client whose member confirms nothing tries another one",
        (Edit(PollRelay._should_move, "return True", "return False"),),
        trial=shown_by(test_relay.test_a_client_leaves_a_member_that_confirms_nothing),
    ),
)
