"""``python -m tests.conformance.session SUITE REPORT [--quick | TEST ...]``: one run of pytest, at
the top of a source distribution. REPORT gets the outcome of each test, as JSON."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest

from tests.conformance.suite import Suite, load, matching

TEST_SECONDS = 300
"""After this time a test counts as hanging."""


class Recorder:
    """Chooses the tests to run, and notes what became of each."""

    def __init__(self, suite: Suite, quick: bool, only: list[str]) -> None:
        self.suite = suite
        self.quick = quick
        self.only = only
        self.outcomes: dict[str, str] = {}

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        if self.only:
            items[:] = [item for item in items if item.nodeid in self.only]
        for item in items:
            if matching(self.suite.excluded, item.nodeid):
                self.outcomes[item.nodeid] = "excluded"
            elif self.quick and matching(self.suite.timed, item.nodeid):
                self.outcomes[item.nodeid] = "timed"
        items[:] = [item for item in items if item.nodeid not in self.outcomes]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self.outcomes.get(report.nodeid) == "failed":
            return
        if report.when == "call" or not report.passed:
            self.outcomes[report.nodeid] = report.outcome


def main(name: str, report: str, *choice: str) -> int:
    module = load(name)
    quick = choice == ("--quick",)
    recorder = Recorder(module.SUITE, quick, [] if quick else list(choice))
    # Libraries call their own tests ``tests`` too.
    for ours in [it for it in sys.modules if it.partition(".")[0] == "tests"]:
        del sys.modules[ours]
    sys.path.insert(0, str(Path.cwd()))
    own_settings = ["-c", os.devnull, "--rootdir=.", "--confcutdir=.", "-p", "no:cacheprovider"]
    own_settings += ["-o", "asyncio_default_fixture_loop_scope=function"]
    output = ["-q", "--tb=short", "--disable-warnings", f"--timeout={TEST_SECONDS}"]
    status = pytest.main([*own_settings, *output, *module.SUITE.arguments], [module, recorder])
    Path(report).write_text(json.dumps(recorder.outcomes), "utf-8")
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
