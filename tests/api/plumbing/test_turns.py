"""Who wakes when in the queue of a key. The waits are driven by hand, on a clock of the test."""

import asyncio
from math import inf

import pytest

import dynamokv
from dynamokv.api.plumbing import turns
from dynamokv.api.plumbing.turns import Turn
from dynamokv.testing import Ring

PATIENCE = 0.25


class Line:
    """Callers of one key, whose waits are noted instead of run."""

    def __init__(self, monkeypatch):
        self.now, self.turns = 0.0, []
        monkeypatch.setattr(turns, "ForTurn", lambda turn, place, seconds: seconds)

    def enter(self, count):
        for _ in range(count):
            self.turns.append(Turn(self, b"key", lambda: self.now))
            self.turns[-1].enter()
        return self.turns[-1]


@pytest.fixture
def line(monkeypatch):
    line = Line(monkeypatch)
    yield line
    for turn in line.turns:
        turn.leave()


def test_only_the_next_in_line_wakes_to_look_at_the_caller_ahead(line):
    """Each of 20,000 callers woke four times a second, and the updates nearly stopped."""
    assert next(line.enter(2).wait(PATIENCE, float)) == PATIENCE
    assert next(line.enter(999).wait(PATIENCE, float)) == 1000 * PATIENCE
    assert next(line.enter(1).wait(PATIENCE, lambda seconds: min(seconds, 5.0))) == 5.0


@pytest.mark.parametrize(("leaving", "woken"), [(0, [1, 2]), (1, [0, 2]), (2, [0])])
def test_a_caller_is_woken_when_it_becomes_the_next(line, leaving, woken):
    line.enter(5)
    found = []
    for number, turn in enumerate(line.turns):
        turn.wake = lambda number=number: found.append(number)
    line.turns[leaving].leave()
    assert found == woken


def test_a_caller_passes_all_those_of_a_loop_that_has_stopped(line):
    last = line.enter(9)
    assert [*last.wait(PATIENCE, float)] == [8 * PATIENCE]
    assert last.ahead is None


def test_a_deadline_that_keeps_moving_does_not_keep_waking_a_caller(line):
    waits = line.enter(100).wait(100.0, lambda it: min(it, 5.0), is_renewed=True)
    wakes = 0
    while line.now < 3600:
        line.now += next(waits)
        line.turns[0].note_answer()
        wakes += 1
    assert wakes < 15


@pytest.mark.slow
def test_the_default_timeout_ends_for_all_callers_once_the_ring_stops_serving(monkeypatch):
    """In virtual time, the timers of the callers further back do not fire."""
    monkeypatch.setattr("dynamokv.api.atomic.updates.TURN_SECONDS", 60)
    with Ring(3) as ring:
        totals, paused_at = ring.client().asynchronous.atomic(), inf

        def add_one(total):
            nonlocal paused_at
            if total == 5:
                paused_at = ring.seconds
                for node in ring:
                    ring.pause(node)
            return total + 1

        async def main():
            calls = [totals.update("key", add_one, default=0) for _ in range(200)]
            return await asyncio.gather(*calls, return_exceptions=True)

        outcomes = asyncio.run(main())
        assert outcomes[:5] == [1, 2, 3, 4, 5]
        assert all(isinstance(it, dynamokv.DynamoKVError) for it in outcomes[5:])
        assert ring.seconds < paused_at + 10
