"""A process whose own address is another spelling of a seed: a number for a name, mostly."""

from __future__ import annotations

from dynamokv.limits import FOUND_GRACE_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason
from dynamokv.wire.messages.features import NAMES_LEVEL
from tests.protocol.joining import (
    HERE,
    LINK,
    ROUTE,
    THERE,
    TICK,
    Seeking,
    answered,
    decided,
    request,
    seeking,
)
from tests.protocol.single_node import Bench, of, only, sent
from tests.ring import rings

NAME = "0-name:1"
"""Of the seed that founds: less than all addresses."""


def named(*others: str) -> Bench:
    bench = Seeking(rings.node_id(0), None, address=HERE, seeds=(NAME, *others))
    bench.durable()
    return bench


def test_it_answers_itself_with_its_id() -> None:
    bench = named()
    asked = sent(m.JoinRequest, bench.step(e.PeerUp(NAME.encode())))[NAME.encode()]
    told = only(m.Identified, bench.receive(ROUTE, asked))
    assert told == m.Identified(asked.id, rings.node_id(0), 0)


def test_the_only_seed_is_itself_so_it_founds() -> None:
    bench = named()
    effects = bench.receive(NAME.encode(), m.Identified(0, rings.node_id(0), 0))
    assert of(e.Disconnect, effects) == [e.Disconnect(NAME.encode())]
    assert decided(effects)


def test_it_founds_as_the_least_seed_does() -> None:
    bench = named(THERE)
    effects = bench.receive(NAME.encode(), m.Identified(0, rings.node_id(0), 0))
    assert list(sent(m.TopologyRequest, effects)) == [LINK], "the others are asked first"
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.NO_RING, "no ring here yet"))
    topology = decided(bench.after(TICK))
    assert topology is not None
    assert topology.members[0].address == HERE


def test_a_seed_that_does_not_found_is_only_asked_no_more() -> None:
    bench = Seeking(rings.node_id(0), None, address=HERE, seeds=(NAME, "b-name:1"))
    bench.durable()
    bench.receive(b"b-name:1", m.Identified(0, rings.node_id(0), 0))
    effects = bench.after(FOUND_GRACE_SECONDS)
    assert decided(effects) is None
    assert list(sent(m.JoinRequest, effects)) == [NAME.encode()]


def test_another_process_is_not_itself() -> None:
    """Not even with a copy of its identity, which has an address of its own."""
    bench = named()
    assert bench.receive(NAME.encode(), m.Identified(0, rings.node_id(1), 0)) == []
    assert bench.receive(ROUTE, m.Identified(0, rings.node_id(0), 0)) == []
    assert answered(bench.receive(ROUTE, request(0, address=THERE)))[0] == JoinReason.NO_RING


# --- lists of the same seeds, in which each process has others by their names ---------------------


def test_seeds_that_would_both_found_agree_on_the_lesser_address() -> None:
    """Each has its own address as the least in its own list. They were two rings."""
    here = seeking(seeds=(HERE, "z-there:1"))
    there = seeking(1, founder=False, seeds=("z-here:1", THERE))
    for one, link, other in ((here, b"z-there:1", there), (there, b"z-here:1", here)):
        question = sent(m.TopologyRequest, one.step(e.PeerUp(link)))[link]
        told = [effect.message for effect in of(e.Send, other.receive(ROUTE, question))]
        assert [type(message) for message in told] == [m.JoinRequest, m.JoinAnswer], "in this order"
        for message in told:
            assert one.receive(link, message) == []
    lesser, greater = sorted((here, there), key=lambda bench: bench.state.settings.address)
    assert decided(lesser.after(TICK))
    effects = greater.after(TICK)
    assert decided(effects) is None
    assert sent(m.JoinRequest, effects)
    asked_again = lesser.receive(ROUTE, m.TopologyRequest(NAMES_LEVEL, "test"))
    assert answered(asked_again)[0] == JoinReason.WAITING, "it is not durable yet"


def test_it_says_what_to_do_where_it_does_not_reach_itself() -> None:
    assert f"{HERE}, is not among the seeds" in named().node.why_not_ready()
    bench = seeking(founder=False, seeds=(NAME, HERE))
    assert "none of the seeds" not in bench.node.why_not_ready()


def test_names_of_a_ring_agree_without_their_line_ends() -> None:
    """As a secret file has them, and earlier versions kept them."""
    bench = seeking(cluster="test\n")
    assert answered(bench.receive(ROUTE, request(1)))[0] == JoinReason.NO_RING
    bench.receive(ROUTE, m.TopologyRequest(NAMES_LEVEL, "test"))
    assert answered(bench.last)[0] == JoinReason.NO_RING
