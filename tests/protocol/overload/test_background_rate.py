"""The rate of background work: it yields, it recovers, and it is never nothing."""

from __future__ import annotations

import math
from collections import Counter

import pytest

from dynamokv.limits import (
    BACKGROUND_BURST_SECONDS,
    BACKGROUND_FLOOR,
    BACKGROUND_PAUSE_SECONDS,
    BACKGROUND_ROW_BYTES,
    MiB,
)
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.overload.background_rate import (
    DECISION_SECONDS,
    LAG_SECONDS,
    LASTING_LAG_SECONDS,
    REPAIR_SHARE,
    TURN_SECONDS,
    BackgroundRate,
    Pace,
)
from dynamokv.wire import messages as m
from tests.protocol.single_node import ELSE, NOW, SingleNode, record, request_id, sent

RATE = 1_000_000


class Pressed:
    """A pressure, and its time."""

    def __init__(self, limit: int | None = RATE) -> None:
        self.background_rate = BackgroundRate(limit)
        self.now = 100.0
        self.background_rate.tick(self.now, 0.0)

    def decisions(self, count: int, latency: float | None = None, lag: float = 0.0) -> list[float]:
        """What share is left after each of so many, with requests that take so long."""
        shares = []
        for _ in range(count):
            self.now += DECISION_SECONDS
            if latency is not None:
                self.background_rate.answered(latency)
            self.background_rate.tick(self.now, lag)
            shares.append(self.background_rate.share)
        return shares

    def moved(self, seconds: float, piece: int = 10_000) -> int:
        """What background work moves in so long, when it does all it may."""
        moved, end = 0, self.now + seconds
        while self.now < end:
            if self.background_rate.take(self.now, piece):
                moved += piece
            else:
                self.now += self.background_rate.pause(self.now)
        return moved

    def copy(self, count: int, can: float, latency=lambda _: None, lag: float = 0.0) -> list[float]:
        """The rate in MiB/s before each decision, for a task that moves at most ``can`` MiB/s.
        ``latency``: that of the requests, by the MiB/s."""
        rates = []
        for _ in range(count):
            rates.append(min(can, self.background_rate.bytes_per_second / MiB))
            self.background_rate.spend(self.now, round(rates[-1] * MiB * DECISION_SECONDS))
            self.decisions(1, latency(rates[-1]), lag)
        return rates


def test_an_idle_node_has_the_whole_rate_and_a_burst_saved_up() -> None:
    pressed = Pressed()
    assert pressed.decisions(5) == [1.0] * 5
    assert pressed.moved(10) == pytest.approx((10 + BACKGROUND_BURST_SECONDS) * RATE, rel=0.002)


def test_it_halves_while_the_foreground_is_slower_than_usual_and_recovers() -> None:
    pressed = Pressed()
    assert pressed.decisions(10, latency=0.010) == [1.0] * 10
    assert pressed.decisions(3, latency=0.050) == [0.5, 0.25, 0.125]
    assert pressed.decisions(4, latency=0.010) == pytest.approx([0.14, 0.18, 0.24, 0.36], abs=0.01)
    assert pressed.decisions(3, latency=0.010)[-1] == 1.0
    assert pressed.background_rate.hindered == 3


@pytest.mark.parametrize(("work", "share"), [(0, 1.0), (RATE, 0.5)])
def test_latency_beside_background_work_does_not_become_usual(work: int, share: float) -> None:
    pressed = Pressed()
    pressed.decisions(1, latency=0.010)
    for _ in range(200):
        pressed.background_rate.spend(pressed.now, work)
        assert pressed.decisions(1, latency=0.015) == [1.0]
    assert pressed.decisions(1, latency=0.020) == [share]


def test_a_lower_rate_saves_up_a_smaller_burst() -> None:
    pressed = Pressed()
    pressed.decisions(10, lag=LAG_SECONDS * 2)
    burst = BACKGROUND_BURST_SECONDS * BACKGROUND_FLOOR * RATE
    assert pressed.moved(1e-6, piece=100) == pytest.approx(burst, abs=100)


