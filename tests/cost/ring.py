"""A worker and a whole ring on one thread. Frames and fsyncs end in the order of their start."""

from __future__ import annotations

import socket
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from benchmarks.micro import samples
from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.runtime.commits.commit_queue import CommitQueue
from dynamokv.runtime.shared.direct_server import DirectServer
from dynamokv.runtime.shared.server import Answer
from dynamokv.runtime.shared.unix_stream import UnixStream
from dynamokv.storage.memory import MemoryEngine
from dynamokv.testing.simulation.table import DictTable
from dynamokv.types import Durability
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.cost.member import Loop, Peers, Still, bare_member
from tests.support.handles import scope_of

TERM = 0.5


def allow_counters(member):
    ring = member.state.ring
    ring.topology = replace(ring.topology, level=FEATURE_LEVEL)


class Wires(Peers):
    """The transport of one member."""

    def __init__(self, ring, node_id):
        super().__init__(ring.loop)
        self.ring, self.node_id = ring, node_id

    def send(self, peer, frame):
        other = self.ring.members[samples.NODES.index(peer)].transport
        self.ring.soon(other._answer, self.node_id, frame)
        return True


class Disk(CommitQueue):
    def __init__(self, ring, engine):
        super().__init__(engine, Durability.FSYNC)
        self.ring = ring

    def _start(self, job):
        self.ring.soon(self._finish, *job)

    def _finish(self, work, on_result):
        on_result(work())
        self.on_job_done()


class Ring:
    """Three members. ``bucket`` is that of a worker of the first, without the member's table."""

    def __init__(self, folder, *, leases):
        self.loop, self.clock = Loop(), Still()
        self._steps, self.serving = [], 0
        self.members = [self._member(number, leases) for number in range(3)]
        path, greeting = Path(folder, "socket"), m.Identified(0, samples.NODES[0], 1)
        self._server = DirectServer(self.loop, path, greeting, self._serve)
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(path))
        self._worker = UnixStream(connection)
        self._server._accept()
        assert self._worker.receive() == greeting
        scope = Scope(clock=self.clock).atomic("bucket", None, None)
        self.bucket = AtomicBucket(self._run, scope, RingConnection(None, ""))
        for member, peer in product(self.members, samples.NODES):
            member.executor.core.receive(peer, m.Features(FEATURE_LEVEL))
        for _ in range(3 * leases):
            self._ask_for_leases()
        assert all(len(it.state.leases.grants.leases) == 2 * leases for it in self.members)

    def _member(self, number, leases):
        disk = Disk(self, MemoryEngine())
        options = {"table": DictTable(self.clock), "read_lease": TERM * leases}
        core, _ = samples.node(number, disk, self.clock, **options)
        core.state.peers.returned.clear()
        core.state.peers.slow.clear()
        core.state.features.levels.update(dict.fromkeys(samples.NODES, FEATURE_LEVEL))
        core.state.trees.unknown.clear()
        member = bare_member(self.loop, core, Wires(self, core.state.node_id), disk)
        member.executor.perform([])  # by which it learns the tag of its ring
        return member

    def _ask_for_leases(self):
        self.clock.seconds += TERM / 4
        for member in self.members:
            member.core.read_leases.holder.on_miss(100)
            member.executor.perform(member.core.read_leases.tick(self.clock.seconds))
            member.flush()
        self._settle()
        self.clock.seconds += 0.001

    def store(self):
        """The worker's ordinary keys and counters. The member ``serving`` gets their calls."""
        allow_counters(self.members[0])
        store = BlockingStore()
        store._scope = Scope(clock=self.clock)
        store._session = SimpleNamespace(
            running=lambda: self.members[0],
            turnstile=None,
            call=self._call,
            call_all=lambda requests: [*map(self._call, requests)],
        )
        return store

    def _call(self, request):
        assert self._worker.send(request)
        self._server._read(*self._server._streams)
        self._settle()
        return self._worker.receive()

    def key_of(self, number):
        """A key that this member coordinates."""
        owner = partial(first_owner, self.members[0].state)
        keys = (f"key-{at}" for at in range(100))
        return next(
            it for it in keys if owner(scope_of(self.bucket).name(it)) == samples.NODES[number]
        )

    def soon(self, *step):
        self._steps.append(partial(*step))

    def _settle(self):
        while self._steps:
            self._steps.pop(0)()

    def _serve(self, request: Any, send):
        self.members[self.serving].calls.submit(request, Answer(send, request.id), has_turn=True)

    def _run(self, call):
        try:
            request = next(call)
            while True:
                request = call.send(self._call(request))
        except StopIteration as done:
            return done.value

    def close(self):
        self._server.close()
        self.loop.close()
