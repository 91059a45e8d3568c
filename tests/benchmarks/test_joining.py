"""The client of the workload ``joining`` detects lost and stale reads."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from benchmarks.workloads.joining.dataset import CheckedLoad, value_of

FIRST = value_of("key-0")


@pytest.mark.parametrize(
    ("answer", "errors"),
    [(None, {"WrongValue": 1}), (FIRST, {"WrongValue": 1}), (FIRST + b"1", {})],
    ids=["lost", "stale", "current"],
)
def test_a_read_is_checked_against_the_acknowledged_write(answer, errors):
    store = AsyncMock(**{"get.return_value": answer})
    outcomes = asyncio.run(CheckedLoad(store, keys=1).offer(1000.0, 0.002))
    assert (outcomes.calls, outcomes.errors) == (2, errors)


def test_a_key_whose_put_failed_is_only_read():
    """That put may still take effect, and then replace a later put."""
    store = AsyncMock(**{"put.side_effect": TimeoutError, "get.return_value": FIRST})
    outcomes = asyncio.run(CheckedLoad(store, keys=1).offer(1000.0, 0.004))
    assert (outcomes.calls, outcomes.errors) == (4, {"TimeoutError": 1})
    assert store.put.await_count == 1
