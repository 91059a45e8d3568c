"""A simulated ring whose zones or regions are far apart, with calls timed in round trips."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import AtomicRequest
from tests.protocol.extensions.paxos import requests

LATENCY_NS = 100_000


def named(key: object) -> dict[str, list[bytes]]:
    """The field of a request for this key."""
    return {"names": [atomic_name(b"", str(key).encode())]}


class Call:
    """A call as the API makes it: it is sent again after ``REGROUP`` and ``REPEAT``.

    Attributes:
        round_trips: what it has taken, to a tenth of a round trip between zones.
    """

    def __init__(self, ring: DistantRing, process: Process, request: AtomicRequest) -> None:
        self.ring, self.process, self.request = ring, process, request
        self.began_ns = ring.cluster.now_ns
        self.reply: Any = None
        self.round_trips = 0.0
        process.on_reply = lambda ticket, reply: ring.calls.pop((process, ticket))._take(reply)
        self._send()

    def _send(self) -> None:
        def send() -> None:
            # A request may be answered before it has a ticket.
            on_reply, process.on_reply = process.on_reply, None
            ticket, process.on_reply = process.request(self.request), on_reply
            if ticket in process.replies:
                self._take(process.replies[ticket])
            else:
                self.ring.calls[process, ticket] = self

        process = self.process
        self.ring.cluster.schedule.after(LATENCY_NS, send)

    def _take(self, reply: Any) -> None:
        seconds = (self.ring.cluster.now_ns - self.began_ns) / SECOND
        code = getattr(reply, "code", None)
        if code in (m.FailedCode.REGROUP, m.FailedCode.REPEAT) and seconds < 5:
            again = self.request.again or code == m.FailedCode.REPEAT
            self.request = self.request._replace(again=again)
            self._send()
        else:
            self.reply, self.round_trips = reply, round(seconds / self.ring.round_trip, 1)


class DistantRing:
    """Members ``a0``, ``b0``, ``c0``, ``a1``, ... in the zones of their first letters, and a client
    in zone ``a``.

    Attributes:
        sent: the messages so far, by sender and type.
    """

    def __init__(self, per_zone: int = 1, round_trip: float = 0.15, **settings: Any) -> None:
        self.cluster = cluster = Cluster(memory=True)
        self.round_trip = round_trip
        self.calls: dict[tuple[Process, int], Call] = {}
        self.sent: Counter[tuple[str, type]] = Counter()
        cluster.network.latency.set(LATENCY_NS, LATENCY_NS)
        cluster.network.set_round_trip(round_trip)
        cluster.watchers.append(self._watch)
        names = [f"{zone}{number}" for number in range(per_zone) for zone in "abc"]
        seeds = tuple(f"{name}:1" for name in names)
        self.settings = {"seeds": seeds, "expect_members": len(names), "partitions": 64, **settings}
        self.members = [self.add(name) for name in names]
        cluster.run_until(lambda: all(it.ready for it in self.members), every=0.1)
        cluster.network.place("client:1", zone="a")
        self.client = cluster.client("client", *seeds, zone="a")
        cluster.run(2)

    def _watch(self, process: Process, _: object, effects: list[e.Effect]) -> None:
        self.sent.update((process.name, type(it.message)) for it in effects if type(it) is e.Send)

    def __getitem__(self, name: str) -> Process:
        return self.cluster.running[name]

    def add(self, name: str) -> Process:
        self.cluster.network.place(f"{name}:1", zone=name[0])
        return self.cluster.member(name, zone=name[0], **self.settings)

    def owners(self, key: object) -> list[str]:
        """The names of a key's owners, the first owner first."""
        state = self.members[0].state
        names = {it.state.node_id: it.name for it in self.cluster.running.values()}
        partition = partition_of(state.ring.locate(named(key)["names"][0])[0])
        return [names.get(it, "") for it in state.ring.owners[partition]]

    def key_of(self, *first_owners: str) -> int:
        """A key whose first owners are these."""
        size = len(first_owners)
        return next(it for it in range(999) if (*self.owners(it)[:size],) == first_owners)

    def finish(self, calls: Iterable[Call]) -> list[Call]:
        begun = [*calls]
        self.cluster.run_until(lambda: all(it.reply for it in begun), every=0.01)
        return begun

    def call(self, process: Process, request: AtomicRequest) -> Call:
        return self.finish([Call(self, process, request)])[0]

    def writes(self, process: Process, keys: Iterable[object]) -> list[float]:
        """The round trips of writes that are made at the same time."""
        calls = self.finish(Call(self, process, requests.write(**named(it))) for it in keys)
        assert all(it.reply.applied for it in calls)
        return [it.round_trips for it in calls]

    def warm_up(self) -> None:
        """Each member coordinates one write, and has time for its partition-wide Prepares."""
        self.writes(self.members[0], [self.key_of(it.name) for it in self.members])
        self.cluster.run(6 * self.round_trip)

    def counted(self, counter: str) -> int:
        return sum(it.state.counters[counter] for it in self.members)
