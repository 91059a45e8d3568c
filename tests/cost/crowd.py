"""Many concurrent callers on three members, with YCSB's workload A: Zipf's keys, and half writes.

All share one event loop, whose clock stands still. Frames and fsyncs take a drawn number of its
rounds, so writes of hot keys meet as in a real ring, but in the same way in each run.
``python -m tests.cost.crowd`` prints the cost of a call, by the number of callers.
"""

from __future__ import annotations

import asyncio
import json
import math
import random
import sys
from collections import defaultdict, deque
from functools import partial
from itertools import cycle, islice
from typing import NamedTuple

from benchmarks.micro import samples
from dynamokv.api.plumbing.sessions import waiters
from dynamokv.bench.ycsb import RANKS, RECORD_BYTES, zipfian
from dynamokv.runtime.commits.heads import reads_of
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.storage.memory import MemoryEngine
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.cost.counting import calls_of
from tests.cost.member import Loop, Peers, Still, Store, bare_member
from tests.cost.ring import Disk

CALLERS = 48, 384
CALLS = 4000
RECORDS = 30_000
FRAME_ROUNDS, FSYNC_ROUNDS = (1, 2), (1, 4)
VALUE = bytes(RECORD_BYTES)


class CrowdCost(NamedTuple):
    """Of one call, in all three members together."""

    calls: float
    look_ups: float
    frames: float


class CountingEngine(MemoryEngine):
    look_ups = 0

    def get(self, key):
        self.look_ups += 1
        return super().get(key)


class Socket(Peers):
    """The transport of one member. It hands over all frames that have arrived in a round."""

    def __init__(self, crowd, node_id):
        super().__init__(crowd.loop)
        self.crowd, self.node_id, self.inbox = crowd, node_id, deque()

    def send(self, peer, frame):
        other = self.crowd.members[self.crowd.ids.index(peer)].transport
        other.inbox.append((self.crowd.round + random.randint(*FRAME_ROUNDS), self.node_id, frame))
        return True

    def has_frames(self):
        return bool(self.inbox) and self.inbox[0][0] <= self.crowd.round

    def drain(self):
        if self.has_frames():
            while self.has_frames():
                self.listener.on_frame(*self.inbox.popleft()[1:])
            self.listener.on_drained()


class Crowd:
    """The members of ``ring``, by default three, and the rounds of their loop."""

    def __init__(self, ring=None):
        self.ring = ring or samples.topology(samples.NODES)
        self.ids = [it.node_id for it in self.ring.members]
        self.loop, self.clock, self.round = Loop(), Still(), 0
        self._fsyncs, self.engines = defaultdict(list), [CountingEngine() for _ in self.ids]
        self.members = [*map(self._member, range(len(self.ids)))]
        self.stores = [Store(self.loop, it, self.clock) for it in self.members]
        self._poll()

    def _member(self, number):
        disk = Disk(self, self.engines[number])
        disk.read_through(DiskWorkingSet(reads_of(disk.engine), None, None))
        state = (core := samples.node(number, disk, self.clock, ring=self.ring)[0]).state
        state.peers.returned.clear()
        state.peers.slow.clear()
        state.requests.read_turn = 0
        state.features.levels.update(dict.fromkeys(self.ids, FEATURE_LEVEL))
        for partition in [*state.trees.unknown]:
            state.trees.begin_empty(partition)
        member = bare_member(self.loop, core, Socket(self, state.node_id), disk)
        member.executor.perform([])  # by which it learns the tag of its ring
        return member

    def soon(self, *fsync):
        self._fsyncs[self.round + random.randint(*FSYNC_ROUNDS)].append(partial(*fsync))

    def _poll(self):
        """A timer runs where the loop handles I/O: after the callbacks that were ready."""
        self.round += 1
        self.loop.call_later(0, self._poll)
        for member in self.members:
            member.transport.drain()
        for finish in self._fsyncs.pop(self.round, ()):
            finish()

    def play(self, calls, callers):
        """Run the calls, each a function of a store, in ``callers`` concurrent tasks."""
        left = iter(calls)

        async def caller(store):
            for call in left:
                await call(store)

        tasks = [self.loop.create_task(caller(it)) for it in islice(cycle(self.stores), callers)]
        self.loop.run_until_complete(asyncio.gather(*tasks))

    def totals(self):
        frames = sum(it.executor.frames_sent for it in self.members)
        return sum(it.look_ups for it in self.engines), frames


def _get(key, store):
    return store.get(key)


def _put(key, store):
    return store.put(key, VALUE)


def crowd_cost(callers: int) -> CrowdCost:
    random.seed(callers)
    rank, crowd = zipfian(RANKS), Crowd()
    keys = [f"user{rank() % RECORDS}" for _ in range(CALLS)]
    calls = [partial(random.choice((_get, _put)), key) for key in keys]
    crowd.play([partial(_put, key) for key in sorted({*keys})], max(CALLERS))
    for member in crowd.members:
        member.committer.working_set.trim()
    before = crowd.totals()
    counts = [calls_of(partial(crowd.play, calls, callers))]
    counts += [after - first for first, after in zip(before, crowd.totals(), strict=True)]
    crowd.loop.close()
    return CrowdCost(*[round(count / CALLS, 2) for count in counts])


if __name__ == "__main__":
    waiters.SLOW_SECONDS = math.inf  # Counting slows a call down.
    sys.stdout.write(json.dumps({it: crowd_cost(it)._asdict() for it in CALLERS}, indent=2))
