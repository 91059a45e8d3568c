"""The store of tables under crashes, full disks, failing disks and damage: everywhere, with options
so small that a short script has flushes and merges."""

from __future__ import annotations

import errno
import logging
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.manifest.manifest import RESERVE_BYTES
from dynamokv.storage.lsm.options import Compaction, LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from tests.storage.lsm.crash_harness import Campaign
from tests.storage.lsm.damaging import (
    cuts,
    damage_everywhere,
    fail_everywhere,
    flips,
    full_everywhere,
    losses,
)
from tests.storage.lsm.stores import NoLock
from tests.storage.lsm.workload import Run, Script, random_steps, salts_of
from tests.support.soak import SOAK

TINY: Final = LSMOptions(
    block_bytes=64, memtable_bytes=2000, merge_tables=2, table_bytes=500, level_bytes=2000
)
TIERED: Final = LSMOptions(
    block_bytes=64,
    memtable_bytes=1000,
    merge_tables=2,
    table_bytes=500,
    level_bytes=2000,
    compaction=Compaction.SIZE_TIERED,
    bloom_bits=0,
)
OPTIONS: Final = {"tiny": TINY, "tiered": TIERED}
LARGE: Final = LSMOptions(memtable_bytes=20_000, merge_tables=2, level_bytes=50_000)


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    """Thousands of crashes warn in as many lines."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


def script(seed: int, batches: int = 40, sync_share: float = 0.5, *, options: str) -> Script:
    def open_store(disk: SimulatedDisk, directory: Path) -> LSMEngine:
        return LSMEngine(
            directory,
            LARGE if options == "large" else OPTIONS[options],
            files=disk,
            salt=salts_of(disk),
            lock=NoLock,
            background=False,
            clock=lambda: 0.0,
        )

    name = f"lsm {options}, seed={seed} batches={batches} sync_share={sync_share}"
    return Script(name, random_steps(seed, batches, sync_share=sync_share), open_store)


@pytest.mark.parametrize("options", OPTIONS)
def test_the_script_has_flushes_and_merges(options: str) -> None:
    names: set[str] = set()
    story = script(1, options=options)
    disk = story.new_disk()
    disk.on_call = lambda call: names.add(f"{call.operation.value} {call.path.name[:5]}")
    Run(story, disk).go()
    assert {
        "append build",
        "replace table",
        "append manif",
        "remove table",
        "remove wal-0",
    } <= names
    assert {"link table", "append wal-0", "replace CURRE"} <= names


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("options", "sync_share"), [("tiny", 0.4), ("tiered", 1.0)])
def test_a_crash_at_every_call(options: str, sync_share: float) -> None:
    story = script(1, 10 if options == "tiny" else 8, sync_share, options=options)
    # The second story has more calls, and a sync that is missing shows at several of them.
    every = 1 if options == "tiny" else 2
    campaign = Campaign(story, losses_tried=4, recovery_losses=2, recovery_every=90, every=every)
    report = campaign.crash_everywhere()
    assert report.crashes > 80
    assert report.survivors > 200
    assert report.recoveries > 40


@pytest.mark.slow
@pytest.mark.parametrize(("full_error", "patience"), [(errno.ENOSPC, 0), (errno.EDQUOT, 3)])
def test_a_disk_that_is_full_at_every_byte(full_error: int, patience: int) -> None:
    story = script(2, 14, options="tiny")
    low = full_everywhere(story, range(0, RESERVE_BYTES, 20_011), full_error=full_error)
    assert low.crashes == 14
    capacities = range(RESERVE_BYTES + patience, RESERVE_BYTES + 4000, 167)
    high = full_everywhere(story, capacities, patience=patience, full_error=full_error)
    assert high.failures > 10


@pytest.mark.parametrize("options", OPTIONS)
@pytest.mark.slow
def test_a_failure_of_every_call(options: str) -> None:
    every = 9 if options == "tiny" else 17
    report = fail_everywhere(script(3, 9, options=options), every=every)
    assert report.crashes > 40
    assert report.failures > 20


@pytest.mark.slow
@pytest.mark.parametrize("options", OPTIONS)
def test_what_a_failed_sync_dropped_and_the_kernel_still_shows(options: str) -> None:
    assert fail_everywhere(script(3, 9, options=options), shown=True).failures > 10


@pytest.mark.slow
def test_damage_to_every_file() -> None:
    story = script(4, 14, options="tiny")
    flipped = damage_everywhere(story, partial(flips, every=173))
    assert flipped.survivors == flipped.crashes > 150
    assert flipped.forgot > 10
    assert flipped.failures > 10
    cut = damage_everywhere(story, partial(cuts, every=43), silent="wal")
    assert cut.survivors == cut.crashes > 80
    lost = damage_everywhere(story, losses, silent="wal")
    assert lost.survivors == lost.crashes > 4


@pytest.mark.chaos
@pytest.mark.parametrize("seed", range(10 * SOAK))
def test_power_cuts_among_large_values(seed: int) -> None:
    steps = random_steps(seed, 10, value_bytes=9000, extras=seed % 10 == 0)
    story = replace(script(seed, 10, options="large"), steps=steps, sector_bytes=512)
    Run(story, disk := story.new_disk()).go()
    assert any(b"heads" in data for data in disk.contents().values())
    campaign = Campaign(story, losses_tried=4, recovery_losses=0, every=19 + seed % 17)
    assert campaign.crash_everywhere().crashes > 1


@pytest.mark.chaos
@pytest.mark.timeout(900 * SOAK)
@pytest.mark.parametrize("options", OPTIONS)
@pytest.mark.parametrize("seed", range(SOAK))
def test_every_fault_in_a_long_script(seed: int, options: str) -> None:
    """The longer the soak, the closer are the calls and bytes that are tried."""
    calls, size = max(1, 29 // SOAK), max(1, 499 // SOAK**2)
    story = script(100 + seed, 40, (0.5, 0.0, 1.0)[seed % 3], options=options)
    campaign = Campaign(story, losses_tried=8, recovery_losses=2, recovery_every=size, every=calls)
    assert campaign.crash_everywhere().crashes > 8
    full_everywhere(story, range(RESERVE_BYTES, RESERVE_BYTES + 8000, size), patience=seed % 4)
    fail_everywhere(story, every=calls)
    damage_everywhere(story, partial(flips, every=size))
    damage_everywhere(story, partial(cuts, every=size), silent="wal")
