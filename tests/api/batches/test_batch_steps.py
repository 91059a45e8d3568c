"""A large batch lets the other tasks of its event loop run."""

import asyncio
from collections import Counter
from itertools import count

import cbor2
import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.batches import batches
from dynamokv.testing import Ring

KEYS = [str(it) for it in range(100)]
STEP_KEYS = 8


class CountingSerializer:
    """Counts the values that it converts in each round of the loop."""

    def __init__(self):
        self.round, self.counts = 0, Counter()

    async def follow_rounds(self):
        for self.round in count(1):
            await asyncio.sleep(0)

    def dumps(self, value):
        self.counts[self.round] += 1
        return cbor2.dumps(value)

    def loads(self, data):
        self.counts[self.round] += 1
        return cbor2.loads(data)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("kind", "options"), [("bucket", {}), ("bucket", {"consistency": "all"}), ("atomic", {})]
)
async def test_each_step_of_a_batch_has_a_bounded_number_of_keys(monkeypatch, kind, options):
    """A member read all keys in one step, because it had to wait for nobody."""
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", STEP_KEYS)
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", STEP_KEYS)
    monkeypatch.setattr(batches, "STEP_BYTES", STEP_KEYS * batches.LOOKUP_BYTES)
    serializer, items = CountingSerializer(), {key: [key] for key in KEYS}
    async with dynamokv.AsyncNode(partitions=8, serializer=serializer) as kv:
        bucket = getattr(kv, kind)("b")
        rounds = asyncio.create_task(serializer.follow_rounds())
        await bucket.batch_put(items)
        serializer.counts.clear()
        async with asyncio.timeout(60):
            while kv.metrics()["counters"]["local_reads"] < 2 * len(KEYS):
                await bucket.batch_get(KEYS)
                await asyncio.sleep(0)
        assert [*(await bucket.batch_get(KEYS, **options)).items()] == [*items.items()]
        rounds.cancel()
    assert 0 < max(serializer.counts.values()) <= 3 * STEP_KEYS


def test_a_value_that_cannot_be_read_fails_alone_among_those_decoded_together(monkeypatch):
    monkeypatch.setattr(batches, "STEP_BYTES", 20 * batches.LOOKUP_BYTES)
    with Ring(1, partitions=8) as ring:
        ring[0].bucket("b").batch_put({key: [int(key)] for key in KEYS} | {"50": "no list"})
        found = ring[0].bucket("b", type=list[int]).batch_get(["none", *KEYS], partial=True)
    assert [*found.items()] == [("none", None), *((it, [int(it)]) for it in KEYS if it != "50")]
    assert [*found.errors] == ["50"]
    assert isinstance(found.errors["50"], dynamokv.InvalidValue)
