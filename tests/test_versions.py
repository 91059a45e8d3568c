"""What ``make lowest`` and ``make newest`` install."""

from __future__ import annotations

import tomllib

import pytest

from dynamokv.contrib.extras import OLDEST
from tests.simulation.second_python import ROOT
from tests.versions import main, requirements


def test_every_package_has_a_lowest_version() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    lowest, newest = requirements(project, "lowest"), requirements(project, "newest")
    assert len(lowest) > len(newest) > 5
    assert {"flask==3", *(f"{name}=={oldest}" for name, oldest in OLDEST.values())} <= set(lowest)
    assert not [text for text in lowest if ">" in text.partition(";")[0]]
    assert not [text for text in newest if "==" in text.partition(";")[0]]


def test_versions_are_taken_from_their_bounds() -> None:
    project = {
        "dependencies": ["a>=1.2.3,<2", "b>=3"],
        "optional-dependencies": {"test": ["c[x]>=4, <5; python_version < '3.15'"]},
    }
    exact = ["a==1.2.3", "b==3", "c[x]==4; python_version < '3.15'"]
    assert requirements(project, "lowest") == exact
    project["dependencies"] = ["a", "b<2"]
    with pytest.raises(ValueError, match="without a lowest version: a, b<2"):
        requirements(project, "lowest")


def test_without_free_threaded_python_no_environment_is_made(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["nogil", str(tmp_path / "environment")]) == 0
    assert "SKIPPED" in capsys.readouterr().out
    assert not (tmp_path / "environment").exists()
