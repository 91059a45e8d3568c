"""SIGTERM at a random moment: every process ends, whatever it was in the middle of."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos import terminated
from tests.support.small_rings import PARTITIONS
from tests.support.soak import SOAK

ROOT = Path(__file__).resolve().parents[2]


def terminate(count: int, seconds: float, folder: Path) -> None:
    command = [sys.executable, "-m", "tests.chaos.terminated", str(count)]
    ended = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=seconds, check=False,
        env={"TMPDIR": str(folder), "DYNAMOKV_PARTITIONS": PARTITIONS},
    )  # fmt: skip
    assert ended.stdout, ended.stderr
    sys.stdout.write(ended.stdout)
    figures = json.loads(ended.stdout)
    assert not figures["wrong"], ended.stderr
    assert figures["ended"] == count


@pytest.mark.slow
def test_some_end(tmp_path: Path) -> None:
    terminate(len(terminated.KINDS), 55.0, tmp_path)


@pytest.mark.chaos
@pytest.mark.timeout(400 * SOAK)
def test_many_end(tmp_path: Path) -> None:
    terminate(30 * SOAK, 350.0 * SOAK, tmp_path)
