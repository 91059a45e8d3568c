"""Plans as text, plans made small, many seeds at once, and what is told of them."""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import pytest

from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.node_state import NodeState
from dynamokv.storage.lsm.options import Compaction, Compression, LSMOptions
from dynamokv.types import Durability, NodeId
from tests.documents import ROOT
from tests.simulation.campaign import __main__ as command
from tests.simulation.campaign import coverage, many
from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.campaign.many import Campaign, play_many, play_some, run_campaign, run_one
from tests.simulation.campaign.plan import Plan, draw
from tests.simulation.campaign.run import play, replay
from tests.simulation.campaign.shrink import shrink
from tests.simulation.campaign.summary import Pace, Summary
from tests.simulation.mutants.run import MUTANTS
from tests.waiting import until

NAMES = {
    "Plan": Plan,
    "LSMOptions": LSMOptions,
    "Compaction": Compaction,
    "Compression": Compression,
    "Durability": Durability,
}


PLAIN = 20
"""A seed that is soon played, and the next one as well."""


@cache
def fingerprint() -> str:
    """Of a short run of ``PLAIN``."""
    return play(draw(PLAIN, 0.5)).fingerprint


def plan_of(source: str) -> Plan:
    """What somebody pastes into a test."""
    plan = eval(source, NAMES)  # noqa: S307 - it was made by this very test
    assert isinstance(plan, Plan)
    return plan


