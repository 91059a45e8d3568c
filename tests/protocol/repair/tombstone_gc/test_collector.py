"""Rounds: a tombstone is deleted when all owners have it and no member keeps an older write, and
not one step before."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.protocol.base.effects import Send, Tick, WriteBarrier, WriteFailed
from dynamokv.records import keys as row_keys
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages import rounds
from dynamokv.wire.messages.rounds import Agreed, Round, RoundStep
from tests.protocol.membership.changing_ring import ChangingRing
from tests.protocol.repair.tombstone_gc.collecting_members import (
    GONE,
    GRACE,
    NAME,
    NOW,
    Council,
    Seat,
    X,
    Y,
    up_to,
)
from tests.protocol.single_node import SingleNode
from tests.ring.records import newcomer
from tests.support.records import record, tombstone, value
from tests.testing.simulation.clusters import values

BEFORE = record(value(Y, NOW + 3))


def horizons(council: Council) -> set[int]:
    return {seat.state.horizons.adopted.get(council.partition, 0) for seat in council.seats}


def test_a_member_whose_disk_keeps_refusing_large_writes_collects() -> None:
    """A store that was full of expired values stayed full as long as writes kept coming."""
    council = Council()
    council.everywhere(GONE)
    for seat in council.seats:
        seat.state.health.on_disk(takes_writes=False)
    council.go_on(4 * GRACE)
    assert [seat.held() for seat in council.seats] == [None] * len(council.seats)


def test_a_refused_write_does_not_look_like_an_undelivered_hint() -> None:
    """Each refusal began a count of the hints, during which no round succeeds."""
    lone = SingleNode(3)
    lone.step(Tick())
    lone.step(WriteFailed(0, "full"))
    assert not lone.state.hints.holds(0)


def test_a_tombstone_that_all_know_goes() -> None:
    council = Council()
    council.everywhere(GONE)
    council.go_on(4 * GRACE)
    assert [seat.held() for seat in council.seats] == [None] * 3
    assert council.count("collected") == 3
    assert council.driver.state.counters["rounds"] == 1
    (horizon,) = horizons(council)
    assert horizon > NOW + 5


def test_and_then_nothing_is_left_to_do() -> None:
    council = Council()
    council.everywhere(GONE)
    council.go_on(20 * GRACE)
    assert council.driver.state.counters["rounds"] == 1
    assert council.count("rounds_given_up") == 0


def test_a_ring_of_one_collects_alone() -> None:
    council = Council(count=1)
    council.everywhere(GONE)
    council.go_on(4 * GRACE)
    assert council.driver.held() is None


def test_a_value_stays() -> None:
    council = Council()
    council.everywhere(BEFORE)
    council.go_on(6 * GRACE)
    assert [seat.held() for seat in council.seats] == [BEFORE] * 3
    assert horizons(council) == {0}


def test_a_value_goes_after_its_end() -> None:
    ends = record(value(X, NOW, expires_ms=START_MS + 10_000))
    council = Council()
    council.everywhere(ends)
    council.go_on(10)
    assert [seat.held() for seat in council.seats] == [ends] * 3
    assert council.driver.state.counters["rounds"] == 0
    council.go_on(6)
    assert [seat.held() for seat in council.seats] == [None] * 3


def test_a_young_tombstone_waits_for_its_grace() -> None:
    council = Council()
    council.go_on(10 * GRACE)
    young = record(tombstone(X, time_at(START_MS + 20_000)))
    council.everywhere(young)
    council.go_on(GRACE * 0.9)
    assert [seat.held() for seat in council.seats] == [young] * 3
    council.go_on(4 * GRACE)
    assert [seat.held() for seat in council.seats] == [None] * 3


def test_a_tombstone_that_one_owner_lacks_stays() -> None:
    """Else that owner's value would come back."""
    council = Council()
    council.everywhere(GONE)
    council.others[1].hold(BEFORE)
    council.go_on(6 * GRACE)
    assert council.driver.held() == council.others[0].held() == GONE
    assert council.count("rounds_given_up") > 0
    assert horizons(council) == {0}


