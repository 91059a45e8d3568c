"""The bound of the in-memory engine: what it counts, reports and refuses."""

import random
import tracemalloc

import pytest

from dynamokv.errors import DiskFull
from dynamokv.storage.memory import RESERVE, BoundedMemoryEngine

BOUND = 100_000
VALUE, TOMBSTONE = bytes(1000), bytes(50)


def bounded(bytes_max=BOUND):
    return BoundedMemoryEngine(bytes_max, lambda key: key == b"essential")


def fill(engine, value):
    with pytest.raises(DiskFull, match="memory_bytes_max=100,000"):  # noqa: PT012
        for number in range(BOUND):
            engine.apply([(b"%d-%d" % (len(value), number), value)], sync=False)


def test_it_reports_when_the_bound_is_crossed_in_either_direction():
    engine, reports = bounded(), []
    engine.watch_bound(lambda bound: reports.append((bool(bound), engine.used_share >= 1)))
    for batch in ([(b"a", VALUE)], [(b"b", bytes(BOUND))], [(b"c", VALUE)], [(b"b", None)]):
        engine.apply(batch, sync=False)
    assert reports == [(False, False), (True, True), (False, False)]


def test_values_may_use_half_of_the_reserve_and_tombstones_the_rest():
    engine = bounded()
    fill(engine, VALUE)
    assert engine.memory_bytes == pytest.approx(BOUND * (1 + RESERVE / 2), abs=1300)
    fill(engine, TOMBSTONE)
    assert engine.memory_bytes == pytest.approx(BOUND * (1 + RESERVE), abs=300)
    before = dict(engine.rows)
    with pytest.raises(DiskFull):
        engine.apply([(b"1000-0", None), (b"new", VALUE * 2)], sync=False)
    assert engine.rows == before
    passing = [(b"50-0", TOMBSTONE * 2), (b"essential", VALUE), (b"1000-0", None)]
    engine.apply(passing, sync=False)
    assert [(key, engine.get(key)) for key, _ in passing] == passing


def test_a_batch_that_frees_space_is_taken_with_all_its_rows():
    """The tombstone of a key that only other owners held failed all deletes of its batch."""
    engine = bounded()
    fill(engine, VALUE)
    fill(engine, TOMBSTONE)
    engine.apply([(b"1000-0", TOMBSTONE), (b"of other owners", TOMBSTONE)], sync=False)
    assert engine.get(b"of other owners") == TOMBSTONE


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("value_bytes", [60, 1000])
def test_it_counts_about_what_python_allocates(value_bytes):
    engine, rng = bounded(1 << 30), random.Random(0)
    tracemalloc.start(1)
    try:
        for number in range(8000):
            key = (number % 16).to_bytes(2) + rng.randbytes(14)
            engine.apply([(key, rng.randbytes(value_bytes))], sync=False)
        traces = tracemalloc.take_snapshot().statistics("filename")
    finally:
        tracemalloc.stop()
    ours = ("memory.py", "random.py", "sorted_keys.py")
    allocated = sum(one.size for one in traces if one.traceback[0].filename.endswith(ours))
    assert allocated <= engine.memory_bytes <= 1.3 * allocated
