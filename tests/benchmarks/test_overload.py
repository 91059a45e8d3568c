"""A spike is judged by the times at which its calls were due."""

import asyncio

import pytest

from benchmarks.harness import report
from benchmarks.harness.figures import Figure, Row
from benchmarks.harness.stores import Store
from benchmarks.published import pages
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
    # The calls of the spike begin 1.15 to 2.15 s late, and then take no time.
    assert (figures["started"], figures["served"]) == (50 * share, 100)


def test_a_bound_refuses_the_calls_beyond_it(monkeypatch):
    under_way = most = 0

    async def call(key):
        nonlocal under_way, most
        under_way += 1
        most = max(most, under_way)
        await asyncio.sleep(0)
        under_way -= 1

    # After the first call has begun, all others are due at once.
    for module in (load, overload):
        monkeypatch.setattr(module, "perf_counter", lambda: 10.0 if most else 0.0)
    counts = overload.Counts(before=1, during=1, after=1)
    generator = overload.SpikeLoad(Store({"get": call, "put": call}), counts, "bound")
    figures, [error] = asyncio.run(generator.spike(peak=1024, times=2))
    assert most == overload.BOUND
    assert figures["failed"] > 50
    assert "too many calls" in error


def test_a_measurement_that_was_cut_off_is_printed_as_over():
    figure = Figure("spike", "recovery", "s", cut_off_at=10)
    assert report.table([Row("name", figure, (2.0, 10.0, 10.0))])[-1].count("over 10") == 2
    assert pages.shown([10.0, 10.0], cut_off_at=10) == "over 10"
    assert pages.shown([2.0, 10.0], cut_off_at=10) == "2.0 to over 10"
