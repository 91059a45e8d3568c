"""One seed is one run, to the last byte: whatever the hash seed of Python, and its version."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import cache

import pytest

from tests.simulation.campaign.outcome import Outcome
from tests.simulation.campaign.plan import draw
from tests.simulation.campaign.run import play
from tests.simulation.second_python import FOLDER, ROOT, python_in, reason_in

FIRST, SEEDS = 25, 2
"""In both of them members join, leave and fail."""


@cache
def fingerprints(python: str, hash_seed: str) -> list[str]:
    """Of some seeds, each list from a process of its own kind."""
    command = [python, "-m", "tests.simulation.campaign", "--fingerprints"]
    command += ["--first", str(FIRST), "--seeds", str(SEEDS), "--seconds", "1", "--rate", "30"]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, check=True)
    lines = done.stdout.decode().splitlines()
    assert len(set(lines)) == SEEDS
    return lines


@cache
def played(seed: int) -> Outcome:
    return play(draw(seed, 1.0))


@pytest.mark.slow
def test_twice_in_one_process() -> None:
    first, second = played(FIRST), play(draw(FIRST, 1.0))
    assert first.fingerprint == second.fingerprint
    assert first.happened == second.happened


@pytest.mark.slow
def test_seeds_differ() -> None:
    assert played(FIRST).fingerprint != played(FIRST + 1).fingerprint


@pytest.mark.slow
def test_two_hash_seeds() -> None:
    assert fingerprints(sys.executable, "1") == fingerprints(sys.executable, "2")


@pytest.mark.slow
def test_two_versions_of_python() -> None:
    other, reason = python_in(FOLDER), reason_in(FOLDER)
    if not other.exists():
        text = reason.read_text("utf-8") if reason.exists() else "run `make test-all` first"
        pytest.skip(f"no second version of Python: {text}")
    assert fingerprints(sys.executable, "1") == fingerprints(str(other), "1")