def test_it_halves_while_the_loop_is_late() -> None:
    pressed = Pressed()
    assert pressed.decisions(2, lag=LAG_SECONDS * 2) == [0.5, 0.25]
    assert pressed.decisions(1, latency=0.01, lag=LAG_SECONDS * 2) == [0.125]
    assert pressed.decisions(1, lag=LASTING_LAG_SECONDS / 2) > [0.125]


def test_a_loop_that_stays_a_little_late_keeps_the_work_near_the_base_rate() -> None:
    rates = Pressed(None).copy(40, can=80, lag=LASTING_LAG_SECONDS * 2)
    assert rates[:4] == [80, 80, 40, 20]
    assert 8 <= min(rates[4:]) < max(rates[4:]) < 24


@pytest.mark.parametrize(
    ("limit", "floors"),
    [(None, [0.5, 2, 16]), (4 * MiB, [0.125, 0.5, 4]), (1024 * MiB, [32, 128, 128])],
)
def test_the_floors_are_those_of_the_operations_page(limit: int | None, floors: list[float]):
    pressed, found = Pressed(limit), []
    for pace in (Pace.PATIENT, Pace.USUAL, Pace.URGENT):
        pressed.background_rate.pace = pace
        found.append(pressed.copy(20, can=1000, lag=9.0)[-1])
    assert found == floors


def test_without_a_limit_an_idle_node_takes_all_it_can_within_a_second() -> None:
    pressed = Pressed(None)
    assert pressed.copy(2, can=1000) == [1000, 1000]
    pressed.background_rate.slow_start()
    assert pressed.copy(4, can=1000) == [16, 64, 256, 1000]
    assert pressed.background_rate.part_of(8) == 8


def test_a_limit_binds_an_idle_node_also_after_a_slow_start() -> None:
    pressed = Pressed(100 * MiB)
    pressed.background_rate.slow_start()
    assert pressed.copy(4, can=1000) == [16, 64, 100, 100]


def test_a_node_that_serves_requests_starts_low_and_finds_what_is_free() -> None:
    pressed = Pressed(None)
    pressed.decisions(1, latency=0.001)
    assert pressed.background_rate.bytes_per_second == 16 * MiB, "no higher rate was tried"
    pressed.background_rate.slow_start()
    rates = pressed.copy(7, can=200, latency=lambda _: 0.001)
    assert (rates[0], rates[-1]) == (2, 200)


def test_the_first_halving_slows_a_task_that_was_far_below_the_rate() -> None:
    assert Pressed(None).copy(3, can=80, lag=1.0) == [80, 40, 20]


@pytest.mark.parametrize("harmless", [5, 50])
def test_the_rate_stays_near_the_highest_that_does_no_harm(harmless: float) -> None:
    pressed = Pressed(None)
    pressed.decisions(4, latency=0.001)
    rates = pressed.copy(200, 1000, lambda rate: 0.001 if rate <= harmless else 0.005)[10:]
    assert 0.7 * harmless < sum(rates) / len(rates) < harmless
    assert max(rates) <= 1.5 * harmless


def test_a_notice_just_after_a_decrease_only_stops_the_growth() -> None:
    pressed, shares = Pressed(), []
    for _ in range(4):
        pressed.background_rate.hinders_peer = True
        shares += pressed.decisions(1)
    assert shares == [0.5, 0.5, 0.25, 0.25]


def test_only_a_move_beside_requests_needs_punctual_decisions() -> None:
    pressed = Pressed()
    pressed.decisions(1, latency=0.001)
    assert pressed.background_rate.due == math.inf
    pressed.background_rate.pace = Pace.PATIENT
    assert pressed.background_rate.due == pressed.now + DECISION_SECONDS
    pressed.decisions(1)
    assert pressed.background_rate.due == math.inf


def test_it_never_stops() -> None:
    pressed = Pressed()
    pressed.decisions(50, lag=9.0)
    assert pressed.background_rate.share == BACKGROUND_FLOOR
    pressed.moved(2)
    assert pressed.moved(10) == pytest.approx(10 * RATE * BACKGROUND_FLOOR, rel=0.1)


