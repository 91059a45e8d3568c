"""Disasters and drills on simulated regions; ``make sim KIND=platform`` plays random ones."""

from __future__ import annotations

import pytest

from dynamokv.errors import recover_advice
from dynamokv.protocol.membership import lifecycle
from tests.simulation.platform.advice import Advice, Remedy, read_advice
from tests.simulation.platform.disasters.plan import Blow, Disaster, DisasterPlan
from tests.simulation.platform.disasters.run import play

pytestmark = pytest.mark.unmeasured

PLANS = {
    "a drill": DisasterPlan(0, (Disaster(Blow.DRILL),), regions=1),
    "a copy without seeds": DisasterPlan(0, (Disaster(Blow.SEEDLESS, copies=1),), regions=1),
    "a distant rebuild": DisasterPlan(0, (Disaster(Blow.REBUILT),), n=2, round_trip=0.4),
    "empty for hours": DisasterPlan(0, (Disaster(Blow.EMPTIED, hours=2, cut=True),), n=2),
    "dropped": DisasterPlan(0, (Disaster(Blow.DROPPED, "us", cut=True),), n=2),
    "dropped, and refused": DisasterPlan(
        0, (Disaster(Blow.DROPPED, "us", cut=True),), n=1, remove_after=0.0
    ),
    "most of a region": DisasterPlan(0, (Disaster(Blow.MOST_LOST, "us"),)),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANS)
def test_the_messages_lead_to_a_whole_ring_and_lose_nothing(name: str) -> None:
    result = play(PLANS[name])
    assert not result.findings, result.trace
    assert result.happened["requests"] > 5


@pytest.mark.slow
def test_a_run_repeats_itself() -> None:
    assert play(PLANS["dropped"]).trace == play(PLANS["dropped"]).trace


@pytest.mark.slow
@pytest.mark.parametrize(
    ("advice", "finding"),
    [("start with an empty data directory", "the last copies"), ("wipe it", "lacks the advice")],
)
def test_bad_advice_is_found(monkeypatch: pytest.MonkeyPatch, advice: str, finding: str) -> None:
    monkeypatch.setattr(lifecycle, "AS_NEW", advice)
    assert finding in play(PLANS["dropped, and refused"]).findings[0].text


@pytest.mark.slow
def test_an_only_copy_without_keep_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    always = property(lambda _: True, lambda *_: None)
    monkeypatch.setattr(lifecycle.Lifecycle, "has_handed_over", always, raising=False)
    assert "the last copies" in play(PLANS["dropped"]).findings[0].text


def test_advice_is_understood_only_with_its_condition() -> None:
    assert read_advice(f"it is down; {recover_advice()}") == ([Advice(Remedy.RECOVER)], "")
    advice, unknown = read_advice(f"it is down; {recover_advice().partition(', ')[2]}")
    assert unknown.startswith("run ")
    assert not advice


def test_a_new_imperative_is_unknown_advice() -> None:
    assert read_advice("the store is old, so wipe the disk") == ([], "so wipe the disk")
