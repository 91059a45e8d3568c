"""``python -m tests.simulation``: which seeds it plays, and what it says of them."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count
from types import SimpleNamespace

import pytest

from dynamokv.protocol.coordinator.quorum import Quorum
from tests.documents import ROOT
from tests.simulation import __main__ as command
from tests.simulation import kinds
from tests.simulation.campaign.coverage import SEEDS_ENOUGH
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.preset import Preset
from tests.simulation.campaign.run import replay
from tests.simulation.campaign.shrink import shrink
from tests.simulation.kinds import KINDS, Kind, Result, of_preset
from tests.simulation.pool import results
from tests.waiting import SECONDS

NOTHING = Result([], Counter())


@pytest.fixture
def sim(tmp_path, capsys):
    def run(arguments: str) -> tuple[int, str]:
        code = command.main([*arguments.split(), "--jobs", "1", "--folder", str(tmp_path)])
        return code, capsys.readouterr().out

    return run


@pytest.fixture
def played(monkeypatch):
    seeds = []
    monkeypatch.setattr(command, "play", lambda *seed: seeds.append(seed) or NOTHING)
    return seeds


@pytest.mark.parametrize(
    ("arguments", "seeds"),
    [
        (
            "--seeds 2",
            [(kind, seed) for seed in (0, 1) for kind in KINDS if not KINDS[kind].is_long],
        ),
        ("atomic --first 5 --seeds 2", [("atomic", 5), ("atomic", 6)]),
        ("year --seed 7", [("year", 7)]),
        ("year", [("year", 0)]),
    ],
)
def test_it_plays_fixed_seeds(sim, played, arguments, seeds):
    assert sim(arguments)[0] == 0
    assert played == seeds


def test_it_plays_fresh_seeds_of_the_kinds_in_turn_for_a_time(sim, played, monkeypatch):
    monkeypatch.setattr(command, "time", SimpleNamespace(monotonic=count(step=5).__next__))
    assert sim("atomic floors --minutes 1")[0] == 0
    assert [kind for kind, _ in played[:3]] == ["atomic", "floors", "atomic"]
    assert len(set(played)) > 2


def test_it_does_not_pass_because_nothing_ran(sim):
    assert sim("--seeds 0")[0] == 1
    with pytest.raises(SystemExit, match="2"):
        sim("atomics")


@pytest.mark.usefixtures("played")
def test_only_a_long_campaign_must_reach_the_rare_states(sim):
    assert sim(f"disks --seeds {SEEDS_ENOUGH - 1}")[0] == 0
    code, out = sim(f"campaign --seeds {SEEDS_ENOUGH}")
    assert code == 1
    assert "campaign: parked" in out


def test_it_names_the_pairs_that_never_met_and_a_long_campaign_must_have_none(sim, monkeypatch):
    met = frozenset({("sets", "kill")})
    kind = Kind(lambda _: Result([], Counter(), met), pairs=met | {("locks", "kill")})
    monkeypatch.setitem(KINDS, "campaign", kind)
    code, out = sim("campaign --seeds 2")
    assert code == 0
    assert "1 of 2 pairs of a fault and its partner never met\n    kill: locks\n" in out
    assert sim(f"campaign --seeds {command.SEEDS_FOR_PAIRS}")[0] == 1


@pytest.mark.slow
def test_a_seed_that_hangs_or_raises_is_named_and_the_others_are_played(sim, monkeypatch):
    def spins(seed: int) -> Result:
        while seed == 0:
            with suppress(Exception):
                str(seed)
        return {2: NOTHING}[seed]

    monkeypatch.setitem(KINDS, "toy", Kind(spins, lambda _: spins(0), seconds_max=0.3))
    monkeypatch.setattr(command, "TRACED_MAX", 1)
    code, out = sim("toy --seeds 3")
    assert code == 1
    assert "make sim KIND=toy SEED=0\n    (hung)" in out
    assert "make sim KIND=toy SEED=1\n    (crash)" in out
    assert "spins" in out
    assert "2 of 3 seeds failed" in out


@pytest.mark.slow
def test_a_bug_is_found_made_small_and_written_down(sim, tmp_path, monkeypatch):
    monkeypatch.setattr(Quorum, "add", lambda self, owner: self.yes.extend([owner, owner]))
    monkeypatch.setattr(kinds, "shrink", partial(shrink, attempts_max=4))
    monkeypatch.setitem(
        KINDS, "toy", of_preset(Preset(layout={"fast_path": False}, faults={}, applications={}))
    )
    assert sim("toy --seeds 1")[0] == 1
    written = (tmp_path / "toy-0.txt").read_text("utf-8")
    assert written.startswith("(c) at ")
    assert "is asked" in written
    pasted = next(line for line in written.splitlines() if line.startswith("replay("))
    assert "seconds=" in pasted
    with pytest.raises(AssertionError, match="counted"):
        eval(pasted, {"replay": replay, "Plan": Plan})  # noqa: S307


@pytest.mark.slow
def test_two_processes_find_what_one_does():
    tasks = [(2, power) for power in range(5)]
    assert sorted(results(pow, tasks, 2)) == list(results(pow, tasks, 1))


@pytest.mark.slow
def test_an_interrupt_ends_all_processes():
    script = """
from tests.simulation.pool import prepare_process, results
prepare_process()
for _ in results(exec, [("pass",), ("while True: pass",)], 2):
    print(flush=True)
"""
    with subprocess.Popen([sys.executable, "-c", script], cwd=ROOT, stdout=subprocess.PIPE) as run:
        run.stdout.readline()
        run.send_signal(signal.SIGINT)
        run.communicate(timeout=SECONDS)  # the workers hold the pipe too
    assert run.returncode == -signal.SIGINT
