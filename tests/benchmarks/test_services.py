"""The workload ``services`` runs with the stores that are installed, and lists the others."""

import json

import pytest

from benchmarks.__main__ import main
from benchmarks.workloads import services

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]


@pytest.fixture
def quick(tmp_path):
    def run(*options):
        output = tmp_path / "latest.json"
        assert main(["services", "--quick", f"--output={output}", *options]) == 0
        return {row["name"]: row for row in json.loads(output.read_text("utf-8"))["rows"]}

    return run


def test_a_quick_run_reports_every_figure_of_the_installed_stores(quick):
    absent = services.missing()
    expected = {
        name
        for name in services.FIGURES
        if not any(f".{part}" in name for part in absent)
        and not ("redis" in absent and name.endswith(".ratio"))
    }
    rows = quick()
    assert rows.keys() == expected
    assert [name for name, row in rows.items() if row["median"] <= 0] == []
    for name in (name for name in rows if name.endswith((".mean.ratio", ".p99.ratio"))):
        _, shape, store, part, _ = name.split(".")
        ours, redis = (rows[f"services.{shape}.{one}.{part}"]["median"] for one in (store, "redis"))
        assert rows[name]["median"] == pytest.approx(ours / redis)


def test_one_shape_runs_alone_and_a_missing_server_is_skipped(quick, monkeypatch, capsys):
    monkeypatch.setenv("PATH", "")
    rows = quick("--shapes", "idle", "--stores", "redis", "member")
    assert rows.keys() == {"services.idle.member.mean", "services.idle.member.p99"}
    assert (
        "skipped: redis is not installed: apt-get install redis-server" in capsys.readouterr().out
    )
