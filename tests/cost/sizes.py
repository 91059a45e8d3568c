"""What a key costs rings of several sizes, in all members together, without leases or disks.

The members have joined one by one, and then regrouped. ``python -m tests.cost.sizes [SIZE ...]``
prints the function calls and frames a key, and with 3 and 12 members their ratio.
"""

from __future__ import annotations

import json
import math
import random
import sys
from contextlib import closing
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from benchmarks.micro import samples
from dynamokv.api.plumbing.sessions import waiters
from dynamokv.bench.load import CALLERS
from dynamokv.bench.ycsb import RANKS, zipfian
from dynamokv.ring.planner import PlannedMember, plan
from dynamokv.ring.record import RingMember
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.cost.counting import calls_of
from tests.cost.crowd import RECORDS, VALUE, Crowd

SIZES = 3, 4, 6, 12
LONE_CALLS = 200
CALLS_OF_A_CALLER = 6
BATCHES, BATCH_KEYS = 4, 100


def grown_ring(size):
    three, ids = samples.topology(samples.NODES), [bytes([at + 1]) * 16 for at in range(size)]
    owners = [()] * three.partitions
    for count in range(1, size + 1):
        joined = [*map(PlannedMember, ids[:count])]
        while moves := plan(joined, owners, three.n, moves_max=len(owners), regroup=count == size):
            for move in moves:
                owners[move.partition] = move.owners
    members = tuple(RingMember(it, f"127.0.0.1:{7500 + at}", "", 1) for at, it in enumerate(ids))
    return replace(three, members=members, owners=tuple(owners), level=FEATURE_LEVEL)


async def _get(key, store):
    assert await store.get(key) == VALUE


async def _put(key, store):
    await store.put(key, VALUE)


async def _batch_get(keys, store):
    assert dict(await store.batch_get(keys)) == dict.fromkeys(keys, VALUE)


async def _batch_put(keys, store):
    (await store.batch_put(dict.fromkeys(keys, VALUE))).raise_for_errors()


def _cost(crowd, calls, callers, keys_of_a_call=1):
    keys, (_, before) = len(calls) * keys_of_a_call, crowd.totals()
    functions = calls_of(partial(crowd.play, calls, callers))
    _, after = crowd.totals()
    return round(functions / keys, 1), round((after - before) / keys, 2)


def _costs_of(size):
    random.seed(size)
    rank, crowd, callers = zipfian(RANKS), Crowd(grown_ring(size)), CALLERS * size
    keys = [f"user{rank() % RECORDS}" for _ in range(CALLS_OF_A_CALLER * callers)]
    mixed = [partial((_get, _put)[at % 2], key) for at, key in enumerate(keys)]
    distinct = sorted({*keys})
    batches = [random.sample(distinct, BATCH_KEYS) for _ in range(BATCHES)]
    with closing(crowd.loop):
        crowd.play([partial(_batch_put, distinct)], 1)
        yield "lone A", _cost(crowd, mixed[:LONE_CALLS], 1)
        yield "crowd A", _cost(crowd, mixed, callers)
        for name, call in ("batch_get", _batch_get), ("batch_put", _batch_put):
            yield name, _cost(crowd, [partial(call, it) for it in batches], 1, BATCH_KEYS)
        crowd.stores = [it.atomic() for it in crowd.stores]
        crowd.play([partial(_put, key) for key in distinct], callers)
        yield "atomic lone A", _cost(crowd, mixed[:LONE_CALLS], 1)
        yield "atomic crowd A", _cost(crowd, mixed, callers)


def costs_by_size(sizes=SIZES):
    with patch.object(samples, "SystemRng", lambda: random):  # so that each run counts the same
        found = {size: dict(_costs_of(size)) for size in sizes}
    if {3, 12} <= found.keys():
        found["12 / 3"] = {it: round(found[12][it][0] / found[3][it][0], 2) for it in found[3]}
    return {f"{size} members: {it}": row[it] for size, row in found.items() for it in row}


def show(rows):
    """Print a JSON object, with one line for each row."""
    lines = ",\n".join(f"  {json.dumps(name)}: {json.dumps(it)}" for name, it in rows.items())
    sys.stdout.write(f"{{\n{lines}\n}}\n")


if __name__ == "__main__":
    waiters.SLOW_SECONDS = math.inf  # Counting slows a call down.
    show(costs_by_size([*map(int, sys.argv[1:])] or SIZES))
