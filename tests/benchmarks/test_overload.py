"""A spike is judged by the times at which its calls were due."""

import asyncio

import pytest

from benchmarks.harness.stores import Store
from benchmarks.workloads import overload
from dynamokv.bench import load


@pytest.mark.parametrize(("limit", "share", "recovery"), [(0.25, 0, 0.9), (1.65, 1, 0)])
def test_a_late_generator_keeps_its_schedule_through_all_phases(
    monkeypatch, limit, share, recovery
):
    """The first call stalls the process until 0.15 s after the last phase."""
    now = 0.0

    async def call(key):
        nonlocal now
        now = 3.15

    for module in (load, overload):
        monkeypatch.setattr(module, "perf_counter", lambda: now)
    monkeypatch.setattr(overload, "QUICK_SECONDS", limit)
    counts = overload.Counts(before=1, during=1, after=1)
    generator = overload.SpikeLoad(Store({"get": call, "put": call}), counts)
    figures, errors = asyncio.run(generator.spike(peak=1024, times=2))
    assert (figures["quick"], figures["longest"], errors) == (share, 3.15, [])
    assert figures["recovery"] == pytest.approx(recovery)
