"""The memtable shows its rows in key order, however many are new since the last scan."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest

from dynamokv.storage.lsm.memtable import GROUP_KEYS, Memtable


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(5))
def test_a_range_is_in_order_between_writes(seed: int, monkeypatch) -> None:
    monkeypatch.setattr("dynamokv.storage.lsm.memtable.GROUP_KEYS", 100)
    random = Random(seed)
    memtable, rows = Memtable(), dict[bytes, bytes | None]()
    for _ in range(12):
        batch = [
            (b"%05d" % random.randrange(20_000), random.choice((b"value", None)))
            for _ in range(random.choice((1, 10, 4000)))
        ]
        memtable.apply(batch)
        rows.update(batch)
        start, end = sorted(b"%05d" % random.randrange(20_000) for _ in range(2))
        wanted = sorted((key, value) for key, value in rows.items() if start <= key < end)
        assert memtable.between(start, end) == wanted
        assert list(memtable.walk(start, end, reverse=False)) == wanted
        assert list(memtable.walk(start, end, reverse=True)) == wanted[::-1]


def test_writes_sort_only_what_would_delay_a_walk() -> None:
    compared = []

    class Key(bytes):
        def __lt__(self, other):
            compared.append(self)
            return super().__lt__(other)

    memtable, batch = Memtable(), [(Key(b"%07d" % at), b"") for at in range(4 * GROUP_KEYS)]
    memtable.apply(batch[:GROUP_KEYS])
    assert not compared
    memtable.apply(batch[GROUP_KEYS:])
    compared.clear()
    assert next(memtable.walk(b"", b"z", reverse=True)) == batch[-1]
    assert 0 < len(compared) < 2 * GROUP_KEYS


def test_keys_and_bounds_may_be_short() -> None:
    keys = [bytes(key) for size in range(4) for key in product((0, 1, 255), repeat=size)]
    memtable = Memtable(dict.fromkeys(keys[::2]))
    memtable.apply([(key, None) for key in keys[1::2]])
    for start, end in product(keys, keys):
        wanted = [(key, None) for key in sorted(keys) if start <= key < end]
        assert memtable.between(start, end) == wanted


def test_a_scan_agrees_with_a_get_at_each_step_of_a_write() -> None:
    """Without the GIL, another thread may read between any two steps."""
    scans = []

    class Watched(dict):
        def __setitem__(self, key, value):
            scans.append(memtable.between(b"", b"z"))
            super().__setitem__(key, value)
            scans.append(memtable.between(b"", b"z"))

    memtable = Memtable(Watched())
    memtable.apply([(b"key", b"value")])
    assert scans == [[], [(b"key", b"value")]]
