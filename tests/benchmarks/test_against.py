"""``--against`` alternates between two settings of the members, and reports ratios."""

import asyncio

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import against, stores, turns
from tests.benchmarks import alternating

pytestmark = pytest.mark.program


def test_each_figure_is_judged_in_its_own_direction(tmp_path, monkeypatch):
    monkeypatch.setenv(stores.SETTINGS_VARIABLE, "")
    counts = alternating.Counts(log=tmp_path / "log", rounds=2, turns=3)
    rows, _ = against.other_settings(alternating, counts, ["request_timeout=8"])
    assert [(row.name, row.values, str(row.target), row.verdict) for row in rows] == [
        ("sustained.put.ratio.against", (0.8, 0.8), ">= 0.9", "missed"),
        ("sustained.put.ours.against", (0.8, 0.8), ">= 0.9", "missed"),
        ("sustained.flushes.against", (0.8, 0.8), "None", ""),
    ]
    assert stores.node_config({}).request_timeout == 10
    lines = (tmp_path / "log").read_text("utf-8").splitlines()
    assert len({line.split()[0] for line in lines}) == 4, "each run has a process of its own"
    assert [line.replace("begins", "ends") for line in lines[::2]] == lines[1::2]


def test_a_run_waits_until_the_other_gives_up_its_turn(tmp_path_factory):
    path, events = tmp_path_factory.mktemp("t") / "turns", []

    async def run(name, mine):
        for _ in range(3):
            events.append(name)
            await mine.next()
        await mine.end()

    async def both():
        async with turns.served(path):
            first, second = turns.Turns(path), turns.Turns(path)
            await first.next()
            waiting = asyncio.ensure_future(second.next())
            for _ in range(100):
                await asyncio.sleep(0)
            assert not waiting.done()
            running = asyncio.ensure_future(run("first", first))
            await waiting
            await asyncio.gather(run("second", second), running)

    asyncio.run(both())
    assert events == ["first", "second"] * 3


@pytest.mark.parametrize(
    ("setting", "message"),
    [("weight", "NAME=VALUE"), ("wieght=2", "wieght"), ("weight=heavy", "weight")],
)
def test_a_wrong_setting_is_refused_before_the_first_run(setting, message, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["ycsb", "--parts=sustained", f"--against={setting}"])
    assert message in capsys.readouterr().err.splitlines()[-1]
