"""Busy rounds: writes at or above the round's time do not matter, and all others do."""

from __future__ import annotations

from itertools import count

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.merkle.tree import Tree
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.tombstone_gc import busy_round
from dynamokv.protocol.replica import partition_tree
from dynamokv.records.horizon_rules import part_below
from dynamokv.records.keys import name_of, partition_of
from dynamokv.records.record import ABSENT
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.wire.messages.blocks import BlockSummary
from dynamokv.wire.messages.rounds import BusyRound, RoundStep
from tests.protocol.repair.tombstone_gc.collecting_members import (
    GONE,
    GRACE,
    NOW,
    Council,
    Seat,
    X,
    Y,
)
from tests.support.records import record, tombstone, value

OLD = record(value(X, NOW + 1))
LATE = time_at(START_MS + 3_600_000)
"""Above the time of every round here."""

DEAD_MS, LIVING_MS = START_MS + 1, START_MS + 3_600_000


class BusyCouncil(Council):
    """Members with real trees, and a tombstone that all have. In each step, the driver gets a
    write of the key ``hot`` that the others get two steps later.

    Attributes:
        key: one more key in the tombstone's partition.
        sent: the steps of busy rounds that were sent so far.
    """

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        for seat in self.seats:
            state = seat.state
            for partition in list(state.trees.unknown):
                state.trees.begin_empty(partition)
            seat.store.change_listener = state.trees
            del state.trees.root, state.trees.expiry_index
        self.tombstone, self.hot, self.key = self.keys_in(self.partition, 3)
        self.owners = [self.by_id[it] for it in self.driver.state.ring.owners[self.partition]]
        self.sent: list[int] = []
        self._writes = 0
        self.write(self.tombstone, GONE, *self.owners)

    def keys_in(self, partition: int, how_many: int) -> list[bytes]:
        keys = (self.driver.state.ring.locate(name_of(b"", b"%d" % it))[0] for it in count())
        found = (key for key in keys if partition_of(key) == partition)
        return [next(found) for _ in range(how_many)]

    def write(self, key: bytes, record: bytes, *seats: Seat) -> None:
        for seat in seats:
            seat.do([e.Write(seat.store.stage([(key, record)]))])
            seat.durable()

    def step(self) -> None:
        """A tenth of a second, in which each message goes one way."""
        self._writes += 1
        self.write(self.hot, record(value(X, LATE + self._writes)), *self.owners[1:])
        self.write(self.hot, record(value(X, LATE + self._writes + 2)), self.driver)
        self.pass_on()
        self.wait(0.1)
        for seat in self.seats:
            if seat.collector.due <= seat.state.clock.monotonic():
                seat.tick()
            while seat.durable():
                pass
        self.sent += [it.step for *_, it in self.under_way if type(it) is BusyRound]

    def up_to(self, step: RoundStep) -> None:
        """Until this step of a busy round is under way."""
        self.sent.clear()
        for _ in range(200):
            self.step()
            if step in self.sent:
                return
        pytest.fail(f"no busy round has come to {step!r}")

    def up_to_notes(self) -> None:
        """Until all owners have begun their notes."""
        self.up_to(RoundStep.SETTLE)
        self.step()

    def up_to_the_list(self) -> None:
        """Until the driver of the present round has listed the busy keys."""
        driver = self.driver.collector._driver
        assert isinstance(driver, busy_round.BusyRoundDriver)
        while not driver._busy_keys:
            self.step()

    def collects(self, seconds: float = 1.6) -> bool:
        """Whether the tombstone goes in this time; by default, with the present round."""
        for _ in range(round(seconds * 10)):
            self.step()
        held = {seat.store.newest(self.tombstone) for seat in self.owners}
        assert len(held) == 1
        return held == {None}

    def has_notes(self, seat: Seat) -> bool:
        return seat.state.trees.by_partition[self.partition].notes() is not None


@pytest.mark.parametrize("members", [3, 5])
def test_a_tombstone_goes_beside_a_key_that_is_never_equal(members: int) -> None:
    """One busy key stopped the collection of its partition for good."""
    council = BusyCouncil(members)
    council.up_to_notes()
    assert council.collects()
    assert not any(map(council.has_notes, council.owners))