def test_those_who_wait_have_their_turn_in_the_order_in_which_they_came() -> None:
    pressed = Pressed()
    background_rate = pressed.background_rate
    assert background_rate.turn(pressed.now, "first")
    background_rate.spend(pressed.now, RATE)
    for who in ("second", "first", "third", "second"):
        assert not background_rate.turn(pressed.now, who)
    pressed.now += background_rate.pause(pressed.now) + 0.01
    turns = []
    for who in ("first", "third", "second", "third", "first", "third"):
        if background_rate.turn(pressed.now, who):
            turns.append(who)
    assert turns == ["second", "first", "third"]


def test_a_caller_that_misses_its_turn_delays_no_other() -> None:
    pressed = Pressed()
    background_rate = pressed.background_rate
    background_rate.spend(pressed.now, RATE)
    assert not background_rate.turn(pressed.now, "gone")
    assert not background_rate.turn(pressed.now, "here")
    pressed.now += background_rate.pause(pressed.now) + 0.01
    assert not background_rate.turn(pressed.now, "here")
    pressed.now += TURN_SECONDS
    assert background_rate.turn(pressed.now, "here")


def test_repairs_have_their_share_of_the_rate_while_others_wait() -> None:
    pressed = Pressed()
    background_rate = pressed.background_rate
    saved = round(RATE * BACKGROUND_BURST_SECONDS)
    background_rate.spend(pressed.now, saved)
    assert not background_rate.take(pressed.now, 1), "no caller waits, and nothing is left"
    assert not background_rate.turn(pressed.now, "waits")
    assert background_rate.take(pressed.now, round(saved * REPAIR_SHARE))
    assert not background_rate.take(pressed.now, 1), "it had its share"
    pressed.now += 0.2
    assert background_rate.may_work(pressed.now)
    assert background_rate.take(pressed.now, round(saved * REPAIR_SHARE)), (
        "no more than that is saved up"
    )
    assert not background_rate.take(pressed.now, 1), "what there is belongs to those who wait"
    pressed.now += TURN_SECONDS
    assert background_rate.take(pressed.now, saved), "who does not come back waits no longer"
    assert not background_rate.turn(pressed.now, "waits again")
    assert background_rate.take(pressed.now, 1), "what was free does not count"


def test_next_to_nothing_may_double() -> None:
    pressed = Pressed()
    pressed.decisions(10, latency=0.0002)
    assert pressed.decisions(3, latency=0.001) == [1.0] * 3


def test_what_lasts_becomes_usual() -> None:
    pressed = Pressed()
    pressed.decisions(10, latency=0.010)
    shares = pressed.decisions(400, latency=0.040)
    assert min(shares) == BACKGROUND_FLOOR
    assert shares[-1] == 1.0


def test_between_two_decisions_nothing_changes() -> None:
    pressed = Pressed()
    pressed.background_rate.tick(pressed.now + DECISION_SECONDS / 2, 9.0)
    assert pressed.background_rate.share == 1.0
    pressed.background_rate.tick(pressed.now + DECISION_SECONDS, 9.0)
    assert pressed.background_rate.share == 0.5


def test_work_may_overdraw_once_and_then_waits() -> None:
    pressed = Pressed()
    background_rate, now = pressed.background_rate, pressed.now
    assert background_rate.may_work(now)
    background_rate.spend(now, round((2 + BACKGROUND_BURST_SECONDS) * RATE))
    assert background_rate.pause(now) == pytest.approx(2.0)
    assert not background_rate.may_work(now + 1.9)
    assert background_rate.may_work(now + 2.1)
    assert background_rate.pause(now + 2.1) == BACKGROUND_PAUSE_SECONDS
    background_rate.spend(now, 0)


def test_rows_count_for_more_than_their_bytes() -> None:
    pressed = Pressed()
    burst = RATE * BACKGROUND_BURST_SECONDS
    pressed.background_rate.spend(pressed.now, 0, rows=int(burst / BACKGROUND_ROW_BYTES))
    assert pressed.background_rate.may_work(pressed.now), "a part of a row is left"
    assert pressed.background_rate.take(pressed.now, 0, rows=1)
    assert not pressed.background_rate.take(pressed.now, 0, rows=1)


