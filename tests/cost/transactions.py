"""Atomic items, transactions and indexes: from a member's lone caller, in all three members."""

import random
from contextlib import closing
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from benchmarks.harness.calls import names
from benchmarks.micro import samples
from benchmarks.workloads.ring.transactions import calls_of
from dynamokv import Index
from dynamokv.api.indexes.index_catalog import IndexCatalog, change
from tests.cost.counting import cost_of
from tests.cost.crowd import Crowd
from tests.cost.sizes import grown_ring
from tests.support.handles import scope_of

KEYS = names(12)
"""Several keys, so that each member coordinates some."""


def cost_of_kind(kind):
    """Of a call of ``python -m benchmarks transactions``."""
    return _cost(kind, grown_ring(3), lambda crowd: calls_of(crowd.stores[0])[kind])


def cost_with_stored_index():
    """Of a put that keeps its entry in a ready index, by a handle that has not declared it."""

    def put_in(crowd):
        catalog = IndexCatalog().with_index(Index("city", field="city"))
        users, ready = crowd.stores[0].atomic("users"), catalog.with_ready(catalog.indexes[0])
        crowd.play([lambda _: users._run(change(scope_of(users), lambda _: ready))], 1)
        return lambda key: users.put(key, {"city": "Rome", "name": key})

    return _cost("stored", replace(grown_ring(3), fences=((b"users", 1),)), put_in)


def _cost(seed, ring, call_in):
    random.seed(seed)
    with patch.object(samples, "SystemRng", lambda: random):  # so that each run counts the same
        crowd = Crowd(ring)
    call = call_in(crowd)

    async def work(_):
        for key in KEYS:
            await call(key)

    with closing(crowd.loop):
        return cost_of(partial(crowd.play, [work], 1), len(KEYS))
