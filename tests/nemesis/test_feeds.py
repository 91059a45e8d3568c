"""The checker of the workload ``feeds``, on the calls of one key."""

import pytest

from tests.nemesis.test_checkers import REFUSED, UNKNOWN, assert_found, call, get

PUTS = [call(0, 1, "put", "a", 10), call(2, 3, "put", "b", UNKNOWN)]
A, B = [10, None, "a"], [20, "a", "b"]


@pytest.mark.parametrize(
    ("changes", "last", "expected"),
    [
        ([A], "a", None),
        ([A, B, A, B], "b", None),
        ([A], "b", "the copy differs"),
        ([A, B], "a", "the copy differs"),
        ([B], "b", "never arrives"),
        ([B, A], "b", "out of order"),
    ],
)
def test_changes_must_lead_to_the_last_value(changes, last, expected):
    arrivals = [call(4 + at, 4 + at, "change", it) for at, it in enumerate(changes)]
    assert_found("feeds", [*PUTS, *arrivals, get(20, 21, last)], expected)


def test_a_refused_write_may_not_arrive():
    calls = [call(0, 1, "put", "a", REFUSED), call(2, 2, "change", A)]
    assert_found("feeds", calls, "a refused write has arrived")
