"""Round trips: the estimate ignores queues and pauses, and waits and ranks follow it."""

from __future__ import annotations

import pytest

from dynamokv.protocol.overload.answer_times import AnswerTimes
from dynamokv.protocol.overload.round_trips import SAMPLES, RoundTrips
from dynamokv.wire.messages import GetDone

A, B, C = b"a", b"b", b"c"


def measured(**seconds: float) -> RoundTrips:
    trips = RoundTrips()
    for peer, took in seconds.items():
        trips.measure(peer.encode(), took)
    return trips


def test_in_a_local_network_nobody_has_a_distance() -> None:
    trips = measured(a=0.0002, b=0.008)
    assert trips.seconds == {A: 0.0002, B: 0.008}
    assert not trips.distances
    assert trips.patience(0.03) == trips.patience(0.03, [B]) == 0.03


def test_a_wait_adds_twice_the_distance_of_its_farthest_peer() -> None:
    trips = measured(a=0.001, b=0.06, c=0.15)
    assert trips.patience(0.03, [A]) == trips.patience(0.03, []) == 0.03
    assert trips.patience(0.03, [A, B]) == pytest.approx(0.15)
    assert trips.patience(0.03) == pytest.approx(0.33)


def test_a_queue_does_not_make_a_near_member_far() -> None:
    trips = measured(a=0.001)
    for took in (0.2, 0.26, 0.21, 0.3) * 10 + (2.0,) * 10:
        assert not trips.measure(A, took)
    assert trips.seconds == {A: 0.001}


def test_a_longer_route_counts_once_answers_in_a_row_agree() -> None:
    trips = measured(a=0.001)
    for took in (*[0.15] * (SAMPLES - 1), 0.002, *[0.151] * (SAMPLES - 1)):
        trips.measure(A, took)
    assert not trips.distances
    assert A in trips.rising
    trips.measure(A, 0.152)
    assert (trips.distances, trips.rising) == ({A: 0.151}, {})


@pytest.mark.parametrize(("took", "is_rising"), [(0.1, False), (0.145, True), (0.3, True)])
def test_a_quicker_answer_to_a_request_shows_that_a_probe_has_queued(took, is_rising) -> None:
    """Under load all round trips seemed to rise, so all members were probed before their turn."""
    trips = measured(a=0.001)
    trips.measure(A, 0.15)
    AnswerTimes(lambda _: None, trips).answered(A, GetDone, took, 0.0)
    assert (A in trips.rising) == is_rising


def test_a_first_distance_is_measured_again_at_once() -> None:
    trips = RoundTrips()
    assert [trips.measure(A, 0.15) for _ in range(SAMPLES)] == [True] * (SAMPLES - 1) + [False]
    assert [trips.measure(B, took) for took in (0.15, 0.001)] == [True, False]
    assert trips.distances == {A: 0.15}


def test_any_quicker_answer_lowers_a_distance() -> None:
    trips = measured(a=0.15)
    assert trips.beyond(A, 0.16) == pytest.approx(0.01)
    assert trips.beyond(A, 0.001) == 0
    assert (trips.distances, trips.farthest) == ({}, 0)


def test_members_at_like_distances_have_the_same_rank() -> None:
    trips = measured(a=0.06, b=0.065, c=0.15)
    assert trips.ranks([A, B, C], {}) == {A: 0, B: 0, C: 0.15}


def test_a_lag_counts_as_distance() -> None:
    trips = measured(a=0.001, b=0.06)
    assert trips.ranks([A, B], {A: 0.02}) == {A: 0, B: 0.06}
    assert trips.ranks([A, B], {A: 0.2}) == {A: 0.2, B: 0}


def test_a_former_member_is_forgotten() -> None:
    trips = measured(a=0.06, b=0.15)
    trips.forget(B)
    assert (trips.seconds, trips.farthest) == ({A: 0.06}, 0.06)


@pytest.mark.parametrize(("seconds", "samples"), [(0.15, []), (0.5, [pytest.approx(0.3)])])
def test_a_coordinator_is_timed_without_its_wait_for_far_owners(seconds, samples) -> None:
    times = AnswerTimes(lambda _: None, measured(near=0.0, far=0.1))
    times.answered(b"near", GetDone, seconds, 0.0)
    assert [*times.gets.samples] == samples
