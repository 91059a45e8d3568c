"""All members are killed at once, and come back from disk: what was acknowledged is there."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from tests.chaos.ring import Ring
from tests.support.soak import SOAK


@pytest.mark.slow
def test_all_killed_and_back(tmp_path: Path) -> None:
    kill_all(tmp_path, "fsync", cycles=3, seed=11)


@pytest.mark.chaos
@pytest.mark.timeout(400)
@pytest.mark.parametrize("seed", range(1, SOAK + 1))
@pytest.mark.parametrize("durability", ["os", "interval", "fsync"])
def test_all_killed_many_times(tmp_path: Path, durability: str, seed: int) -> None:
    """A kill is no power cut: what the kernel took is not lost, whatever the durability."""
    kill_all(tmp_path, durability, cycles=8, seed=seed)


def kill_all(folder: Path, durability: str, cycles: int, seed: int) -> None:
    rng = random.Random(seed)
    with Ring(folder, durability=durability) as ring:
        for cycle in range(cycles):
            for number, member in enumerate(ring.members):
                member.ask("load", f"c{cycle}-{number}", 3, False)
            ring.wait_acks(rng.randrange(50, 600))
            ring.kill_all()
            ring.restart_all()
            ring.assert_nothing_lost()
            for number, member in enumerate(ring.members):
                member.ask("put", f"after-{cycle}-{number}", number, consistency="ALL")