@pytest.mark.parametrize("away", [0, 1])
def test_no_round_ends_while_a_member_is_away(away: int) -> None:
    """An owner that is away may lack the tombstone, and any other member may keep a hint."""
    council = Council(count=4)
    council.everywhere(GONE)
    owners = council.driver.state.ring.owners_of(council.partition)
    who = next(seat for seat in council.others if (seat.id in owners) is bool(away))
    council.driver.state.peers.up.discard(who.id)
    council.go_on(6 * GRACE)
    assert council.driver.held() == GONE
    assert council.driver.state.counters["rounds"] == 0


@pytest.mark.parametrize("number", range(4))
def test_a_hint_that_waits_anywhere_keeps_its_partition(number: int) -> None:
    """It may be older than the tombstone, and there may be no other copy of it."""
    council = Council(count=4)
    council.everywhere(GONE)
    council.seats[number].hints.partitions = {council.partition}
    council.go_on(6 * GRACE)
    assert council.driver.held() == GONE
    assert horizons(council) == {0}
    council.seats[number].hints.partitions = set()
    council.go_on(4 * GRACE)
    assert council.driver.held() is None


def test_a_tree_that_is_not_known_is_not_equal() -> None:
    for number in range(3):
        council = Council()
        council.everywhere(GONE)
        council.seats[number].trees.unknown = {council.partition}
        council.go_on(6 * GRACE)
        assert council.driver.held() == GONE


def test_a_member_whose_clock_is_far_behind_ends_the_round() -> None:
    council = Council()
    council.everywhere(GONE)
    slow = council.others[0].state.clock
    slow.jump(-limits.CLOCK_DRIFT_MAX_MS - 20_000)  # type: ignore[attr-defined]
    council.go_on(6 * GRACE)
    assert council.driver.held() == GONE
    assert council.others[0].state.counters["rounds_refused"] > 0
    assert council.others[0].state.horizons.watermark == 0


def test_a_driver_whose_clock_is_far_ahead_promises_nothing() -> None:
    """It would keep its wrong time for ever."""
    council = Council()
    council.everywhere(GONE)
    council.driver.state.clock.jump(3_600_000)  # type: ignore[attr-defined]
    council.go_on(6 * GRACE)
    assert council.driver.held() == GONE
    assert [seat.state.horizons.watermark for seat in council.seats] == [0, 0, 0]


def test_no_owner_makes_older_writes_after_a_round() -> None:
    """Not after a restart either, whatever the clock says."""
    council = up_to(RoundStep.CONFIRM)
    (time,) = {message.time for *_, message in council.under_way if type(message) is rounds.Round}
    for seat in council.seats:
        seat.state.clock.jump(-20_000)  # type: ignore[attr-defined]
        assert seat.state.dots.mint() > time
        again = council.restart(seat)
        again.state.clock.jump(-20_000)  # type: ignore[attr-defined]
        assert again.state.dots.mint() > time


# --- what happens meanwhile -----------------------------------------------------------------------


def late(council: Council, seat: Seat, old: bytes = BEFORE, id: int = 0) -> None:
    """A message from long ago arrives."""
    key = seat.state.ring.locate(NAME)[0]
    seat.receive(council.others[0].id, m.Replicate(id, 1, 0, [key], [old], m.REPAIR))


def test_an_old_write_that_comes_during_a_round_is_turned_away() -> None:
    council = up_to(RoundStep.CONFIRM)
    seat = council.others[1]
    council.pass_on()
    late(council, seat, BEFORE, id=7)
    assert seat.state.counters["fenced"] == 0, "it knows of that write"
    late(council, seat, record(value(Y, NOW + 4)), id=8)
    late(council, seat, record(value(Y, NOW + 4)))
    assert seat.state.counters["fenced"] == 2
    assert seat.held() == GONE
    council.settle()
    answers = [(type(answer), answer.id) for answer in council.answers]  # type: ignore[union-attr]
    assert sorted(answers, key=str) == [(m.Refused, 8), (m.Replicated, 7)]
    council.go_on(GRACE)
    assert seat.held() is None


