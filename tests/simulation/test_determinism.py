"""One seed is one run, to the last byte: whatever the hash seed of Python, and its version."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import cache

import pytest

from tests.documents import ROOT
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play

pytestmark = pytest.mark.slow

SCRIPT = """
from dataclasses import replace
from tests.simulation.campaign.presets import CAMPAIGN
from tests.simulation.campaign.run import play
from tests.simulation.pool import prepare_process
prepare_process()
for seed in {seeds}:
    print(play(replace(CAMPAIGN.draw(seed), seconds=1.0, aftermath=False)).fingerprint)
"""

SEEDS = (31, 41)
"""In one of them members join, and in the other they leave."""


@cache
def fingerprints(python: str, hash_seed: str, seeds: tuple[int, ...] = SEEDS) -> dict[int, bytes]:
    command = [python, "-c", SCRIPT.format(seeds=seeds)]
    environment = os.environ | {"PYTHONHASHSEED": hash_seed}
    lines = subprocess.check_output(command, env=environment, cwd=ROOT).splitlines()
    assert len(set(lines)) == len(seeds)
    return dict(zip(seeds, lines, strict=True))


def test_a_run_depends_on_no_hash_seed_and_no_earlier_run() -> None:
    assert fingerprints(sys.executable, "1") == fingerprints(sys.executable, "2", SEEDS[::-1])


def test_a_run_is_the_same_again_in_one_process() -> None:
    """Only the first run sampled the keys beside an empty range, which a process does once."""
    plan = Plan(seed=0, seconds=2.0, applications={"ordered buckets": 4}, heals=False)
    assert play(plan).fingerprint == play(plan).fingerprint


@pytest.mark.skipif(
    not os.environ.get("OTHER_PYTHON"),
    reason="set OTHER_PYTHON to another version of Python that has dynamokv's dependencies",
)
def test_two_versions_of_python() -> None:
    assert fingerprints(sys.executable, "1") == fingerprints(os.environ["OTHER_PYTHON"], "1")