@pytest.fixture
def counts_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member that counts each acknowledgement as two."""

    def add(self: Quorum, owner: NodeId) -> None:
        self.yes += [owner, owner]

    monkeypatch.setattr(Quorum, "add", add)


def test_a_plan_is_its_text() -> None:
    for seed in range(100):
        plan = draw(seed)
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
@pytest.mark.usefixtures("counts_twice")
def test_a_bug_is_found_made_small_and_written_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # How small it becomes is shown below. Here each attempt is a run.
    monkeypatch.setattr(many, "shrink", partial(shrink, attempts_max=4))
    out = io.StringIO()
    campaign = Campaign(first=11, seeds=1, seconds=1.0, folder=tmp_path / "found")
    assert run_campaign(campaign, out) == 1
    again = "--seed 11 --seconds 1 --rate 50"
    assert again in out.getvalue(), "with other seconds, make sim would play another run"
    written = (tmp_path / "found" / "seed-11.txt").read_text("utf-8")
    assert written.startswith("(c) at ")
    assert "replay(Plan(seed=11" in written
    assert "PutRequest" in written
    small = written.partition("replay(")[2].partition("\n")[0].removesuffix(")")
    assert len(small) < len(str(campaign.plan(11)))
    with pytest.raises(AssertionError, match="counted"):
        replay(plan_of(small))
    monkeypatch.setattr(many, "shrink", lambda plan, *_: plan)
    out = io.StringIO()
    assert run_one(campaign, out) == 1
    assert again in out.getvalue()


@pytest.mark.slow
def test_two_processes_find_what_one_does(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(many, "CHUNK_SEEDS", 1)
    campaign = Campaign(first=PLAIN, seeds=2, seconds=0.5, jobs=2)
    heard: list[int] = []
    together = play_many(campaign, lambda so_far: heard.append(so_far.seeds))
    alone = play_some(campaign, range(PLAIN, PLAIN + 2))
    assert heard == [1, 2]
    assert together.happened == alone.happened
    assert together.struck == alone.struck
    assert (together.writes, together.reads) == (alone.writes, alone.reads)


@pytest.mark.slow
def test_what_a_campaign_tells(tmp_path: Path) -> None:
    out = io.StringIO()
    campaign = Campaign(first=PLAIN, seeds=2, seconds=0.5, folder=tmp_path / "found")
    assert run_campaign(campaign, out) == 0
    text = out.getvalue()
    for words in (
        "2 of 2 seeds, 0 failed",
        "faults injected",
        "acknowledged writes",
        "rare states reached",
        "per real second and core",
        "0 failing seeds",
    ):
        assert words in text
    assert not (tmp_path / "found").exists()


@pytest.mark.slow
def test_runs_for_atomic_keys_alone(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--atomic", "--seeds", "2", "--jobs", "1"]) == 0
    assert "atomic histories      4 explained" in capsys.readouterr().out


@pytest.mark.slow
def test_a_failure_of_atomic_keys_says_how_to_repeat_it(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(many, "shrink", lambda plan, *_: plan)
    out = io.StringIO()
    with MUTANTS["a repeated request is applied again"].applied():
        assert run_campaign(Campaign(first=4, seeds=1, atomic=True, folder=tmp_path), out) == 1
    assert "python -m tests.simulation.campaign --atomic --seed 4" in out.getvalue()


def test_power_cuts_are_added_to_what_a_seed_draws() -> None:
    for seed in range(20):
        drawn = dict(Campaign(atomic=True).plan(seed).families)
        with_cuts = dict(Campaign(atomic=True, power_cuts=True).plan(seed).families)
        assert with_cuts.keys() == drawn.keys() | {"power cut", "power cut everywhere"}
        assert with_cuts.items() >= drawn.items()


def test_the_pace_is_told_for_each_size_of_a_ring() -> None:
    summary = Summary()
    summary.merge(Summary(paces={5: Pace(40.0, 8.0, 1.0, 0.4)}))
    summary.merge(Summary(paces={3: Pace(60.0, 8.0, 1.0, 0.2), 5: Pace(20.0, 8.0, 1.0, 0.4)}))
    lines = list(summary.lines(3.0))[-3:]
    assert lines[0].startswith("simulated seconds     40 per real second and core; 24 in the chaos")
    assert " ".join(lines[1].split()) == "of 3 members 60; 40 in the chaos, 8 so counted"
    assert " ".join(lines[2].split()) == "of 5 members 30; 20 in the chaos, 8 so counted"


@pytest.mark.slow
def test_one_fingerprint(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--fingerprints", "--seed", str(PLAIN), "--seconds", "0.5"]) == 0
    assert capsys.readouterr().out == f"{PLAIN} {fingerprint()}\n"


@pytest.mark.slow
def test_one_seed_again(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--seed", str(PLAIN), "--seconds", "0.5"]) == 0
    shown = capsys.readouterr().out
    assert shown.startswith(f"Plan(seed={PLAIN}")
    assert fingerprint() in shown


def test_a_long_campaign_that_never_came_to_a_rare_state_fails() -> None:
    short, long = Summary(seeds=999), Summary(seeds=1_000)
    for summary in (short, long):
        summary.happened.update(dict.fromkeys(coverage.STATES, 1))
        summary.happened["parked"] = 0
    assert short.missing() == []
    assert long.missing() == ["parked"]


@pytest.mark.slow
def test_a_seed_that_hangs_is_named_and_the_others_are_played(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    locate = NodeState.locate
    hangs = True

    def turns_in_a_circle(self: NodeState, name: bytes) -> tuple[bytes, tuple[NodeId, ...]]:
        while hangs:
            with suppress(Exception):
                len(name)
        return locate(self, name)

    monkeypatch.setattr(NodeState, "locate", turns_in_a_circle)
    out = io.StringIO()
    campaign = Campaign(first=2, seeds=1, seconds=0.5, limit_seconds=0.3)
    assert run_campaign(campaign, out) == 1
    assert "seed 2 fails" in out.getvalue()
    assert "(hung)" in out.getvalue()
    assert "turns_in_a_circle" in out.getvalue()
    hangs = False
    summary = play_some(replace(campaign, limit_seconds=60.0), range(PLAIN, PLAIN + 2))
    assert summary.failed == {}
    assert summary.seeds == 2


@pytest.mark.slow
def test_an_interrupt_ends_all_of_it() -> None:
    command = [sys.executable, "-m", "tests.simulation.campaign", "--seeds", "5000", "--jobs", "2"]
    process = subprocess.Popen(
        command, cwd=ROOT, stdout=subprocess.PIPE, start_new_session=True, text=True
    )
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    # The tracker of multiprocessing is the first of them.
    until(lambda: len(children.read_text("ascii").split()) > 2, "its processes are there")
    os.killpg(process.pid, signal.SIGINT)
    out, _ = process.communicate(timeout=30)
    assert process.returncode == 130, out
    assert out.endswith("interrupted\n")