def test_a_fence_falls_after_a_while() -> None:
    council = up_to(RoundStep.CONFIRM)
    council.pass_on()
    seat = council.others[1]
    council.under_way.clear()
    council.wait(limits.FENCE_SECONDS)
    seat.hold(None)
    late(council, seat)
    assert seat.held() == BEFORE


def test_what_is_written_but_not_applied_when_the_fence_goes_up_counts() -> None:
    """The comparison waits for it."""
    council = up_to(RoundStep.CONFIRM)
    seat = council.others[1]
    late(council, seat, record(value(Y, NOW + 9)))
    council.settle()
    assert council.driver.held() == GONE
    assert horizons(council) == {0}


def test_a_restart_during_a_round_takes_an_owner_out_of_it() -> None:
    """It is unknown what it took in while its fence was down."""
    council = up_to(RoundStep.ADOPT)
    council.restart(council.others[1])
    council.settle()
    assert council.driver.held() == GONE
    assert 0 in horizons(council)


def test_a_lost_answer_ends_the_round() -> None:
    for step in (RoundStep.SETTLE, RoundStep.CONFIRM, RoundStep.ADOPT):
        council = up_to(step)
        council.under_way.clear()
        council.settle()
        council.wait(limits.ROUND_STEP_SECONDS)
        council.driver.tick()
        assert council.driver.state.counters["rounds_given_up"] == 1
        council.settle()
        assert council.driver.held() == GONE
        council.go_on(4 * GRACE)
        assert [seat.held() for seat in council.seats] == [None] * 3


def test_a_disk_that_refuses_a_step_ends_the_round() -> None:
    for step in (RoundStep.SETTLE, RoundStep.ADOPT):
        council = up_to(step)
        council.others[0].store.disk.failing = "full"
        council.settle()
        council.go_on(limits.ROUND_STEP_SECONDS)
        assert council.driver.held() == GONE
        assert council.others[0].held() == GONE


def test_answers_to_other_questions_do_not_count() -> None:
    council = up_to(RoundStep.SETTLE)
    for seat in council.others:
        council.driver.receive(seat.id, rounds.Agreed(1, [council.partition]))
    council.driver.receive(b"stranger" * 2, rounds.Agreed(1, []))  # type: ignore[arg-type]
    council.settle()
    council.go_on(GRACE)
    assert council.driver.held() is None


def test_strangers_and_steps_that_do_not_exist_are_counted() -> None:
    council = Council()
    seat = council.driver
    for peer, step in ((b"\0cli1", RoundStep.SETTLE), (council.others[0].id, 9)):
        message = rounds.Round(1, 1, step, NOW, [council.partition, 99_999], [])
        assert seat.collector.serve_round(peer, message) == []
    assert seat.state.counters["unexpected_messages"] == 2
    assert seat.state.horizons.watermark == 0


def test_roots_that_are_missing_are_not_equal() -> None:
    council = Council()
    seat = council.driver
    peer = council.others[0].id
    seat.trees.unknown = {council.partition}
    seat.receive(peer, rounds.Round(5, 1, RoundStep.CONFIRM, NOW, [council.partition], []))
    seat.durable()
    assert council.under_way.pop() == (seat.id, peer, rounds.Agreed(5, []))


def test_a_step_that_comes_twice_changes_nothing() -> None:
    council = up_to(RoundStep.ADOPT)
    council.under_way.extend(list(council.under_way))
    council.settle()
    council.go_on(GRACE)
    assert [seat.held() for seat in council.seats] == [None] * 3


def test_roots_for_another_round_do_not_count() -> None:
    council = up_to(RoundStep.CONFIRM)
    message = rounds.Round(1, 1, RoundStep.CONFIRM, NOW, [council.partition], [])
    passed = WriteBarrier(council.driver.id, message)
    council.driver.do(council.driver.collector.on_write_barrier(passed))
    council.settle()
    council.go_on(GRACE)
    assert council.driver.held() is None


