"""A blocking client whose calls go directly to a coordinator that freezes, dies or stops."""

from __future__ import annotations

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.records.keys import name_of
from tests.chaos.ring import Ring
from tests.support.handles import runtime_of, session_of
from tests.support.lines import lines_of, open_lines
from tests.waiting import SECONDS, until

KEYS = 12
"""Enough to have each member as a first owner."""


def key_of(client, member):
    """A key whose first owner is this member."""
    state = runtime_of(client).state
    names = {f"key{number}": name_of(b"", b"key%d" % number) for number in range(100)}
    return next(key for key in names if first_owner(state, names[key]).hex() == member.node_id)


def is_avoided(runtime, member):
    """Whether the client has given up on this member. An early hedge comes before that."""
    state, peer = runtime.state, bytes.fromhex(member.node_id)
    return peer not in state.peers.up or state.load.credit.is_silent(peer, state.clock.monotonic())


@pytest.mark.slow
def test_calls_leave_a_coordinator_that_freezes_dies_or_stops(tmp_path, monkeypatch):
    monkeypatch.setattr("dynamokv.transport.zeromq.SAFETY_SECONDS", 0.01)
    with (
        Ring(tmp_path, durability="os") as ring,
        dynamokv.connect(ring.seeds, request_timeout=SECONDS) as client,
        ThreadPoolExecutor(1) as thread,
    ):
        victim, runtime = ring.members[0], runtime_of(client)
        key = key_of(open_lines(client, KEYS), victim)
        client.put(key, "before")

        victim.freeze()
        until(
            lambda: client.get(key) == "before" and session_of(client).view(is_avoided, victim),
            "reads are answered by others, and the frozen member is avoided",
        )
        client.put(key, "around")  # it avoids the silent member
        victim.thaw()
        until(lambda: not runtime.transport.watches, "the late answer arrives")
        until(lambda: len(runtime.state.peers.up) == 3, "the client reaches all members")
        until(ring.linked, "the members reach each other")

        open_lines(client, KEYS)
        victim.freeze()
        # Atomic calls always go to the first owner, and may be repeated.
        counters = client.atomic("counters")
        adding = thread.submit(lambda: [counters.incr(f"n{number}") for number in range(30)])
        until(lambda: runtime.transport.watches, "a call waits for the frozen member")
        victim.kill()
        assert adding.result() == [1] * 30

        victim.restart()
        until(lambda: len(runtime.state.peers.up) == 3, "the client reaches all members")
        until(ring.linked, "the members reach each other")
        open_lines(client, KEYS)
        stopping = thread.submit(victim.close)
        for turn in itertools.takewhile(lambda _: not stopping.done(), itertools.count()):
            client.put(key, turn)  # no write fails during a clean stop
        stopping.result()
        until(lambda: len({line.pool for line in lines_of(client)}) == 2, "its lines are closed")
