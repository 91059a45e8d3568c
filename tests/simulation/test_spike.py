"""The queue of calls in whole rings, for a member, a client and a worker: a spike, and calls that
wait for absent owners."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.testing import Ring
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.local_socket import LocalSocket, start_worker

SHAPES = ("member", "client", "worker")
AT_ONCE = 8


@pytest.fixture(autouse=True)
def few_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", AT_ONCE)


def get(key: bytes, level: int = Consistency.QUORUM) -> m.GetRequest:
    return m.GetRequest(0, 0, 10_000, level, False, [name_of(b"", key)])


def put(key: bytes, value: bytes = b"v", level: int = Consistency.QUORUM) -> m.PutRequest:
    return m.PutRequest(0, 0, 10_000, level, True, False, 0, [name_of(b"", key)], [value], [])


class Caller:
    """An application beside the first member of a new ring.

    Attributes:
        took: by ticket, the seconds of the calls that have succeeded.
    """

    def __init__(self, shape: str, members: int = 3, **settings: Any) -> None:
        self.cluster = cluster = Cluster(0, memory=True)
        self.members = cluster.ring(members, **settings)
        self.process: Process = self.members[0]
        if shape == "client":
            self.process = cluster.client("c1", "n1:1", **settings)
        elif shape == "worker":
            LocalSocket(cluster.local, self.members[0])
            self.process = start_worker(cluster, "w1", self.members[0].machine, **settings)
        cluster.run(1.0)
        self._began: dict[int, int] = {}
        self.took: dict[int, float] = {}
        self.process.on_reply = self._on_reply

    def call(self, request: Any) -> int:
        ticket = self.process.request(request, together=True)
        self._began[ticket] = self.cluster.now_ns
        return ticket

    def quick(self, tickets: list[int]) -> int:
        return sum(self.took.get(ticket, 1) <= 0.25 for ticket in tickets)

    def _on_reply(self, ticket: int, message: Any) -> None:
        if type(message) is not m.Failed:
            now_ns = self.cluster.now_ns
            self.took[ticket] = (now_ns - self._began.get(ticket, now_ns)) / SECOND


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_new_calls_are_quick_in_a_spike_and_each_key_ends_with_its_last_put(shape: str) -> None:
    caller, random, last = Caller(shape), Random(0), dict[bytes, bytes]()
    cluster = caller.cluster
    cluster.network.latency.set(15 * MILLISECOND, 15 * MILLISECOND)
    cluster.run(20)  # Members measure that distance, and then let no call wait for an earlier one.
    peak = AT_ONCE / (0.06 if shape == "client" else 0.03)

    def offer(rate: float, seconds: float) -> list[int]:
        tickets = []
        for number in range(round(rate * seconds)):
            key = b"%d" % random.randrange(1000)
            if number % 2:
                last[key] = random.randbytes(8)
            tickets.append(caller.call(put(key, last[key]) if number % 2 else get(key)))
            cluster.run(1 / rate)
        return tickets

    during, turning, after = offer(2 * peak, 2), offer(peak / 2, 0.1), offer(peak / 2, 0.5)
    assert len(caller.process.calls.queue) > 50, "the backlog is still there"
    cluster.run(4)
    # A worker measures no distances, so its batches wait for each other as in a local network.
    assert caller.quick(during) >= (0.65 if shape == "worker" else 0.7) * peak * 2
    assert caller.quick(after) >= 0.95 * len(after)
    assert caller.took.keys() == {*during, *turning, *after}
    for key, value in last.items():
        found = caller.members[0].state.read_here(name_of(b"", key))
        assert [it.value for it in records.decode(found).versions] == [value]


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, {"in_flight_max": 16}], ids=["usual", "few slots"])
@pytest.mark.parametrize("fault", ["killed", "silent"])
@pytest.mark.parametrize("shape", SHAPES)
def test_calls_at_one_pass_those_that_wait_for_a_lost_majority(
    shape: str, fault: str, settings: dict[str, int]
) -> None:
    caller = Caller(shape, **settings)
    cluster, first = caller.cluster, caller.members[0]
    for member in caller.members[1:]:
        _ = cluster.kill(member) if fault == "killed" else cluster.pause(member, frozen=False)
    cluster.run(0.1)
    waiting = [caller.call(kind(b"q%d" % n)) for n in range(50) for kind in (get, put)]
    cluster.run(0.3)
    keys = [b"%d" % number for number in range(30)]
    one, owner = Consistency.ONE, first.state.node_id
    # Only an answer shows a client which owner is not silent.
    served = next(key for key in keys if first_owner(first.state, name_of(b"", key)) == owner)
    cluster.ask(caller.process, put(served, level=one), 0.1)
    calls = [caller.call(it) for key in keys for it in (put(key, level=one), get(key, one))]
    cluster.run(0.3)
    assert caller.quick(calls) == len(calls)
    assert len(caller.process.calls) == len(waiting)


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_calls_for_other_owners_pass_those_that_wait_for_a_lost_majority(shape: str) -> None:
    caller = Caller(shape, members=5)
    cluster, state = caller.cluster, caller.members[0].state
    lost = {member.state.node_id for member in caller.members[3:]}
    keys = [b"%d" % number for number in range(200)]
    without = [key for key in keys if lost.issubset(state.ring.locate(name_of(b"", key))[1])]
    for member in caller.members[3:]:
        cluster.kill(member)
    cluster.run(0.1)
    waiting = [caller.call(get(key)) for key in without]
    cluster.run(0.3)
    calls = [caller.call(get(key)) for key in keys if key not in without]
    cluster.run(0.3)
    assert caller.quick(calls) == len(calls)
    assert len(caller.process.calls) == len(waiting) > 2 * AT_ONCE


def test_the_context_of_a_replaced_put_does_not_replace_the_later_one() -> None:
    async def application(kv: Any) -> None:
        receipts = await asyncio.gather(*(kv.put("key", number) for number in range(50)))
        assert await kv.get("key") == 49
        await kv.put("key", "mine", context=receipts[40].context)
        assert set((await kv.read("key")).values) == {49, "mine"}

    with Ring() as ring:
        asyncio.run(application(ring.client().asynchronous))