def test_owners_that_differ_put_up_no_fence() -> None:
    """It would keep out what makes them equal."""
    council = Council()
    council.everywhere(GONE)
    council.others[1].hold(BEFORE)
    council.go_on(4 * GRACE)
    late(council, council.others[0], record(value(Y, NOW + 4)))
    assert council.count("fenced") == 0


def test_a_round_that_comes_to_nothing_takes_its_fences_down() -> None:
    council = up_to(RoundStep.CONFIRM)
    council.pass_on()
    driver = council.driver.collector._driver
    assert driver is not None

    def fences() -> list[bool]:
        drawn = council.partition, driver.time, council.driver.id
        return [seat.state.horizons.is_fenced(*drawn) for seat in council.seats]

    assert fences() == [True] * 3
    council.others[1].hold(record(value(Y, NOW + 9)))
    council.settle()
    assert fences() == [False] * 3
    assert council.driver.state.counters["rounds_given_up"] == 1


def test_a_driver_that_loses_its_tree_in_the_first_step_gives_up() -> None:
    council = up_to(RoundStep.SETTLE)
    council.driver.trees.unknown = {council.partition}
    council.settle()
    assert council.driver.state.counters["rounds_given_up"] == 1
    assert council.driver.held() == GONE


def test_a_driver_without_a_merkle_tree_begins_no_round() -> None:
    council = Council()
    council.everywhere(GONE)
    council.go_on(GRACE)
    council.driver.trees.unknown = {council.partition}
    council.go_on(3 * GRACE)
    assert council.driver.state.counters["rounds_given_up"] >= 1
    assert council.others[0].state.horizons.watermark == 0


# --- Rounds of tombstone garbage collection while the topology changes.


def test_another_topology_ends_the_round() -> None:
    council = up_to(RoundStep.CONFIRM)
    for seat in council.seats:
        seat.state.adopt(replace(council.topology, epoch=2, versions=(2,) * 8))
    council.driver.tick()
    assert council.driver.state.counters["rounds_given_up"] == 1
    council.settle()
    assert council.driver.held() == GONE


def test_a_topology_that_comes_while_a_fence_goes_up() -> None:
    council = up_to(RoundStep.CONFIRM)
    council.pass_on()
    seat = council.others[0]
    seat.state.adopt(replace(council.topology, epoch=2, versions=(2,) * 8))
    while seat.durable():
        pass
    assert seat.id not in {sender for sender, *_ in council.under_way}


def test_a_change_of_another_partition_does_not_end_the_round() -> None:
    council = up_to(RoundStep.CONFIRM)
    versions = tuple([1 if partition == council.partition else 2 for partition in range(8)])
    for seat in council.seats:
        seat.state.adopt(replace(council.topology, epoch=2, versions=versions))
    assert council.driver.state.counters["rounds_given_up"] == 0


def test_a_new_member_ends_the_round() -> None:
    """It may coordinate writes, and has to agree as well."""
    council = up_to(RoundStep.CONFIRM)
    for seat in council.seats:
        seat.state.adopt(council.topology.with_member(newcomer(9)))
    assert council.driver.state.counters["rounds_given_up"] == 1
    council.settle()
    assert council.driver.held() == GONE


def test_no_round_in_a_partition_that_moves() -> None:
    council = Council(4)
    council.everywhere(GONE)
    others = {seat.id for seat in council.seats} - set(council.topology.owners[council.partition])
    owners = (*council.topology.owners[council.partition][:2], *others)
    moving = council.topology.begun({council.partition: owners})
    for seat in council.seats:
        seat.state.adopt(moving)
    council.go_on(6 * GRACE)
    assert council.driver.held() == GONE
    for seat in council.seats:
        seat.state.adopt(moving.aborted([council.partition]))
    council.go_on(6 * GRACE)
    assert council.driver.held() is None


