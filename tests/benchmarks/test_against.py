"""``--against`` alternates between two settings of the members, and reports ratios."""

import json
from dataclasses import replace

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import stores
from benchmarks.workloads import sustained

pytestmark = pytest.mark.program


def test_runs_alternate_and_each_figure_is_judged_in_its_own_direction(tmp_path, monkeypatch):
    runs = []

    async def measure(counts, results):
        timeout = stores.node_config({}).request_timeout
        runs.append((timeout, counts))
        for name in ("put.ratio", "put.ours", "flushes"):
            results.add(f"sustained.{name}", 20 / timeout)
        results.add("sustained.merges", 0)

    monkeypatch.setattr(sustained, "measure", measure)
    monkeypatch.setenv(stores.SETTINGS_VARIABLE, "")
    output = tmp_path / "latest.json"
    assert main(["sustained", "--against=request_timeout=8", f"--output={output}", "--check"]) == 1
    one_round = replace(sustained.FULL, rounds=1)
    assert runs == [(timeout, one_round) for timeout in (10, 8, 8, 10)]
    rows = json.loads(output.read_text("utf-8"))["rows"]
    assert [(row["name"], row["values"], row["target"], row["verdict"]) for row in rows] == [
        ("sustained.put.ratio.against", [0.8, 0.8], ">= 0.9", "missed"),
        ("sustained.put.ours.against", [0.8, 0.8], ">= 0.9", "missed"),
        ("sustained.flushes.against", [0.8, 0.8], None, None),
    ]
    assert stores.node_config({}).request_timeout == 10


@pytest.mark.parametrize(
    ("setting", "message"),
    [("weight", "NAME=VALUE"), ("wieght=2", "wieght"), ("weight=heavy", "weight")],
)
def test_a_wrong_setting_is_refused_before_the_first_run(setting, message, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["sustained", f"--against={setting}"])
    assert message in capsys.readouterr().err.splitlines()[-1]
