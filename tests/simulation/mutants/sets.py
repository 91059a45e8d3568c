"""Mutants of sets. The rules are those of ``causality/add_wins_set.py`` and ``api/sets``."""

from __future__ import annotations

from typing import Final

from dynamokv.api.sets.calls import Change
from dynamokv.causality import add_wins_set
from tests.causality import test_add_wins_set
from tests.simulation.mutants.applications import short_runs
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

_CUTS: Final = short_runs(set_users=3)

SETS: Final = (
    Mutant(
        "a set is the union of its siblings",
        "a removed item does not return with a concurrent change",
        (Edit(add_wins_set.merge, "len(siblings) > 1", "False"),),
        trial=_CUTS,
    ),
    Mutant(
        "a sibling removes the adds that it has not seen",
        "an add stays unless a discard saw it",
        (Edit(add_wins_set._not_removed, "not covers(sibling.seen, add.dot)", "False"),),
        trial=_CUTS,
    ),
    Mutant(
        "an add keeps all its items while one is left",
        "a discard of some items of an add holds against a concurrent change",
        (Edit(add_wins_set._not_removed, "held.items == add.items", "True"),),
        trial=_CUTS,
    ),
    Mutant(
        "the removals of an expired sibling do not count",
        "a set that was emptied stays so beside a concurrent change",
        (Edit(add_wins_set.merge, "[*live, *expired]", "[*live]"),),
        trial=_CUTS,
    ),
    Mutant(
        "an add of an item that is there is skipped",
        "an add wins over a concurrent discard",
        (Edit(Change._applied, "added[item] = data", "del added[item]; continue"),),
        trial=_CUTS,
    ),
    Mutant(
        "a change of a set is written without its context",
        "a change replaces only the siblings that it has read",
        (Edit(Change._write, "[context])", "[])"),),
        trial=_CUTS,
    ),
    Mutant(
        "a repeated add is a new add",
        "an add whose write was made twice is removed by a discard that saw either",
        (Edit(add_wins_set._not_removed, " and id not in sibling.recent", ""),),
        trial=shown_by(test_add_wins_set.test_sets_match_explicit_histories),
    ),
)