def test_a_plain_round_follows_a_busy_one_that_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise bursts of more than a round can list would stop the collection."""
    monkeypatch.setattr(partition_tree, "NOTED_MAX", 0)
    council = BusyCouncil()
    council.up_to_notes()
    assert not council.collects(1.2)
    council.write(council.hot, record(value(X, 2 * LATE)), *council.owners)
    council.go_on(GRACE)
    assert council.count("collected") == 3


def test_owners_that_differ_without_writes_keep_plain_rounds() -> None:
    council = BusyCouncil()
    council.write(council.key, OLD, council.driver)
    council.go_on(5 * GRACE)
    assert council.count("rounds_given_up") > 2
    assert not council.has_notes(council.driver)


# --- what does not matter -------------------------------------------------------------------------

HARMLESS = {
    "a new key": (None, record(value(Y, LATE))),
    "an overwrite": (OLD, record(value(Y, LATE), knows={X: NOW + 1})),
    "a delete": (OLD, record(tombstone(X, LATE))),
    "a sibling": (OLD, record(value(X, NOW + 1), value(Y, LATE))),
    "a touch": (record(value(X, NOW + 1, LIVING_MS)), record(value(X, NOW + 1, LIVING_MS + 1))),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", HARMLESS)
@pytest.mark.parametrize("first", [0, 1], ids=["the driver", "another owner"])
@pytest.mark.parametrize("step", [RoundStep.SETTLE, RoundStep.CONFIRM], ids=lambda it: it.name)
def test_a_write_on_its_way_holds_nothing_up(name: str, first: int, step: RoundStep) -> None:
    council, (before, after) = BusyCouncil(), HARMLESS[name]
    if before:
        council.write(council.key, before, *council.owners)
    council.up_to(step)
    council.write(council.key, after, council.owners[first])
    council.step()
    council.write(council.key, after, *council.owners)
    assert council.collects()


# --- what does ------------------------------------------------------------------------------------

DIFFERENCES = {
    "a missed write": (record(value(Y, LATE)), record(value(X, NOW + 1), value(Y, LATE))),
    "a missed overwrite": (
        record(value(X, NOW + 1), value(Y, LATE)),
        record(value(Y, LATE), knows={X: NOW + 1}),
    ),
    "a missed write that is replaced": (
        record(value(Y, LATE), knows={X: NOW + 1}),
        record(value(Y, LATE), knows={X: NOW + 2}),
    ),
    "a missed touch": (
        record(value(X, NOW + 1, DEAD_MS)),
        record(value(X, NOW + 1, LIVING_MS)),
    ),
}
"""What one owner holds, and what the others do."""


@pytest.mark.slow
@pytest.mark.parametrize("name", DIFFERENCES)
@pytest.mark.parametrize("busy", [False, True], ids=["quiet", "busy"])
@pytest.mark.parametrize("behind", [0, 1], ids=["the driver", "another owner"])
def test_a_difference_below_the_time_keeps_the_tombstone(
    name: str, busy: bool, behind: int
) -> None:
    council, (one, others) = BusyCouncil(), DIFFERENCES[name]
    if busy:
        council.up_to_notes()
    for at, seat in enumerate(council.owners):
        council.write(council.key, one if at == behind else others, seat)
    if not busy:
        council.up_to_notes()
    assert not council.collects()
    assert council.count("rounds") == 0
    assert all(seat.state.horizons.let_in(NOW) for seat in council.seats), "a fence is left"


GAINS = {
    "an old write": (None, OLD),
    "a touch of a dead value": DIFFERENCES["a missed touch"],
}


@pytest.mark.parametrize("name", GAINS)
@pytest.mark.parametrize("at", [0, 1], ids=["the driver", "another owner"])
def test_what_comes_in_before_the_fence_keeps_the_tombstone(name: str, at: int) -> None:
    """The key is not busy, so the roots hold its earlier record."""
    council, (before, after) = BusyCouncil(), GAINS[name]
    if before:
        council.write(council.key, before, *council.owners)
    council.up_to_notes()
    council.up_to_the_list()
    council.write(council.key, after, council.owners[at])
    assert not council.collects(1.2)


def test_a_later_change_does_not_hide_what_came_in() -> None:
    council = BusyCouncil()
    council.up_to_notes()
    council.up_to_the_list()
    seat = council.owners[1]
    for held in (OLD, record(value(X, NOW + 1), value(Y, LATE))):
        council.write(council.key, held, seat)
        assert council.has_notes(seat)
    assert not council.collects(1.2)


def test_notes_begin_when_earlier_writes_are_applied() -> None:
    """A write below the time that waits for the disk of its coordinator has to be compared, also if
    a later write replaces it there."""
    council = BusyCouncil()
    council.up_to(RoundStep.SETTLE)
    seat = council.owners[1]
    seat.do([e.Write(seat.store.stage([(council.key, OLD)]))])
    council.pass_on()
    seat.durable()
    council.write(council.key, record(value(X, LATE)), seat)
    assert not council.collects()


def test_a_hint_keeps_the_tombstone() -> None:
    council = BusyCouncil()
    council.up_to(RoundStep.SETTLE)
    council.owners[1].hints.partitions.add(council.partition)
    assert not council.collects()


@pytest.mark.parametrize("at", [0, 1], ids=["the driver", "another owner"])
@pytest.mark.parametrize("rebuilt", [False, True])
def test_a_tree_that_was_dropped_has_no_notes(at: int, rebuilt: bool) -> None:
    council = BusyCouncil()
    council.up_to_notes()
    known = council.owners[at].state.trees
    known.forget(council.partition)
    if rebuilt:
        build = known.begin(council.partition)
        known.grow(build, build.rows or ())
        known.finish()
    assert not council.collects()


def test_a_block_of_a_stream_ends_the_notes() -> None:
    tree = partition_tree.PartitionTree(Tree(1))
    tree.begin_notes()
    tree.take_block(BlockSummary(Tree(1).encode(), 0, 0, 0, False, b"\0"))
    assert tree.notes() is None


def test_a_busy_key_that_cannot_be_read_is_damage() -> None:
    council = BusyCouncil()
    council.up_to(RoundStep.CONFIRM)
    seat = council.owners[1]
    seat.store.disk.damaged.add(council.hot)
    seat.store._stored.clear()
    council.settle()
    assert seat.state.counters["damaged_reads"] == 1
    assert council.count("rounds") == 0


# --- bounds ---------------------------------------------------------------------------------------


def test_notes_of_too_many_keys_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partition_tree, "NOTED_MAX", 1)
    council = BusyCouncil()
    council.up_to_notes()
    council.write(council.key, record(value(Y, LATE)), *council.owners)
    assert not council.collects()


def test_the_notes_of_a_driver_that_has_gone_expire() -> None:
    council = BusyCouncil()
    council.up_to_notes()
    seat = council.owners[1]
    assert council.has_notes(seat)
    council.wait(limits.FENCE_SECONDS)
    seat.tick()
    assert not council.has_notes(seat)


def test_a_step_without_an_answer_ends_the_round() -> None:
    council = BusyCouncil()
    council.up_to(RoundStep.CONFIRM)
    council.under_way.clear()
    given_up = council.count("rounds_given_up")
    council.wait(limits.ROUND_STEP_SECONDS)
    council.driver.tick()
    assert council.count("rounds_given_up") == given_up + 1


def test_too_many_busy_keys_end_the_round(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(busy_round, "BUSY_BYTES_MAX", busy_round.KEY_COST_BYTES)
    council = BusyCouncil()
    council.up_to_notes()
    assert not council.collects()
    assert RoundStep.CONFIRM not in council.sent


@pytest.mark.slow
@pytest.mark.parametrize("room_for", [1, 2])
def test_partitions_take_turns_if_there_is_no_room_for_all(
    room_for: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(busy_round, "BUSY_BYTES_MAX", room_for * (busy_round.KEY_COST_BYTES + 20))
    council = BusyCouncil()
    driver = council.driver
    driven = [p for p, owners in enumerate(driver.state.ring.owners) if owners[0] == driver.id]
    keys = [council.keys_in(partition, 2) for partition in driven[:2]]
    council.hot = keys[0][1]
    # Both partitions have something to collect in every round.
    collected = driver.state.horizons.collected
    driver.collector.sweeper.has_dead = lambda p, at: p in driven[:2] and at > collected.get(p, 0)
    council.write(council.tombstone, record(tombstone(X, LATE)), *council.owners)
    for number in range(round(10 * GRACE * 10)):
        council.write(keys[1][1], record(value(X, LATE + number)), *council.owners[1:])
        council.write(keys[1][1], record(value(X, LATE + number + 2)), driver)
        council.step()
    assert driver.state.horizons.collected.keys() >= set(driven[:2])


def test_a_busy_key_that_an_owner_lacks_has_no_part_below():
    assert part_below(None, 5) == ABSENT
