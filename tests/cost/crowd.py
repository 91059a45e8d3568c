"""A whole ring on one event loop, whose clock stands still, for any number of concurrent callers.

Frames and fsyncs take a drawn number of the loop's rounds. So writes of hot keys meet as in a real
ring, but in the same way in each run.
"""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict, deque
from dataclasses import replace
from functools import partial
from itertools import cycle, islice

from benchmarks.micro import samples
from dynamokv.ring.planner import PlannedMember, plan
from dynamokv.ring.record import RingMember
from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.runtime.commits.heads import reads_of
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.cost.member import Loop, Peers, Still, Store, bare_member

FRAME_ROUNDS, FSYNC_ROUNDS = (1, 2), (1, 4)


def grown_ring(size):
    """Its members have joined one by one, and then regrouped."""
    three, ids = samples.topology(samples.NODES), [bytes([at + 1]) * 16 for at in range(size)]
    owners = [()] * three.partitions
    for count in range(1, size + 1):
        joined = [*map(PlannedMember, ids[:count])]
        while moves := plan(joined, owners, three.n, moves_max=len(owners), regroup=count == size):
            for move in moves:
                owners[move.partition] = move.owners
    members = tuple(RingMember(it, f"127.0.0.1:{7500 + at}", "", 1) for at, it in enumerate(ids))
    return replace(three, members=members, owners=tuple(owners), level=FEATURE_LEVEL)


class Disk(CommitQueue):
    def __init__(self, crowd):
        super().__init__(MemoryEngine(), Durability.FSYNC)
        self.crowd = crowd

    def _start(self, job):
        self.crowd.soon(self._finish, *job)

    def _finish(self, work, on_result):
        on_result(work())
        self.on_job_done()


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
    """The members of a ring, and the rounds of their loop."""

    def __init__(self, size):
        self.ring = grown_ring(size)
        self.ids = [it.node_id for it in self.ring.members]
        self.loop, self.clock, self.round = Loop(), Still(), 0
        self._fsyncs = defaultdict(list)
        self.members = [*map(self._member, range(len(self.ids)))]
        self.stores = [Store(self.loop, it, self.clock) for it in self.members]
        self._poll()

    def _member(self, number):
        disk = Disk(self)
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
