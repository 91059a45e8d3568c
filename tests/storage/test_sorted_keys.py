"""The sorted set against a plain one, with writes between any two lines of a reader."""

from __future__ import annotations

import sys
from itertools import chain
from random import Random

import pytest

from dynamokv.storage import sorted_keys
from dynamokv.storage.sorted_keys import SortedKeys


@pytest.mark.parametrize("reverse", [False, True])
def test_a_lasting_key_comes_once_whenever_leaves_split_and_vanish(monkeypatch, reverse):
    monkeypatch.setattr(sorted_keys, "LEAF_KEYS", 2)
    rng, every = Random(0), [bytes([number]) for number in range(40)]
    lasting, model = set(every[5::13]), set(every)
    keys = SortedKeys(model)

    def write(*_):
        at, adds = rng.randrange(-8, 40), rng.random() < 0.5
        for key in every[max(at, 0) : at + 8]:
            if adds and key not in model:
                keys.add(key)
                model.add(key)
            elif not adds and key not in lasting:
                keys.discard(key)
                model.discard(key)
        return write

    for _ in range(100):
        start, end = sorted(rng.sample(every, 2))
        inside, tracer = set(every[start[0] : end[0]]), sys.gettrace()
        sys.settrace(write)
        try:
            found = list(chain(*keys.slices(start, end, reverse=reverse)))
        finally:
            sys.settrace(tracer)
        assert found == sorted(inside & (lasting | set(found)), reverse=reverse)
        at_rest = list(chain(*keys.slices(start, end, reverse=reverse)))
        assert at_rest == sorted(inside & model, reverse=reverse)


def test_leaves_stay_small_and_a_queue_leaves_no_empty_ones_behind():
    keys = SortedKeys()
    for number in range(5000):
        keys.add(b"%04d" % number)
        keys.discard(b"%04d" % (number - 2000))
    sizes = list(map(len, keys.slices(b"", b"z")))
    assert sum(sizes) == 2000
    assert 0 < min(sizes) <= max(sizes) < 2 * sorted_keys.LEAF_KEYS
