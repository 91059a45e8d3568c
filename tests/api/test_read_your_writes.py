"""Behind a balancer, each call of a user reaches another member than the last: a write replaces
what the one before it wrote, whichever members make them."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest

from dynamokv.testing import Ring, SimulatedNode
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.schedule import MILLISECOND

pytestmark = pytest.mark.slow

COUNT = 200


@pytest.fixture(params=[3, 5])
def ring(request: pytest.FixtureRequest) -> Iterator[Ring]:
    """Its last member is always late: what it is sent takes up to 30 ms."""
    with Ring(request.param) as ring:
        latencies = ring.cluster.network.latencies
        for node in ring.nodes[:-1]:
            late = Delay(Random(node.address), MILLISECOND, 30 * MILLISECOND)
            latencies[node.address, ring.nodes[-1].address] = late
        yield ring


def in_turn(ring: Ring, number: int) -> tuple[SimulatedNode, SimulatedNode, SimulatedNode]:
    """Three members, others for each number."""
    nodes = ring.nodes * 2
    first = number % len(ring)
    return nodes[first], nodes[first + 1], nodes[first + 2]


def test_a_session_is_over_after_its_logout(ring: Ring) -> None:
    for number in range(COUNT):
        login, logout, _ = in_turn(ring, number)
        login.put(f"session:{number}", "ada", ttl=900)
        logout.delete(f"session:{number}")
    ring.advance(60)
    assert [n for n in range(COUNT) if f"session:{n}" in ring[0]] == []


def test_a_flag_shows_what_it_was_set_to_last(ring: Ring) -> None:
    for number in range(COUNT):
        on, off, _ = in_turn(ring, number)
        on.batch_put({f"flag:{number}": "on", f"other:{number}": 1}).raise_for_errors()
        off.batch_put({f"flag:{number}": "off"}).raise_for_errors()
    for number in range(COUNT):
        assert ring[number % len(ring)].read(f"flag:{number}").values == ["off"]


def test_a_counter_begins_anew_after_its_reset(ring: Ring) -> None:
    for number in range(COUNT):
        fills, resets, counts = in_turn(ring, number)
        fills.put(f"limit:{number}", 100)
        resets.delete(f"limit:{number}")
        counts.update(f"limit:{number}", lambda count: count + 1, resolver="latest", default=0)
    assert {ring[1].get(f"limit:{number}") for number in range(COUNT)} == {1}


def test_a_value_goes_when_its_last_ttl_is_over(ring: Ring) -> None:
    for number in range(COUNT):
        drafts, sends, _ = in_turn(ring, number)
        drafts.put(f"code:{number}", "draft")
        sends.put(f"code:{number}", "code", ttl=60)
    ring.advance(61)
    assert [n for n in range(COUNT) if f"code:{n}" in ring[0]] == []
