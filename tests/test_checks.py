"""The commands that run the checks: they leave none out, and no failure is lost."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tomllib
import warnings
from pathlib import Path

import pytest

from tests.changed import changed_files, paths_to_test
from tests.documents import ROOT, run_python
from tests.support import needs

FAKE_MAKE = """#!/bin/sh
[ "$*" != "$FAILING" ]
"""


@pytest.mark.slow
def test_every_fifth_case_of_a_sampled_test_is_quick(tmp_path):
    (tmp_path / "test_series.py").write_text(
        "import pytest\n"
        "@pytest.mark.sampled\n"
        "@pytest.mark.parametrize('number', range(12))\n"
        "def test_case(number): pass\n"
    )
    command = ("-m", "pytest", "-p", "tests.conftest", "--collect-only", "-q", "-m", "not slow")
    run = run_python(*command, cwd=tmp_path)
    assert re.findall(r"test_case\[(\d+)\]", run.stdout) == ["0", "5", "10"]


def test_only_our_own_warnings_are_errors():
    def warn(module):
        warnings.warn_explicit("old", DeprecationWarning, f"{module}.py", 1, module)

    with pytest.raises(DeprecationWarning):
        warn("dynamokv.api")
    with warnings.catch_warnings(record=True) as shown:
        warn("django.core")
    assert len(shown) == 1


def test_the_checks_run_on_the_oldest_python_that_installs():
    oldest = (ROOT / ".python-version").read_text("utf-8").strip()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    assert project["requires-python"] == f">={oldest}"
    for page in ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "docs/installation.md"):
        assert f"Python {oldest} or newer" in (ROOT / page).read_text("utf-8"), page


def ci_run(folder: Path, *arguments: str, failing: str = "") -> tuple[int, str]:
    """The exit code and the summary, with programs that do nothing."""
    for name in ("make", "chromium", "redis-server", "ip", "nft"):
        (folder / name).write_text(FAKE_MAKE)
        (folder / name).chmod(0o755)
    environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}", "FAILING": failing}
    environment["PYTHON"] = sys.executable
    command = ["bash", ROOT / ".ci" / "run", *arguments]
    run = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    return run.returncode, run.stdout.partition("==> summary")[2]


@pytest.mark.sampled
@needs.program("bash")
@pytest.mark.parametrize("failing", ["test", "check"])
def test_a_run_goes_on_after_a_failure_and_names_it(tmp_path, failing):
    code, summary = ci_run(tmp_path, failing=failing)
    assert code == 1
    assert re.findall(r"FAILED +\d+ s  make (.*)", summary) == [failing]
    assert {"python3.15", "docs"} <= set(re.findall(r"passed +\d+ s  make (.*)", summary))


@needs.program("bash")
def test_the_two_parts_of_everything_have_each_check(tmp_path):
    (first, usual), (second, long) = ci_run(tmp_path), ci_run(tmp_path, "--long")
    assert (first, second) == (0, 0)
    targets = set(re.findall(r"(?m)^([a-z%-]+):[^#\n]*## ", (ROOT / "Makefile").read_text()))
    no_checks = {"help", "install", "format", "lock", "clean", "bench", "figures", "scale"}
    made_of_others = {"test-all", "test-changed", "everything", "python%"}
    by_hand = {"fuzz", "model", "nemesis", "newest", "nogil", "reworded"}
    steps = set(re.findall(r" s  make ([a-z-]+)", usual + long))
    assert targets - steps == no_checks | made_of_others | by_hand
    parts = re.findall(r"(\S+) (?:ONLY|SUITES)=(.*)", usual + long)
    assert sorted(parts) == sorted(re.findall(r"(\S+) EXCEPT=(.*)", usual + long))


def git(folder: Path, *arguments: str) -> None:
    author = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=no"]
    subprocess.run(["git", *author, *arguments], cwd=folder, check=True, capture_output=True)


def commit(folder: Path, name: str) -> None:
    (folder / name).write_text(name)
    git(folder, "add", name)
    git(folder, "commit", "-m", name)


@needs.program("git")
def test_changed_files_are_edited_moved_or_new(tmp_path):
    git(tmp_path, "init")
    for name in ("same", "edited", "moved"):
        commit(tmp_path, name)
    git(tmp_path, "mv", "moved", "arrived")
    for name in ("edited", "new one"):
        (tmp_path / name).write_text("changed")
    assert sorted(changed_files(tmp_path, "HEAD")) == ["arrived", "edited", "moved", "new one"]


@pytest.mark.parametrize(
    ("files", "paths"),
    [
        (["dynamokv/api/plumbing/sessions/lazy.py"], ["tests/api/plumbing/sessions"]),
        (["dynamokv/api/untested/new.py"], ["tests/api"]),
        (["dynamokv/api/plumbing/sessions/lazy.py", "tests/api/conftest.py"], ["tests/api"]),
        (["examples/cart/app.py"], ["tests/examples"]),
        (["docs/start.md", "dynamokv/util/logs.py"], ["tests/test_docs.py"]),
        ([], []),
    ],
)
def test_a_changed_file_has_the_tests_of_its_nearest_folder(tmp_path, files, paths):
    for name in ("api/plumbing/sessions/test_lazy.py", "examples/test_cart.py", "test_docs.py"):
        (tmp_path / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "tests" / name).touch()
    assert paths_to_test(tmp_path, files) == paths
