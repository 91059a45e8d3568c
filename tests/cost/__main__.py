"""``python -m tests.cost``: the Python functions that each of the most frequent calls enters.

A figure is the mean over many keys. That of a ring is the sum over all its members.
"""

import json
import math
import random
import sys
from contextlib import closing, contextmanager
from functools import partial
from unittest.mock import patch

from benchmarks.harness.calls import VALUE, names
from benchmarks.micro import samples
from benchmarks.workloads.ring import transactions
from dynamokv.api.plumbing.sessions import waiters
from dynamokv.bench.ycsb import RANKS, zipfian
from dynamokv.protocol.base.effects import PeerUp
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.client import ClientNode
from dynamokv.ring.record_codec import encode
from dynamokv.runtime.system.clocks import SystemRng
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.cost.counting import calls_of
from tests.cost.crowd import Crowd
from tests.cost.member import Loop, Member, Still

KEYS = names(60)
CALLERS = 48
CALLS_OF_A_CALLER = 50


async def get(key, store):
    assert await store.get(key) == VALUE


async def put(key, store):
    await store.put(key, VALUE)


async def batch_get(keys, store):
    assert dict(await store.batch_get(keys)) == dict.fromkeys(keys, VALUE)


async def batch_put(keys, store):
    (await store.batch_put(dict.fromkeys(keys, VALUE))).raise_for_errors()


def for_each(keys, work):
    """The function calls of ``work`` for one of its keys, once the caches are warm."""
    work()
    work()
    return round(calls_of(work) / len(keys), 1)


def in_member(call, level=Consistency.QUORUM):
    """In the coordinator alone, from the application's call to its result."""
    with closing(Loop()) as loop:
        member = Member(loop, level)

        async def for_all_keys(call):
            for key in KEYS:
                await call(key, member)

        loop.run_until_complete(for_all_keys(put))
        return for_each(KEYS, lambda: loop.run_until_complete(for_all_keys(call)))


def in_client(request, answer):
    """In the protocol core of a client."""
    client = ClientNode(ProcessState(Settings(seeds=("10.0.0.0:7401",)), Still(), SystemRng()))
    client.receive(samples.NODES[0], m.Announce(encode(samples.topology(samples.NODES))))
    for node in samples.NODES:
        client.step(PeerUp(node))
        client.receive(node, m.Features(FEATURE_LEVEL))

    def work():
        for _ in KEYS:
            asked = client.request(1, request)[0]
            assert client.receive(asked.peer, answer._replace(id=asked.message.id))

    return for_each(KEYS, work)


@contextmanager
def ring_of(size, keys):
    random.seed(size)
    with patch.object(samples, "SystemRng", lambda: random):  # so that each run counts the same
        crowd = Crowd(size)
    with closing(crowd.loop):
        crowd.play([partial(batch_put, keys)], 1)
        yield crowd


def workload_a(size):
    """YCSB's workload A from concurrent callers: Zipf's keys, and half of the calls write."""
    random.seed(size)
    rank = zipfian(RANKS)
    keys = [f"user{rank() % 30_000}" for _ in range(CALLERS * CALLS_OF_A_CALLER)]
    calls = [partial(random.choice((get, put)), key) for key in keys]
    with ring_of(size, sorted({*keys})) as crowd:
        return round(calls_of(partial(crowd.play, calls, CALLERS)) / len(calls), 1)


def in_batch(call):
    with ring_of(3, KEYS) as crowd:
        return for_each(KEYS, partial(crowd.play, [partial(call, KEYS)], 1))


def atomic(kind):
    """A call of ``python -m benchmarks transactions``, by a lone caller."""
    with ring_of(3, KEYS) as crowd:
        call = transactions.calls_of(crowd.stores[0])[kind]
        calls = [lambda _, key=key: call(key) for key in KEYS]
        return for_each(KEYS, partial(crowd.play, calls, 1))


def costs():
    owners = samples.NODES[:2]
    got = m.GetDone(0, 1, 2, owners, [samples.PLAIN], [])
    written = m.PutDone(0, 1, 2, owners, False, [], [b"token"], [])
    return {
        "member: get": in_member(get),
        "member: get at ONE": in_member(get, Consistency.ONE),
        "member: put": in_member(put),
        "client: get": in_client(samples.get_request(), got),
        "client: put": in_client(samples.put_request(), written),
        "ring of 3: YCSB A": workload_a(3),
        "ring of 12: YCSB A": workload_a(12),
        "ring of 3: a key of batch_get": in_batch(batch_get),
        "ring of 3: a key of batch_put": in_batch(batch_put),
        "ring of 3: atomic put": atomic("put"),
        "ring of 3: transaction of two keys": atomic("transfer"),
    }


if __name__ == "__main__":
    # Counting slows a call down, and the slow log would add its own work.
    waiters.SLOW_SECONDS = math.inf
    sys.stdout.write(json.dumps(costs(), indent=2) + "\n")
