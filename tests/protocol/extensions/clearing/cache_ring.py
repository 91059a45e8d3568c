"""A simulated ring with a cache of one key, in which a test decides which messages are lost."""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.base.cleared import has_cleared_value
from dynamokv.records import record as records
from dynamokv.records.keys import END_OF_DATA, atomic_name
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages.clears import ClearRequest
from tests.protocol.extensions.paxos.requests import read
from tests.simulation.leased_ring import LeasedRing

PREFIX = atomic_name(b"", b"k")
ASK = ClearRequest(0, 0, 5_000, PREFIX, [], 0)
SCAN = m.Scan(0, 0, 5_000, False, bytes(3), 1, PREFIX)


class CacheRing(LeasedRing):
    """The first of the ``owners`` leads the ring, and the one in ``coordinator`` the keys."""

    def __init__(self, members: int = 3, *, sweeps: bool = False, **settings: Any) -> None:
        super().__init__(members, is_atomic=True, **settings)
        self.ask = self.cluster.ask
        self.cluster.run(1.5)
        first = self.owners[0].state.ring.owners[0][0]
        self.coordinator = next(it for it in self.owners if it.state.node_id == first)
        for member in self.owners if not sweeps else ():
            member.core.clearing._may_write = bool

    def clear(self, process: Process) -> ClearRequest:
        """Returns the request that has succeeded."""
        request = ASK
        for _ in range(4):
            reply = self.ask(process, request)
            if reply.is_done:
                return request
            request = request._replace(after=reply.version)
        raise AssertionError("no mark comes into force")

    def begin_clear(self, process: Process) -> int:
        return process.request(ASK._replace(after=self.ask(process, ASK).version))

    def value(self, process: Process, **fields: Any) -> bytes:
        reply = self.ask(process, read(**fields))
        if type(reply) is m.Failed:  # Only the key's coordinator can serve it.
            reply = self.ask(process, read(again=True, **fields))
        return reply.content

    def listed(self, process: Process) -> int:
        rows, wall_ms = self.ask(process, SCAN).records, process.clock.wall_ms()
        return sum(records.latest_value(it, wall_ms) is not None for it in rows)

    def isolate(self, member: Process) -> list[Any]:
        """Nothing but probes reaches it, so it seems to be up."""
        return [self.hold(it, member) for it in self.owners if it is not member]


def cleared_rows(member: Process) -> int:
    rows = member.engine.scan(bytes(3), END_OF_DATA)
    return sum(has_cleared_value(member.state.ring.clears, *row) for row in rows)
