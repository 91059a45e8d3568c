"""The command line of the benchmarks: parts and missing packages."""

import sys
from unittest.mock import AsyncMock

import pytest

from benchmarks.__main__ import main
from benchmarks.workloads import MODULES, NEEDS


@pytest.mark.parametrize("name", NEEDS)
def test_a_workload_names_a_missing_package(name, monkeypatch, capsys):
    """``micro`` ended in a traceback without pytest."""
    extra, [module, *_] = NEEDS[name]
    monkeypatch.setitem(sys.modules, module, None)
    assert main([name, "--quick"]) == 2
    said = capsys.readouterr().err
    assert f"needs {module}" in said
    assert f"pip install -e '.[{extra}]'" in said


def test_the_default_run_skips_a_workload_that_lacks_a_package(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("benchmarks.__main__.DEFAULT", ("micro",))
    monkeypatch.setitem(sys.modules, "pytest", None)
    assert main(["--quick", f"--output={tmp_path / 'latest.json'}"]) == 0
    assert "skipped: the workload micro needs pytest" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("healing", ["healing"]),
        ("healing idle --deaths 1", ["idle"]),
        ("--quick idle", ["idle"]),
        ("healing --all", ["healing", "idle"]),
    ],
)
def test_a_part_runs_by_its_name_or_with_its_workload(line, expected, tmp_path, monkeypatch):
    measures = {name: AsyncMock() for name in ("healing", "idle")}
    for name, measure in measures.items():
        monkeypatch.setattr(f"{MODULES[name]}.measure", measure)
    assert main([*line.split(), f"--output={tmp_path / 'latest.json'}"]) == 0
    assert [name for name, measure in measures.items() if measure.called] == expected
