"""Members come and go under load, a newcomer is interrupted, and each read is checked."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest

from benchmarks import elastic
from benchmarks.elastic_client import Load, Phase, value_of
from benchmarks.elastic_newcomer import Arrival, arrival
from dynamokv import DistributedKVStore


def told(_: str) -> None:
    """Progress, which is of no interest here."""


def test_a_quick_run_changes_members_under_load() -> None:
    report = asyncio.run(elastic.changed(elastic.QUICK, told))
    assert [name for name, phase in report.phases.items() if not phase.calls] == []
    assert report.phases[elastic.AT_LAST].calls == elastic.QUICK.keys
    every = elastic.together(report.phases.values())
    assert (every.lost, every.stale) == (0, 0)
    assert len(report.seconds) == 6
    lines = "\n".join(elastic.table(report))
    assert all(name in lines for name in report.phases)


def test_a_newcomer_that_is_killed_again_and_again_arrives() -> None:
    quick = elastic.QUICK
    found = asyncio.run(arrival(quick.newcomer, quick.timeout, told))
    assert found.arrived, found.starts
    assert len(found.starts) > 1
    assert (found.anew, found.missing) == (False, 0)
    assert "none began anew" in elastic.summary(found)


def test_a_start_that_begins_anew_is_noticed() -> None:
    assert not Arrival(100, starts=[(60, "killed"), (40, "arrived")]).anew
    assert Arrival(100, starts=[(60, "killed"), (100, "arrived")]).anew


@pytest.mark.parametrize(
    ("answer", "lost", "stale"), [(None, 1, 0), (value_of(0), 0, 1), (value_of(1), 0, 0)]
)
def test_reads_are_checked_against_acknowledged_writes(
    answer: bytes | None, lost: int, stale: int
) -> None:
    class Store:
        async def put(self, key: str, value: bytes) -> None:
            pass

        async def get(self, key: str) -> Any:
            return answer

    async def main() -> Phase:
        load, phase = Load(cast("DistributedKVStore", Store()), keys=1), Phase()
        for _ in ("put", "get"):
            await load._call(phase, due=0.0)
        return phase

    phase = asyncio.run(main())
    assert (phase.calls, phase.lost, phase.stale) == (2, lost, stale)


def test_a_key_whose_put_failed_is_only_read() -> None:
    """That put may still take effect, and then replace a later one."""
    puts = []

    class Store:
        async def put(self, key: str, value: bytes) -> None:
            puts.append(key)
            raise TimeoutError

        async def get(self, key: str) -> bytes:
            return value_of(0)

    async def main() -> Phase:
        load, phase = Load(cast("DistributedKVStore", Store()), keys=1), Phase()
        for _ in range(4):
            await load._call(phase, due=0.0)
        return phase

    assert asyncio.run(main()).failed == {"TimeoutError": 1}
    assert len(puts) == 1
