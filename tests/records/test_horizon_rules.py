"""What a horizon lets in and lets go: property tests, and a model of one key on some owners to whom
old messages come at any time."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynamokv.causality.hlc import time_at, wall_ms_of
from dynamokv.causality.vector_clock import EMPTY, Dot, KeyState, Version, covers, update
from dynamokv.records import record as records
from dynamokv.records.horizon_rules import (
    admit,
    collectable_at,
    gains_below,
    part_below,
    unknown_below,
)
from dynamokv.types import Actor
from tests.support.records import record, tombstone, value
from tests.wire.samples import A, B, states

pytestmark = pytest.mark.unmeasured

HORIZONS = st.integers(0, 8) | st.integers(0, 2**64 - 1)


# --- what comes in --------------------------------------------------------------------------------


def test_a_version_from_below_the_horizon_comes_in_nowhere_new() -> None:
    old = record(value(A, 4), knows={B: 2})
    assert admit(old, {}, 4) is old
    assert admit(old, {}, 5) == records.ABSENT
    assert admit(old, {A: 3}, 5) == records.ABSENT
    # A replica that knows it joins it as ever.
    assert admit(old, {A: 4}, 5) is old


def test_what_is_newer_comes_in_without_it() -> None:
    both = record(value(A, 4), value(B, 7))
    assert admit(both, {}, 5) == record(value(B, 7), knows={A: 4})
    assert admit(both, {A: 4}, 5) is both


def test_what_it_knows_of_newer_writes_comes_in_alone() -> None:
    assert admit(record(value(A, 4), knows={B: 9}), {}, 5) == record(knows={A: 4, B: 9})


@pytest.mark.slow
@given(states(), states(), HORIZONS)
def test_all_that_is_left_out_is_old_and_unknown(
    state: KeyState, held: KeyState, horizon: int
) -> None:
    incoming, ours = records.encode(state), held.context
    admitted = admit(incoming, ours, horizon)
    left = records.decode(admitted) if admitted else KeyState((), {})
    out = set(state.versions) - set(left.versions)
    assert out == {v for v in state.versions if v.dot.time < horizon and not covers(ours, v.dot)}
    assert (admitted is incoming) == (not out) == (not unknown_below(incoming, ours, horizon))
    if admitted:
        assert left.context == state.context
    else:
        assert all(time < horizon for time in state.context.values())


@pytest.mark.slow
@given(states(), states(), HORIZONS)
def test_to_look_twice_changes_nothing(state: KeyState, held: KeyState, horizon: int) -> None:
    once = admit(records.encode(state), held.context, horizon)
    assert not once or admit(once, held.context, horizon) == once


# --- what goes ------------------------------------------------------------------------------------


def test_a_tombstone_goes_when_all_that_it_knows_is_older() -> None:
    assert collectable_at(record(tombstone(A, 4), knows={B: 2})) == 5
    assert collectable_at(record(tombstone(A, 4), knows={B: 9})) == 10
    assert collectable_at(record(tombstone(A, 4), tombstone(B, 9))) == 10


def test_a_tombstone_that_hides_an_older_sibling_stays_as_long_as_that_one() -> None:
    """With ``latest``, the older one would be shown again."""
    assert collectable_at(record(value(A, 1), tombstone(B, 4))) is None
    assert collectable_at(record(value(A, 1), value(B, 4, expires_ms=1))) is None
    assert collectable_at(record(value(A, 1, expires_ms=1000), tombstone(B, 4))) == time_at(1000)


def test_a_value_stays() -> None:
    assert collectable_at(record(value(A, 4))) is None
    assert collectable_at(record(tombstone(A, 4), value(B, 1))) is None
    assert collectable_at(record(value(A, 4), value(B, 1, expires_ms=1))) is None


def test_an_expired_value_goes_once_the_horizon_is_past_its_end() -> None:
    assert collectable_at(record(value(A, 4, expires_ms=1000))) == time_at(1000)
    assert collectable_at(record(value(A, time_at(2000), expires_ms=1))) == time_at(2000) + 1
    assert collectable_at(record(value(A, 4, 1000), tombstone(B, 3))) == time_at(1000)


def test_a_record_without_versions_goes_like_a_tombstone() -> None:
    assert collectable_at(record(knows={A: 4})) == 5
    assert collectable_at(record()) == 1


@pytest.mark.slow
@given(states(), HORIZONS)
def test_nothing_goes_that_a_read_would_show(state: KeyState, horizon: int) -> None:
    ripe = collectable_at(records.encode(state))
    dead = not any(version.alive(wall_ms_of(horizon)) for version in state.versions)
    old = all(time < horizon for time in state.context.values())
    assert (ripe is not None and ripe <= horizon) == (dead and old and horizon > 0)


# --- what a busy round compares -------------------------------------------------------------------


@pytest.mark.slow
@given(states(), HORIZONS.filter(bool))
def test_the_part_below_a_horizon_decides_as_the_record_does(state: KeyState, horizon: int) -> None:
    whole = records.encode(state)
    part = part_below(whole, horizon)
    assert part == part_below(records.head_of(whole), horizon)
    assert records.dots_of(part) == [it for it in records.dots_of(whole) if it.time < horizon]
    for actor, time in state.context.items():
        dot = Dot(actor, min(time, horizon - 1))
        assert covers(records.context_of(part), dot)
    goes = [at is not None and at <= horizon for at in map(collectable_at, (whole, part))]
    assert goes[0] == goes[1]


def test_later_writes_leave_the_part_below_as_it_is() -> None:
    one, other = (record(value(A, time), value(B, 2)) for time in (5, 9))
    assert part_below(one, 5) == part_below(other, 5)
    assert part_below(one, 6) != part_below(other, 6)


def test_only_old_versions_and_extended_dead_ones_are_gains() -> None:
    horizon = time_at(10)
    dead, living, longer = (record(value(A, 4, expires_ms)) for expires_ms in (10, 11, 12))
    assert gains_below(None, living, horizon)
    assert gains_below(dead, living, horizon)
    assert not gains_below(living, longer, horizon)
    assert not gains_below(dead, record(value(A, horizon)), horizon)
    assert not gains_below(dead, None, horizon)
    assert not gains_below(living, record(tombstone(A, 4)), horizon)
    assert gains_below(living, record(tombstone(A, 5)), horizon)


# --- one key, some owners, and messages that come when they like ----------------------------------


class Owners:
    """Some owners of a key. Every record that there ever was may come to any of them again.

    Attributes:
        held: what each holds.
        sent: every record that ever left an owner.
        gone: writes that were deleted or overwritten by what was collected.
    """

    def __init__(self, count: int) -> None:
        self.held = [records.ABSENT] * count
        self.actors = [Actor(bytes([number + 1]) * 8) for number in range(count)]
        self.clocks = [1] * count
        self.horizons = [0] * count
        self.sent: list[bytes] = []
        self.gone: set[Dot] = set()

    def put(self, at: int, *, delete: bool, blind: bool = False) -> None:
        """A write that has seen what this owner holds; a blind one stands beside all of it."""
        self.clocks[at] += 1
        dot = Dot(self.actors[at], self.clocks[at])
        state = records.decode(self.held[at]) if self.held[at] else EMPTY
        version = Version(dot, b"" if delete else b"v", delete)
        self._hold(at, records.encode(update(state, {} if blind else None, version)))

    def deliver(self, at: int, which: int) -> None:
        """Any record that there ever was arrives."""
        if self.sent:
            self._join(at, self.sent[which % len(self.sent)])

    def confirm(self) -> bool:
        """A round: all promise, and then all have to hold the same."""
        time = max(self.clocks) + 1
        self.clocks = [time] * len(self.clocks)
        if len(set(self.held)) > 1:
            return False
        self.horizons = [time] * len(self.horizons)
        return True

    def collect(self, at: int) -> None:
        """One owner comes to it."""
        held = self.held[at]
        ripe = collectable_at(held) if held else None
        if ripe is not None and ripe <= self.horizons[at]:
            self.gone |= {
                dot
                for sent in self.sent
                for dot in records.dots_of(sent)
                if covers(records.context_of(held), dot)
            }
            self.held[at] = records.ABSENT

    def meet(self) -> None:
        """Each replica sends all others what it holds, until nothing changes."""
        for _ in self.held:
            for shown in [held for held in self.held if held]:
                for at in range(len(self.held)):
                    self._join(at, shown)

    def _join(self, at: int, incoming: bytes) -> None:
        held = self.held[at]
        ours = records.context_of(held) if held else {}
        newest = max(records.context_of(incoming).values())
        self.clocks[at] = max(self.clocks[at], newest)
        admitted = admit(incoming, ours, self.horizons[at])
        if admitted:
            self._hold(at, records.join_records(held or None, admitted))

    def _hold(self, at: int, record: bytes) -> None:
        self.held[at] = record
        self.sent.append(record)

    def check(self) -> None:
        """What is gone is shown nowhere, but by a tombstone that is not collected yet. The newest
        write that a record knows of is in it: a tombstone stays as long as what it hides."""
        for held in filter(None, self.held):
            versions, context = records.decode(held)
            assert not {v.dot for v in versions if not v.tombstone} & self.gone
            newest = max((time, actor) for actor, time in context.items())
            assert newest == max((v.dot.time, v.dot.actor) for v in versions)


STEPS = st.lists(
    st.tuples(st.sampled_from(
        ("put", "delete", "blind put", "blind delete", "late", "meet", "round", "collect")),
              st.integers(0, 2), st.integers(0, 1000)),
    max_size=40,
)  # fmt: skip


@pytest.mark.slow
@given(STEPS)
@settings(max_examples=300)
def test_what_was_deleted_never_returns(steps: list[tuple[str, int, int]]) -> None:
    owners = Owners(3)
    for what, at, which in steps:
        match what:
            case "put" | "delete" | "blind put" | "blind delete":
                owners.put(at, delete="delete" in what, blind="blind" in what)
            case "late":
                owners.deliver(at, which)
            case "meet":
                owners.meet()
            case "round":
                owners.confirm()
            case _:
                owners.collect(at)
        owners.check()
    # What one has collected and another has not makes no difference that stays.
    for at in range(3):
        owners.collect(at)
    owners.meet()
    owners.check()
    assert owners.confirm()
    for at in range(3):
        owners.collect(at)
    assert len(set(owners.held)) == 1
    settled = list(owners.held)
    owners.meet()
    assert owners.held == settled
