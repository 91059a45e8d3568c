"""The times at which periodic jobs run."""

from __future__ import annotations

import pytest

from dynamokv.util.beats import next_beat


@pytest.mark.parametrize(("now", "beat"), [(0.0, 0.25), (0.25, 0.75), (0.74, 0.75), (9.8, 10.25)])
def test_the_next_beat_is_a_whole_number_of_intervals_from_the_origin(
    now: float, beat: float
) -> None:
    assert next_beat(now, 0.5, origin=0.25) == beat


def test_jobs_with_different_intervals_meet_exactly_in_spite_of_rounding() -> None:
    origin = slow = fast = 123_456.789
    for _ in range(1000):
        slow = next_beat(slow, 1.0, origin)
        fast = next_beat(next_beat(fast, 0.5, origin), 0.5, origin)
        assert slow == fast
    assert slow == pytest.approx(origin + 1000, abs=1e-6)
