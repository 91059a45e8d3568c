"""Plans as text, and plans made small."""

from __future__ import annotations

from collections import Counter
from itertools import chain, product

import pytest

from dynamokv.storage.lsm.options import Compaction, Compression, LSMOptions
from dynamokv.types import Durability
from tests.simulation.campaign.applications import APPLICATIONS
from tests.simulation.campaign.faults import COMMON, FAMILIES
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.campaign.outcome import Outcome
from tests.simulation.campaign.pairs import IMPOSSIBLE, met_in
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.preset import PASSES
from tests.simulation.campaign.presets import BACKUPS, CAMPAIGN
from tests.simulation.campaign.run import play
from tests.simulation.campaign.shrink import shrink

NAMES = {
    "Plan": Plan,
    "LSMOptions": LSMOptions,
    "Compaction": Compaction,
    "Compression": Compression,
    "Durability": Durability,
}


def plan_of(source: str) -> Plan:
    """What somebody pastes into a test."""
    plan = eval(source, NAMES)  # noqa: S307 - it was made by this very test
    assert isinstance(plan, Plan)
    return plan


def test_a_plan_is_its_text() -> None:
    for seed in range(20):
        plan = CAMPAIGN.draw(seed)
        assert plan_of(str(plan)) == plan
    assert str(Plan(seed=3)) == "Plan(seed=3)"


@pytest.mark.slow
def test_a_plan_without_a_family_is_otherwise_the_same() -> None:
    whole = Plan(seed=4, seconds=1.5, families=(("kill", 3.0), ("clock jump", 1.0)))
    part = Plan(seed=4, seconds=1.5, families=(("kill", 3.0),))
    assert play(whole).struck["kill"] == play(part).struck["kill"] > 0


def test_shrinking_leaves_what_it_takes() -> None:
    whole = Plan(seed=0, seconds=8.0, clients=3, families=tuple((it, 1.0) for it in FAMILIES))
    broken = Finding(Rule.QUORUM, 3_000_000_000, b"", "")
    asked: list[Plan] = []

    def fails(plan: Plan) -> list[Finding]:
        asked.append(plan)
        names = {name for name, _ in plan.families}
        if "loss" in names and plan.seconds >= 1:
            return (
                [broken] if plan.operations_per_second > 20 else [broken._replace(rule=Rule.CRASH)]
            )
        return []

    small = shrink(whole, broken, fails)
    assert small.families == (("loss", 1.0),)
    assert 1 <= small.seconds < 2
    assert 20 < small.operations_per_second < 50
    assert (small.clients, small.hot_keys, small.cold_keys) == (0, 1, 0)
    assert len(asked) <= 120
    assert len(set(map(str, asked))) == len(asked), "it went back to what it had left"
    asked.clear()
    assert shrink(whole, broken, fails, attempts_max=3) != small
    assert len(asked) == 3


@pytest.mark.slow
def test_500_seeds_have_room_for_all_pairs_and_layouts_of_all_sizes() -> None:
    plans = [*map(CAMPAIGN.draw, range(500))]
    drawn = [product(("keys", *it.applications), dict(it.families)) for it in plans]
    assert {*chain(*drawn)} <= CAMPAIGN.pairs
    assert CAMPAIGN.pairs | IMPOSSIBLE.keys() == {*product({*APPLICATIONS} - {"backups"}, COMMON)}
    assert BACKUPS.pairs == {*product(("keys", "backups"), COMMON)}
    assert PASSES * len(COMMON) <= len(plans)
    assert {it.members for it in plans} == {*range(1, 13)}
    assert {it.engine for it in plans} == {"lsm", "memory"}
    assert sum(it.members > it.n for it in plans) >= 250
    assert all(kind.fits(it) for it in plans for kind in it.kinds)


def test_a_pair_has_met_only_if_the_fault_struck_and_the_application_was_answered() -> None:
    plan = Plan(seed=0, applications={"sets": 1, "locks": 1})
    outcome = Outcome(plan, struck=Counter(kill=1, loss=0), served=["sets"])
    assert met_in(outcome) == {("sets", "kill")}
