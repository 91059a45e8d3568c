"""A member at another address than the topology says, by hand. ``test_reused_addresses`` has whole
rings."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS, OLD_PLACE_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.membership.joining.meetings import REFUSAL_SECONDS
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages.introductions import Reach
from tests.protocol.joining import TICK, decided, request
from tests.protocol.single_node import Bench, of, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

RING = with_all_voters(ring_record(3, partitions=8))
ALONE = ring_record(1, partitions=8)
OLD = rings.member(0).address
OLD_LINK = b"seed " + OLD.encode()


def elsewhere(number: int, *, up: int = 3, **settings: Any) -> Bench:
    """A member that has moved, and is connected to so many members, itself included."""
    ring = RING if up > 1 else ALONE
    bench = Bench(rings.node_id(number), ring, **{"address": "moved:1", **settings})
    bench.durable()
    others = [member.node_id for member in ring.members if member.node_id != bench.me]
    for peer in others[: up - 1]:
        bench.step(e.PeerUp(peer))
    return bench


def leading() -> Bench:
    """The first voter, which decides itself."""
    return elsewhere([rings.node_id(number) for number in range(3)].index(RING.voters[0]))


def refusals(effects: list[Effect]) -> list[str]:
    return [effect.text for effect in of(e.JoinFailed, effects)]


def introduced(bench: Bench, member: bytes, address: str, *, has_ring: bool):
    """The introduction of a process that serves in the same ring, or knows none."""
    me = bench.node.life.profile.full()
    it = me._replace(member=member, address=address, run=me.run ^ 1, is_home=True, started_ms=1)
    return it._replace(reach=Reach.SERVING) if has_ring else it._replace(ring=b"", epoch=0)


def wants(bench: Bench) -> bool:
    """Whether it has the record corrected."""
    return bench.me in bench.node.life.changes.wanted


def test_it_asks_all_other_members_until_its_entry_is_right() -> None:
    follower = next(number for number in range(3) if rings.node_id(number) != RING.voters[0])
    bench = elsewhere(follower)
    asked = request(follower, id=0, address="moved:1")
    others = {member.node_id for member in RING.members} - {bench.me}
    assert sent(m.JoinRequest, bench.after(TICK)) == {}, "it may be a copy"
    bench.wait(FOUND_GRACE_SECONDS)
    for _ in range(2):
        assert sent(m.JoinRequest, bench.after(TICK)) == dict.fromkeys(others, asked)
    mine = RING.member(bench.me)
    assert mine is not None
    here = RING.with_member(replace(mine, address="moved:1"))
    assert of(e.Ready, bench.learn(here))
    assert sent(m.JoinRequest, bench.after(TICK)) == {}


def test_the_leader_first_looks_at_its_old_address() -> None:
    bench = leading()
    bench.after(FOUND_GRACE_SECONDS - 0.01)
    assert not wants(bench)
    bench.after(TICK)
    assert wants(bench)


@pytest.mark.parametrize("is_fellow", [True, False])
def test_without_a_majority_it_asks_the_fellows_at_its_seeds(is_fellow: bool) -> None:
    """All members may have moved. Each took itself for the leader, and they never met."""
    number = [rings.node_id(number) for number in range(3)].index(RING.voters[0])
    bench, link = elsewhere(number, up=2, seeds=("seed:1",)), b"seed seed:1"
    for peer in [peer for peer in bench.state.peers.linked if peer != bench.me]:
        bench.step(e.PeerDown(peer))
    bench.receive(link, introduced(bench, RING.voters[1], "seed:1", has_ring=is_fellow))
    assert (link in sent(m.JoinRequest, bench.after(FOUND_GRACE_SECONDS))) == is_fellow


def looks_back() -> Bench:
    """The only member has moved, and a process listens at its old address."""
    bench = elsewhere(0, up=1)
    assert [it.peer for it in of(e.AskAnonymously, bench.step(e.PeerUp(OLD_LINK)))] == [OLD_LINK]
    return bench


def test_an_answer_under_its_own_id_means_a_copy() -> None:
    bench = looks_back()
    bench.receive(OLD_LINK, introduced(bench, bench.me, OLD, has_ring=True))
    (text,) = refusals(bench.after(REFUSAL_SECONDS))
    assert OLD in text
    assert "one identity cannot run twice" in text
    assert not wants(bench)


def test_a_process_that_does_not_say_who_it_is_may_be_the_original() -> None:
    bench = looks_back()
    assert bench.receive(OLD_LINK, m.Identified(0, rings.node_id(7), 0)) == []
    bench.after(OLD_PLACE_SECONDS * 9)
    assert not wants(bench)


def test_another_process_may_have_the_old_address() -> None:
    bench = looks_back()
    assert bench.receive(OLD_LINK, introduced(bench, rings.node_id(7), OLD, has_ring=False)) == []
    bench.after(TICK)
    assert wants(bench)


@pytest.mark.parametrize("link", [b"seed:1", OLD.encode()])
def test_other_links_prove_nothing_about_the_old_address(link: bytes) -> None:
    bench = elsewhere(0, up=1)
    assert bench.step(e.PeerUp(link)) == []
    assert bench.receive(link, m.Identified(0, bench.me, 1)) == []


def test_a_disk_that_refuses_the_record_is_tried_again() -> None:
    bench = elsewhere(0, up=1)
    bench.after(TICK)
    bench.after(TICK)
    bench.durable(failing="DiskFull")
    for _ in range(10):
        bench.after(1.0)
        bench.durable()
    assert bench.state.ring.topology is not None
    assert bench.state.ring.topology.members[0].address == "moved:1"
    assert bench.node.ready
    assert decided(bench.last) is None


def test_another_zone_needs_no_look_at_the_old_address() -> None:
    bench = elsewhere(0, up=1, address=OLD, zone="b")
    effects = bench.after(TICK)
    assert of(e.Connect, effects) == []
    bench.after(TICK)
    bench.durable()
    topology = bench.state.ring.topology
    assert topology is not None
    assert topology.members[0].zone == "b"
    assert encode(topology) != encode(ALONE)
