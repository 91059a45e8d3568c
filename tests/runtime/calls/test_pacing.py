"""Under load, a batch waits for as long as its own owners' answers take."""

import pytest

from dynamokv.runtime.calls.pacing import PATIENCE, WAIT_SECONDS, Pacing

QUICK, SLOW = ("quick owners", "puts"), ("slow owners", "puts")


@pytest.fixture
def pacing():
    """A request to the slow owners has been unanswered since the time 0."""
    pacing = Pacing()
    for _ in range(200):
        for kind, seconds in (QUICK, 0.001), (SLOW, 0.05):
            pacing.on_sent(1, kind, -seconds)
            pacing.on_ended(1, 0)
    pacing.on_sent(1, SLOW, 0)
    return pacing


def test_slow_answers_lengthen_only_the_wait_of_their_own_calls(pacing):
    assert pacing.due_under_load(SLOW, 0, 5000) == pytest.approx(PATIENCE * 0.05)
    assert pacing.due_under_load(QUICK, 0, 5000) == pytest.approx(PATIENCE * 0.001)
    assert pacing.due_under_load(("slow owners", "gets"), 0, 5000) == 0


def test_a_frozen_owner_ends_the_long_wait(pacing):
    assert pacing.due_under_load(SLOW, 1, 5000) == 1 + WAIT_SECONDS
    assert pacing.due_under_load(QUICK, 1, 5000) < 1


def test_the_wait_is_a_small_share_of_the_timeout(pacing):
    assert pacing.due_under_load(SLOW, 0, 800) == 0.05


def test_later_requests_do_not_prolong_a_wait(pacing):
    due = pacing.due_under_load(SLOW, 0, 5000)
    pacing.on_sent(2, QUICK, 0.1)
    assert pacing.due_under_load(SLOW, 0, 5000) == due
