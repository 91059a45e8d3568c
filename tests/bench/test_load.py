"""The load generator: when calls start, and how their outcomes are counted."""

import asyncio

import pytest

from dynamokv.bench import load
from dynamokv.bench.load import STEP, Load, Outcomes, merged


async def succeed(key):
    await asyncio.sleep(0)


async def fail(key):
    raise TimeoutError("too late")


def test_an_open_loop_starts_calls_while_earlier_calls_wait():
    async def run():
        barrier = asyncio.Barrier(50)
        return await Load({"get": lambda key: barrier.wait()}).offer(1000.0, 0.05)

    outcomes = asyncio.run(run())
    assert (outcomes.calls, outcomes.errors) == (50, {})
    assert outcomes.percentile_ms(1.0) > 45


def test_latency_counts_from_when_a_call_was_due(monkeypatch):
    """The first call stalls the process for a minute. The calls that it delayed take no time."""
    now = 0.0

    async def get(key):
        nonlocal now
        now = 60.0

    monkeypatch.setattr(load, "perf_counter", lambda: now)
    outcomes = asyncio.run(Load({"get": get}).offer(1000.0, 0.01))
    assert outcomes.calls == 10
    assert outcomes.percentile_ms(0.1) == pytest.approx(60_000, rel=STEP)


def test_failed_calls_are_counted_and_have_no_latency():
    outcomes = asyncio.run(Load({"get": fail, "put": succeed}).offer(1000.0, 0.01))
    assert outcomes.error_lines() == ["5 calls raised TimeoutError, such as: too late"]
    assert {kind: buckets.total() for kind, buckets in outcomes.histograms.items()} == {"put": 5}


def test_a_phase_includes_its_calls_in_flight():
    async def run():
        called, answer = asyncio.Event(), asyncio.Event()

        async def get(key):
            called.set()
            await answer.wait()

        generator = Load({"get": get})
        generator.start_open_loop(100.0)
        await called.wait()
        ending = asyncio.create_task(generator.end_phase())
        assert not (await asyncio.wait([ending], timeout=0.02))[0]
        answer.set()
        assert (await ending).calls >= 1
        await generator.stop()

    asyncio.run(run())


def test_a_closed_loop_ends_even_if_every_call_fails_at_once():
    assert asyncio.run(Load({"get": fail}).run(0.01)).rate == 0
    assert asyncio.run(Load({"get": succeed}).run(0.01)).rate > 0


def test_a_closed_loop_ends_even_if_no_call_yields():
    async def local_read(key):
        pass

    assert asyncio.run(Load({"get": local_read}).run(0.01)).rate > 0


def test_a_closed_loop_with_a_rate_counts_latency_from_its_schedule(monkeypatch):
    """The first call stalls for 4.5 s. The four calls that became due meanwhile take no time."""
    now = 0.0

    async def get(key):
        nonlocal now
        now = 4.5

    monkeypatch.setattr(load, "perf_counter", lambda: now)
    outcomes = asyncio.run(Load({"get": get}).run(0.01, callers=1, rate=1))
    assert outcomes.calls == 5
    assert outcomes.percentile_ms(0.5) == pytest.approx(2500, rel=STEP)


def test_merged_percentiles_are_those_of_all_calls():
    first, second = Outcomes(), Outcomes()
    for _ in range(99):
        first.succeeded("get", 0.001, second=0)
    second.succeeded("put", 0.5, second=0)
    total = merged([first, second])
    assert total.percentile_ms(0.99) == pytest.approx(1, rel=STEP)
    assert total.percentile_ms(0.999) == pytest.approx(500, rel=STEP)
    assert total.percentile_ms(0.999, "get") == pytest.approx(1, rel=STEP)
    with pytest.raises(ValueError, match="no latencies"):
        Outcomes().percentile_ms(0.5)
