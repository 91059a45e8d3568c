"""A process that is not ready says whom it asked, who said what, and what can be done."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS, HEARSAY_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason
from tests.protocol.joining import HERE, LINK, ROUTE, THERE, answered, request, seeking
from tests.protocol.single_client import SEED, Asking
from tests.protocol.single_node import Bench, SingleNode
from tests.ring import rings
from tests.ring.records import newcomer, ring_record


def test_a_founder_without_the_other_seeds() -> None:
    said = seeking().node.why_not_ready()
    assert said.startswith(
        f"this process has not joined a ring; it asked: {THERE} (no answer). This seed has the"
    )
    assert "start the other seeds" in said
    assert "expect_members=1, but only if this ring never had data" in said


def test_a_founder_that_expects_more_than_there_are() -> None:
    bench = seeking(expect_members=3)
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.NO_RING, "no ring here yet"))
    said = bench.node.why_not_ready()
    assert f"{THERE} (no ring here yet)" in said
    assert "3 processes are running, and it has found 1" in said
    assert "expect_members" in said
    bench.wait(FOUND_GRACE_SECONDS)
    alone = Bench(rings.node_id(0), None, address=HERE, expect_members=2)
    alone.durable()
    assert "asked: no seed" in alone.node.why_not_ready()


def test_a_founder_that_has_all_it_needs_asks_for_nothing() -> None:
    bench = seeking()
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.NO_RING, "no ring here yet"))
    bench.wait(FOUND_GRACE_SECONDS)
    bench.receive(ROUTE, request())
    assert "founds the ring in some seconds" in bench.node.why_not_ready()


def test_whoever_looks_for_the_founder() -> None:
    bench = seeking(founder=False)
    assert f"The seed with the lowest address, {THERE}, founds" in bench.node.why_not_ready()


def test_who_decides_and_what_it_says() -> None:
    bench = seeking()
    decider = rings.member(2).address
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.ASK, "", address=decider))
    assert f"{THERE} (the leader is {decider})" in bench.node.why_not_ready()
    assert f"{decider} (no answer)" in bench.node.why_not_ready()
    bench.receive(decider.encode(), m.JoinAnswer(0, JoinReason.BUSY, "asking who is there"))
    said = bench.node.why_not_ready()
    assert f"{decider} (asking who is there)" in said
    assert f"The member at {decider} admits" in said
    before = said
    bench.receive(b"a member", m.JoinAnswer(0, JoinReason.BUSY, "hello"))
    assert bench.node.why_not_ready() == before, "it was not asked"


def test_one_that_copies() -> None:
    ring = ring_record(3, partitions=8).with_member(newcomer(3))
    first, second, third = (member.node_id for member in ring.members[:3])
    ring = ring.begun(dict.fromkeys(range(8), (first, second, rings.node_id(3))))
    bench = seeking(3, founder=False)
    bench.receive(LINK, m.TopologyReply(0, encode(ring)))
    bench.step(e.PeerUp(first))
    bench.step(e.PeerUp(second))
    for copy in bench.node.life.transfers.moving.values():
        copy.equal.add(first)
    said = bench.node.why_not_ready()
    for node_id, state in (
        (first, "fully copied"),
        (second, "reachable"),
        (third, "not reached"),
    ):
        assert f"{bench.state.ring.address_of(node_id)} ({state})" in said
    assert "0 rows so far, 8 partitions left" in said
    assert "continues where it stopped" in said


def test_one_that_has_moved() -> None:
    lone = SingleNode(address="10.0.0.9:1", number=1)
    lone.after(1.0)
    said = lone.node.why_not_ready()
    assert f"from {rings.member(1).address} to 10.0.0.9:1" in said
    assert "a majority of the voters must be up" in said
    assert rings.member(0).address in said


def test_one_with_another_zone() -> None:
    said = SingleNode(zone="b", number=1).node.why_not_ready()
    assert said.startswith("the voters have not recorded this member's new zone or weight yet: ")


def test_one_whose_disk_refuses_its_identity() -> None:
    ring = ring_record(1, partitions=8)
    bench = Bench(rings.node_id(0), ring, address=rings.member(0).address)
    assert bench.last
    bench.step(e.Tick())
    assert bench.node.why_not_ready() == "this member's identity is not written to its disk yet"


def test_a_founder_that_knows_of_a_ring_says_so_to_who_asks_it() -> None:
    bench = seeking()
    lost = replace(ring_record(1).members[0], node_id=rings.node_id(9), address=THERE)
    ring = replace(
        ring_record(1, partitions=8),
        members=(lost,),
        voters=(lost.node_id,),
        owners=((lost.node_id,),) * 8,
        context_key=b"",
    )
    bench.receive(LINK, m.TopologyReply(0, encode(ring)))
    assert answered(bench.receive(ROUTE, request()))[1] == "is waiting to join the ring too"
    assert f"{THERE} (a ring exists)" in bench.node.why_not_ready()


@pytest.mark.parametrize("founder", [True, False])
def test_who_is_told_of_a_ring_only_by_others_that_wait(founder: bool) -> None:
    bench = seeking(founder=founder)
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.WAITING, "it waits for a place"))
    said = bench.node.why_not_ready()
    assert f"{THERE} (it waits for a place)" in said
    assert "restart the waiting processes" in said
    bench.wait(HEARSAY_SECONDS)
    assert "restart the waiting processes" not in bench.node.why_not_ready()


def test_whom_a_member_told_to_wait() -> None:
    bench = seeking(founder=False)
    bench.receive(LINK, m.JoinAnswer(0, JoinReason.BUSY, "another one is being filled"))
    said = bench.node.why_not_ready()
    assert "A member of the ring told this process to wait" in said
    assert "if the whole ring is gone, restart this process" in said


def test_a_client() -> None:
    said = Asking().client.why_not_ready()
    assert said.startswith(f"no member answered at {SEED.decode()}, ")


def test_a_newcomer_whose_partitions_do_not_move_yet() -> None:
    me = newcomer(3)
    bench = Bench(me.node_id, ring_record(3, partitions=8).with_member(me), address=me.address)
    bench.durable()
    assert "when earlier changes are done" in bench.node.why_not_ready()
