"""The seeds found exactly one ring.

- Three members that listed the same seeds in different orders were three rings, each with one copy
  of everything. Each had put its own address first, and the first seed founded. Now the seed with
  the least address founds.
- A founder that had lost its data founded a second ring while its own was out of reach. It took the
  silence of the other seeds for a new ring. Writes to the second ring were lost when the two met.
- A process that waited for a place in a ring answered that there was none, and so helped the
  founder to found a second one.
"""

from __future__ import annotations

from itertools import permutations

import pytest

from dynamokv.limits import REPLACE_SECONDS
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason
from dynamokv.wire.messages.features import NAMES_LEVEL
from tests.protocol.cluster import plain_cluster
from tests.protocol.joining import LINK, ROUTE, answered, decided, request, seeking
from tests.support.data_loss import kill_and_wipe

pytestmark = pytest.mark.unmeasured

MEMBERS = ("n1", "n2", "n3")


def rotated(number: int) -> tuple[str, ...]:
    """The seeds, beginning with the address of this member."""
    return tuple(f"{name}:1" for name in MEMBERS[number:] + MEMBERS[:number])


@pytest.mark.slow
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
@pytest.mark.parametrize("expect_members", [None, 1, 3])
def test_the_order_of_the_seeds_does_not_matter(
    order: tuple[int, ...], expect_members: int | None
) -> None:
    cluster = plain_cluster()
    members = [
        cluster.member(MEMBERS[number], seeds=rotated(number), expect_members=expect_members)
        for number in order
    ]
    cluster.run(10.0)
    assert all(member.ready for member in members)
    (topology,) = {member.state.ring.topology for member in members}
    assert topology is not None
    assert len(topology.members) == 3


@pytest.mark.slow
def test_the_least_address_is_found_by_comparing_text() -> None:
    """Ports differ in length, so an order by number would differ from one by text."""
    cluster = plain_cluster()
    seeds = ("n1:9000", "n2:9000", "n1:10000")
    members = [
        cluster.member(
            f"m{number}", address=seeds[number], seeds=(*seeds[number:], *seeds[:number])
        )
        for number in range(3)
    ]
    cluster.run(10.0)
    (topology,) = {member.state.ring.topology for member in members}
    assert topology is not None
    assert {member.address for member in topology.members} == set(seeds)
    assert topology.members[0].address == "n1:10000"


@pytest.mark.slow
def test_a_founder_without_data_waits_until_the_other_seeds_answer() -> None:
    cluster = plain_cluster()
    first, second, _ = cluster.ring(3)
    machine = kill_and_wipe(cluster, first)
    for other in ("n2:1", "n3:1"):
        cluster.network.cut("n1:1", other)
    again = cluster.start(machine, expect_members=None)
    cluster.member("n4", seeds=("n1:1",))  # with it, the founder would have enough members
    cluster.run(60.0)
    assert not again.ready
    assert again.state.ring.topology is None
    cluster.network.heal()
    cluster.run(REPLACE_SECONDS + 5.0)
    assert again.ready
    assert again.state.ring.topology == second.state.ring.topology


@pytest.mark.slow
def test_a_ring_of_two_is_founded_when_both_seeds_are_up() -> None:
    cluster = plain_cluster()
    seeds = ("n1:1", "n2:1")
    first = cluster.member("n1", seeds=seeds)
    cluster.run(10.0)
    assert not first.ready
    second = cluster.member("n2", seeds=seeds)
    cluster.run(10.0)
    assert first.ready
    assert second.ready
    assert first.state.ring.topology == second.state.ring.topology


SEEDS = ("n1:1", "n2:1", "n3:1")
QUESTION = m.TopologyRequest(NAMES_LEVEL, "test")


@pytest.mark.slow
def test_a_founder_without_data_is_told_of_the_ring_by_a_waiting_member() -> None:
    cluster = plain_cluster()
    first, second = (cluster.member(name, seeds=SEEDS, expect_members=2) for name in ("n1", "n2"))
    cluster.run(3.0)
    assert first.ready
    machine = kill_and_wipe(cluster, first)
    cluster.member("n3", seeds=SEEDS)
    cluster.run(10.0)
    for other in ("n1:1", "n3:1"):
        cluster.network.cut("n2:1", other)
    again = cluster.start(machine, expect_members=None)
    cluster.run(20.0)
    assert again.state.ring.topology is None
    cluster.network.heal()
    cluster.run(30.0)
    # It may have been the only voter of the two. Then the ring needs a recovery.
    assert again.state.ring.topology in (None, second.state.ring.topology)


@pytest.mark.parametrize("reason", [JoinReason.ASK, JoinReason.BUSY])
@pytest.mark.parametrize("founder", [True, False])
def test_a_process_told_to_wait_for_a_place_answers_that_there_is_a_ring(
    reason: JoinReason, founder: bool
) -> None:
    seeker = seeking(founder=founder)
    seeker.receive(LINK, m.JoinAnswer(0, reason, "", address="n7:1"))
    for question in (QUESTION, request()):
        assert answered(seeker.receive(ROUTE, question))[0] == JoinReason.WAITING
    assert decided(seeker.after(60.0)) is None


def test_a_process_told_of_a_founding_answers_that_there_is_no_ring() -> None:
    """The first seed may lose its data before the ring is founded, and then has to start again."""
    seeker = seeking(founder=False)
    answer = m.JoinAnswer(0, *answered(seeking(expect_members=2).receive(ROUTE, request())))
    assert "founded" in answer.detail
    seeker.receive(LINK, answer)
    for question in (QUESTION, request()):
        assert answered(seeker.receive(ROUTE, question))[0] == JoinReason.NO_RING
