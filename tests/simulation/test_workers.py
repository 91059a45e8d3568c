"""Workers and direct calls in a campaign: what happens, and what their checker finds."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.protocol.coordinator.lost_write import LostPutLookup
from dynamokv.protocol.worker import WorkerNode
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.presets import CAMPAIGN
from tests.simulation.campaign.run import play

TAKEOVERS = Plan(
    seed=0,
    workers=2,
    direct_calls=True,
    applications={"sets": 1},
    hot_keys=1,
    cold_keys=5,
    operations_per_second=10.0,
    seconds=5.0,
    families=(("broken links", 1.0), ("takeover", 1.0)),
    aftermath=False,
)


def outcomes():
    return (play(replace(TAKEOVERS, seed=seed)) for seed in range(20))


@pytest.mark.slow
def test_lost_writes_end_in_all_three_ways_and_break_no_rule():
    missing = {f"lost writes {end}" for end in ("found", "repeated", "left indeterminate")}
    missing |= {"takeovers", "direct calls", "direct calls handed over"}
    for outcome in outcomes():
        assert not outcome.findings
        missing -= {*+outcome.happened}
        if not missing:
            break
    assert not missing


@pytest.mark.slow
def test_a_put_that_is_applied_twice_is_found(monkeypatch):
    monkeypatch.setattr(LostPutLookup, "_may_be_applied", lambda *_: False)
    finding = next(it for outcome in outcomes() for it in outcome.findings)
    assert "has applied" in finding.text


def spoiled(reply):
    """A failed condition passes for met, and a page lacks its first key."""
    if type(reply) is m.AtomicDone:
        return reply._replace(applied=True)
    if type(reply) in (m.Scanned, m.Page):
        return reply._replace(keys=reply.keys[1:], records=reply.records[1:])
    return reply


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "state", "rule"),
    [
        ("locks", "locks granted to workers", Rule.LOCKS),
        ("listings", "pages listed by workers", Rule.QUORUM),
    ],
)
def test_the_locks_and_listings_of_workers_are_judged(monkeypatch, name, state, rule):
    plan = replace(TAKEOVERS, workers=3, direct_calls=False, applications={name: 5}, heals=False)
    outcome = play(plan)
    assert outcome.happened[state]
    assert not outcome.findings
    reply = WorkerNode._reply
    monkeypatch.setattr(WorkerNode, "_reply", lambda *it: reply(*it[:-1], spoiled(it[-1])))
    assert rule in {it.rule for it in play(plan).findings}


def test_many_seeds_have_workers_and_direct_calls():
    plans = [CAMPAIGN.draw(seed) for seed in range(40)]
    assert sum(plan.workers > 0 for plan in plans) >= 10
    assert sum(plan.direct_calls for plan in plans) >= 10
