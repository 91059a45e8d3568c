"""The nemesis without namespaces, short enough for each run of the tests."""

from __future__ import annotations

import pytest

from tests.nemesis import faults
from tests.nemesis.machines import on_loopback
from tests.nemesis.run import Plan, run

# Its length is in rounds, and not in seconds. So a slow machine takes longer, and does not fail.
SHORT = Plan(
    seconds=1,
    seed=1,
    faults=faults.WITHOUT_NAMESPACES,
    rounds_min=len(faults.WITHOUT_NAMESPACES),
    fault_seconds=(2.0, 3.0),
    calm_seconds=(1.5, 2.0),
    loans_seconds=0,
    lull_share=0,
    local_share_min=0,
)


@pytest.mark.program
@pytest.mark.timeout(400)
def test_promises_hold_under_kills_pauses_and_restarts(tmp_path):
    with on_loopback(("m1", "m2", "m3", "client"), tmp_path) as machines:
        verdict = run(SHORT, machines, tmp_path)
    assert verdict.passed, f"{verdict.summary()}\nhistory and logs are in {tmp_path}"
    assert set(verdict.injected) == {"kill", "pause", "restart"}
    assert "reads were local" in verdict.summary()
    assert verdict.summary().count("longest call beside") == len(verdict.injected)
