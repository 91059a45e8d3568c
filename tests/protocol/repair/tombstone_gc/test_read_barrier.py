"""A tombstone outlives the reads that began before its horizon, on any member."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.records.keys import name_of, partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages import rounds
from dynamokv.wire.messages.rounds import RoundStep
from tests.protocol.repair.tombstone_gc.collecting_members import (
    GONE,
    GRACE,
    NAME,
    Council,
    Seat,
    up_to,
)
from tests.protocol.single_node import ELSE, NOW, SingleNode, record, reply, sent


def another_partition(council: Council) -> bytes:
    """A name in another partition that the same member drives."""
    state = council.driver.state
    names = (name_of(b"", b"%d" % number) for number in range(99))
    partitions = {name: state.ring.locate(name)[0][1] for name in names}
    return next(
        name
        for name, partition in partitions.items()
        if partition != council.partition and state.ring.owners_of(partition)[0] == state.node_id
    )


def held(council: Council, name: bytes = NAME) -> list[bytes | None]:
    partition = council.driver.state.ring.locate(name)[0][1]
    owners = council.driver.state.ring.owners_of(partition)
    return [seat.held(name) for seat in council.seats if seat.id in owners]


def owner(council: Council, *, owns: bool) -> Seat:
    """A member beside the driver that owns the partition, or does not."""
    owners = council.driver.state.ring.owners_of(council.partition)
    return next(seat for seat in council.others if (seat.id in owners) is owns)


@pytest.mark.parametrize("coordinator", ["driver", "another owner", "no owner"])
def test_a_tombstone_outlives_a_read_that_is_under_way(coordinator: str) -> None:
    council = Council(count=4)
    council.everywhere(GONE)
    seat = council.driver
    if coordinator != "driver":
        seat = owner(council, owns=coordinator == "another owner")
    seat.reads.partitions = {council.partition}
    council.go_on(20 * GRACE)
    assert held(council) == [GONE] * 3
    seat.reads.partitions = set()
    council.go_on(4 * GRACE)
    assert held(council) == [None] * 3


def test_the_round_goes_on_as_soon_as_the_read_has_ended() -> None:
    council = up_to(RoundStep.ADOPT)
    seat = council.others[0]
    seat.reads.partitions = {council.partition}
    council.settle()
    assert council.driver.state.counters["rounds"] == 0
    seat.reads.partitions = set()
    council.go_on(0.2)
    assert council.driver.state.counters["rounds"] == 1
    assert held(council) == [None] * 3


def test_a_long_read_delays_its_own_partition_only() -> None:
    council = Council()
    other = another_partition(council)
    council.everywhere(GONE)
    council.everywhere(GONE, other)
    council.others[0].reads.partitions = {council.partition}
    council.go_on(3 * GRACE + limits.READ_BARRIER_SECONDS)
    assert held(council, other) == [None] * 3
    assert held(council) == [GONE] * 3


def test_an_owner_that_loses_its_horizon_meanwhile_does_not_agree() -> None:
    council = up_to(RoundStep.ADOPT)
    seat = council.others[0]
    council.pass_on()
    seat.state.horizons.drop(council.partition)
    council.settle()
    assert council.driver.state.counters["rounds_given_up"] == 1
    assert held(council) == [GONE] * 3


def test_a_topology_that_comes_meanwhile_ends_it() -> None:
    """Its answer would be about other owners."""
    council = up_to(RoundStep.ADOPT)
    seat = council.others[0]
    council.pass_on()
    seat.state.ring.epoch += 1
    council.settle()
    answers = [answer for answer in council.under_way if type(answer[2]) is rounds.Agreed]
    assert answers == []
    assert held(council) == [GONE] * 3


# --- A value that arrives during a read survives when the horizon rises before the read ends. The
# read compared the other owner's answer with its own copy from before the value came. The value was
# below the new horizon and missing from that copy, so the read took it for deleted. Read repair
# then deleted an acknowledged write.


VALUE = record((ELSE, NOW, b"acknowledged by the others"))


def test_a_value_from_before_the_horizon_rose_is_returned() -> None:
    lone = SingleNode()
    ((peer, asked),) = sent(m.Fetch, lone.get()).items()
    lone.hold(VALUE)
    lone.state.horizons.adopt(partition_of(lone.row), NOW + 1)
    assert reply(lone.receive(peer, m.Fetched(asked.id, [VALUE]))).records == [VALUE]
