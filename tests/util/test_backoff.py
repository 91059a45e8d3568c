"""Pauses double up to their limit, and begin again after a reset."""

from dynamokv.util.backoff import Backoff


def test_pauses_double_up_to_the_longest():
    backoff = Backoff(0.5, 3)
    assert [backoff.take() for _ in range(5)] == [0.5, 1, 2, 3, 3]


def test_a_reset_begins_again():
    backoff = Backoff(1, 8)
    backoff.take()
    assert backoff.pause == 2
    backoff.reset()
    assert [backoff.take(), backoff.take()] == [1, 2]
