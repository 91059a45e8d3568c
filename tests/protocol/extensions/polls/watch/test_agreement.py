"""Which of the owners' copies a watch shows."""

from math import inf

import pytest

from dynamokv.protocol.extensions.polls.watch.agreement import agreed, majority_time
from dynamokv.records.record import join_records
from tests.protocol.single_node import ACTOR, ELSE, record

V1, V2, V3 = (record((ACTOR, time, b"%d" % time)) for time in (1, 2, 3))
BESIDE = record((ELSE, 1, b"concurrent"))
BOTH = join_records(V1, BESIDE)


@pytest.mark.parametrize(
    ("copies", "shown"),
    [
        ([V1], None),
        ([V1, V1], V1),
        ([V2, V1], None),
        ([V2, V1, V1], V1),
        ([V2, V2, V1], V2),
        ([V3, V1, V2], V2),
        ([V1, b"", b""], b""),
        ([V1, BESIDE, b""], None),
        ([V1, BESIDE, BOTH], None),
        ([BOTH, BESIDE, BOTH], BOTH),
    ],
)
def test_the_median_of_three_owners_is_shown(copies, shown):
    assert agreed(dict(zip("abc", copies, strict=False)), ("abc",)) == shown


def test_a_moving_partition_needs_a_majority_of_the_next_owners_too():
    groups = ("abc", "bcd")
    assert agreed({"a": V2, "b": V2, "c": V1}, groups) is None
    assert agreed({"a": V2, "b": V2, "c": V1, "d": V2}, groups) == V2


def test_the_confirmed_time_is_that_of_the_slowest_owner_in_the_quickest_majority():
    assert majority_time({"a": 1, "b": 5, "c": 3}, ("abc",)) == 3
    assert majority_time({"a": 1, "b": 5, "c": 3, "d": 4}, ("abcd",)) == 3
    assert majority_time({"a": 1, "b": 5}, ("abc", "bcd")) == -inf
