"""Mutants of local copies. The rules are those of ``api/copies``, and the confirmation times on
which they rely."""

from __future__ import annotations

from typing import Final

import pytest

from dynamokv.api.copies.cache import LocalCopies
from dynamokv.api.copies.copy import Copy, CopyState
from dynamokv.api.feeds.subscriptions import Subscriptions
from dynamokv.protocol.feeds.poller import Poller
from tests.api import test_local_copies
from tests.api.simulated_stores import FACES
from tests.protocol.feeds import test_poller
from tests.simulation.mutants.applications import in_a_ring, short_runs
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_CUTS: Final = short_runs(
    copy_readers=2, clients=0, families=(("partition", 1.0), ("one-way cut", 3.0))
)


def _after_a_suspension(ring: object) -> None:
    test_local_copies.test_copies_are_not_used_after_the_machine_was_suspended(ring, ring[1])


def _own_writes(ring: object) -> None:
    with pytest.MonkeyPatch.context() as patch:
        test_local_copies.test_own_writes_are_seen_before_the_watch_reports_them(
            ring, FACES[0], patch
        )


def _confirmed_time() -> None:
    test_poller.test_an_answer_confirms_no_later_time_than_a_slow_or_fast_member_could_mean(
        test_poller.subscribed()
    )


COPIES: Final = (
    Mutant(
        "a copy is used at any age",
        "a copy is used only if its watch was confirmed within max_stale",
        (Edit(LocalCopies.find, "> max_stale", "> inf"),),
        trial=_CUTS,
    ),
    Mutant(
        "an answer confirms the keys that it names as behind",
        "a member without a majority confirms nothing",
        (Edit(Subscriptions._on_news, "subscription.fall_behind()", "pass"),),
        trial=_CUTS,
    ),
    Mutant(
        "an answer confirms up to the moment at which it was sent",
        "the time of a confirmation is that of the owners, not that of the member",
        (Edit(Poller.answered, "news.age_ms", "0"),),
        trial=shown_by(_confirmed_time),
    ),
    Mutant(
        "an own write leaves the copy in use",
        "a process sees its own writes at once",
        (Edit(LocalCopies.note_writes, "copy.doubt()", "pass"),),
        trial=_CUTS,
    ),
    Mutant(
        "a read ends a doubt before the copy has caught up",
        "after an own write, the copy is used only once it includes what a quorum has",
        (Edit(Copy.settle, " and self._includes(record)", ""),),
        trial=in_a_ring(_own_writes),
    ),
    Mutant(
        "a copy outlives its value",
        "a copy expires with its value",
        (Edit(CopyState.value, "scope.clock.wall_ms() >= self._expires_ms", "False"),),
        trial=_CUTS,
    ),
    Mutant(
        "a copy is used after a suspension",
        "confirmations do not count across a step between the two clocks",
        (Edit(LocalCopies.find, " or confirmed < self._trusted_from", ""),),
        trial=in_a_ring(_after_a_suspension),
    ),
)
