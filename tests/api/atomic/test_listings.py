"""Listings of atomic keys agree with later reads, after a write that has reached one owner only."""

import io
from contextlib import suppress
from itertools import permutations

import pytest

from dynamokv import QuorumError, backup
from dynamokv.testing import Ring

WRITES = {
    "delete": lambda stock: stock.delete("tea", timeout=2),
    "expiry": lambda stock: stock.put("tea", 2, ttl=0.5, timeout=2),
    "insert": lambda stock: stock.put("tea", 2, timeout=2),
}


def cleared(kv):
    kv.atomic("stock").clear()
    return []


LISTINGS = {
    "keys": lambda kv: [*kv.atomic("stock").keys()],
    "items": lambda kv: [*kv.atomic("stock").items()],
    "buckets": lambda kv: kv.buckets(atomic=True),
    "export": lambda kv: backup.export_to(kv, io.BytesIO(), share=1),
    "clear": cleared,
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("write", "listing"),
    [*(("delete", it) for it in LISTINGS), ("expiry", "keys"), ("insert", "keys")],
)
def test_a_listing_trusts_no_write_that_was_never_chosen(write, listing):
    """``keys()`` left out a key that existed before and after, and ``clear()`` left it behind."""
    for order in permutations(range(3)):
        with Ring(3, partitions=8) as ring:
            a, b, c = (ring[it] for it in order)
            a.atomic("stock").put("tea", 1)
            if write == "insert":
                a.atomic("stock").delete("tea")
            ring.partition([a], [b], [c])
            with pytest.raises(QuorumError):
                WRITES[write](a.atomic("stock"))
            ring.partition([b])
            found = None
            while found is None:
                ring.advance(0.001)
                with suppress(QuorumError):
                    found = LISTINGS[listing](a)
            ring.partition([a])
            ring.advance(3)
            assert bool(found) == ("tea" in b.atomic("stock"))