def test_a_node_hands_in_its_lag_and_its_latencies() -> None:
    lone = SingleNode()
    lone.wait(1.0)
    lone.step(e.Tick(2.0))
    lone.wait(1.0)
    lone.step(e.Tick(2.0))
    assert lone.state.load.background_rate.share == 0.25
    lone.put(ticket=1, budget_ms=20_000)
    lone.durable()
    lone.wait(0.5)
    background_rate = lone.state.load.background_rate
    answered: list[float] = []
    background_rate.answered = answered.append  # type: ignore[assignment,method-assign]
    lone.receive(lone.peers[0], m.Replicated(lone.node.pending.by_ticket[1]))
    assert answered == [pytest.approx(0.5)]


def test_reads_repair_others_only_at_that_rate() -> None:
    lone = SingleNode(background_bytes_per_second=1024)
    lone.hold(record((ELSE, NOW - 5, bytes(3000))))
    repaired = 0
    for ticket in range(4):
        effects = lone.get(ticket=ticket)
        ((peer, _),) = sent(m.Fetch, effects).items()
        effects = lone.receive(peer, m.Fetched(request_id(effects), [b""]))
        repaired += len(sent(m.Replicate, effects))
    assert repaired == 1


def test_it_is_shown() -> None:
    lone = SingleNode(background_bytes_per_second=1024)
    lone.put(bytes(1000), budget_ms=9000)
    figures = lone.state.load.figures()
    assert figures["background_bytes_per_second"] == 1024
    assert 1000 < figures["in_flight_bytes"] < 1200
    assert lone.state.load.counters()["background_slowed"] == 0


# --- Read repairs, hints, transfer pages and exchanges share the background rate. Read repairs did
# not wait for a turn. A thousand of them a second took the whole rate of an overloaded node, and
# left a fiftieth each to the others. Repairs cannot queue either: a repair does not come back for
# its turn, and then got a thousandth of the rate.


SHARED_RATE = 16 << 20
SECONDS = 20
PAGE_BYTES = 64 << 10
OTHERS = ("hints", "pages", "exchanges")


def moved(repairs_per_second: int, repair_bytes: int) -> dict[str, float]:
    """The share of the rate that each kind gets while the others take all they can."""
    background_rate = BackgroundRate(SHARED_RATE)
    background_rate.share = BACKGROUND_FLOOR
    moved: Counter[str] = Counter()
    due = dict.fromkeys(OTHERS, 0.0)
    for step in range(repairs_per_second * SECONDS):
        now = step / repairs_per_second
        if background_rate.take(now, repair_bytes - BACKGROUND_ROW_BYTES, rows=1):
            moved["repairs"] += repair_bytes
        for kind in [kind for kind, at in due.items() if at <= now]:
            if background_rate.turn(now, kind):
                background_rate.spend(now, PAGE_BYTES)
                moved[kind] += PAGE_BYTES
                due[kind] = now + 0.002
            else:
                due[kind] = now + background_rate.pause(now)
    whole = SHARED_RATE * BACKGROUND_FLOOR * SECONDS
    return {kind: moved[kind] / whole for kind in ("repairs", *OTHERS)}


@pytest.mark.slow
@pytest.mark.parametrize("repair_bytes", [3 << 10, 1 << 20])
@pytest.mark.parametrize("repairs_per_second", [1000, 5000])
@pytest.mark.unmeasured
def test_no_kind_takes_the_whole_rate(repairs_per_second: int, repair_bytes: int) -> None:
    shares = moved(repairs_per_second, repair_bytes)
    assert sum(shares.values()) == pytest.approx(1, abs=0.1)
    assert min(shares.values()) > 0.2, shares


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_few_repairs_are_not_delayed() -> None:
    shares = moved(100, 3 << 10)
    wanted = 100 * (3 << 10) / (SHARED_RATE * BACKGROUND_FLOOR)
    assert shares["repairs"] == pytest.approx(wanted, rel=0.01)