def test_a_driver_that_does_not_know_all_members_is_not_answered_yet() -> None:
    """A new member may coordinate writes, and the driver has not asked it."""
    council = Council()
    seat, peer = council.driver, council.others[0].id
    seat.state.adopt(council.topology.with_member(newcomer(9)))
    step = Round(5, 1, RoundStep.SETTLE, NOW, [council.partition], [])
    assert seat.collector.serve_round(peer, step) == [Send(peer, Agreed(5, []))]
    assert seat.collector.serve_round(peer, step._replace(id=0)) == []


# --- Deleted values stay deleted while partitions move, also if a former owner comes back.


SHORT_GRACE = 0.5
DEAD = [f"dead {number}" for number in range(20)]


def delete(ring: ChangingRing, key: str) -> None:
    request = m.PutRequest(0, 0, 5000, 0, True, True, 0, [name_of(b"", key.encode())], [b""], [])
    assert type(ring.cluster.ask(ring.members[0], request)) is m.PutDone


def held(process: Process, key: str) -> bool:
    """Whether a member has a row of this key, be it a tombstone."""
    row = process.state.ring.locate(name_of(b"", key.encode()))[0]
    return process.engine.get(row) is not None


def with_dead_rows(count: int = 3) -> ChangingRing:
    ring = ChangingRing(count, tombstone_grace=SHORT_GRACE)
    ring.written = dict.fromkeys(DEAD, "")
    for key in DEAD:
        delete(ring, key)
    return ring


def collected(ring: ChangingRing) -> bool:
    return not any(held(member, key) for member in ring.members for key in DEAD)


def all_deleted(ring: ChangingRing) -> bool:
    """Whether every member reads a tombstone or nothing."""
    return all(
        values(ring.cluster, member, key) in ([], [""]) for member in ring.members for key in DEAD
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_rounds_go_on_between_moves(seed: int) -> None:
    ring = ChangingRing(3, seed=seed, tombstone_grace=SHORT_GRACE)
    for number in range(4, 7):
        for key in DEAD:
            ring.cluster.ask(ring.members[0], _put(key))
            delete(ring, key)
        newcomer = ring.start(f"n{number}")
        ring.cluster.run_until(lambda process=newcomer: process.ready)
        ring.members.append(newcomer)
        assert all_deleted(ring)
    ring.leave(ring.members[1])
    ring.cluster.run_until(lambda: collected(ring), 60.0, every=0.5)
    assert all_deleted(ring)
    ring.written = {key: value for key, value in ring.written.items() if key not in DEAD}
    ring.check()


def _put(key: str) -> m.PutRequest:
    return m.PutRequest(0, 0, 5000, 0, True, False, 0, [name_of(b"", key.encode())], [b"v"], [])


@pytest.mark.slow
def test_leftovers_of_a_partition_that_comes_back_hold_no_deleted_value() -> None:
    """A former owner had kept the values on a disk that could not be emptied before it was killed,
    while the others deleted them and collected the tombstones."""
    ring = ChangingRing(3, tombstone_grace=SHORT_GRACE)
    for key in DEAD:
        assert type(ring.cluster.ask(ring.members[0], _put(key))) is m.PutDone
    ring.cluster.run(1.0)
    former = ring.members[2]
    rows = dict(former.engine.scan(b"\0\0", row_keys.END_OF_DATA))
    newcomers = ring.join("n4", "n5", "n6")
    ring.cluster.run_until(ring.settled)
    for key in DEAD:
        delete(ring, key)
    ring.cluster.run_until(lambda: collected(ring), 60.0, every=0.5)
    owned = {p for p, each in enumerate(former.state.ring.owners) if former.state.node_id in each}
    left = {key: row for key, row in rows.items() if row_keys.partition_of(key) not in owned}
    assert left, "it has lost some partitions"
    machine = ring.cluster.kill(former)
    machine.disk.apply(list(left.items()), sync=True)
    again = ring.cluster.start(machine)
    ring.cluster.run_until(lambda: again.ready and len(again.state.peers.up) == len(ring.members))
    ring.members[ring.members.index(former)] = again
    ring.leave(*newcomers)
    ring.cluster.run_until(ring.settled)
    assert {again.state.node_id in each for each in again.state.ring.owners} == {True}
    assert all_deleted(ring)
