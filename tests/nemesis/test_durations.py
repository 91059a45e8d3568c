"""The report of the longest calls."""

import math

import pytest

from tests.nemesis.durations import NAP_SECONDS, Period, longest_calls, stalls_between
from tests.nemesis.history import Call, Outcome

FAULTS = [Period(10, 20, "kill"), Period(30, 40, "cut"), Period(50, 60, "kill")]


def call(begin, end, action="put"):
    return Call("m1.1", "registers", "key", action, None, begin, end, Outcome.OK)


def test_each_kind_of_fault_gets_the_call_that_is_longest_without_stalls():
    calls = [call(0, 9), call(11, 16), call(29, 32), call(59, 61)]
    assert longest_calls(calls, FAULTS, [Period(12, 16)]) == [
        "longest call beside cut: 3.00 s, put of registers in m1.1 at 29.0 s, ok",
        "longest call beside kill: 2.00 s, put of registers in m1.1 at 59.0 s, ok",
    ]


@pytest.mark.parametrize(
    ("standstills", "seconds"),
    [
        ([Period(1, 2), Period(9, 11), Period(17, 19), Period(21, 22)], 6),
        ([Period(12, 13), Period(11, 16, "m1.1")], 3),
        ([Period(11, 16, "m2.2")], 8),
    ],
)
def test_stalls_and_its_own_pauses_are_taken_off_once(standstills, seconds):
    [line] = longest_calls([call(10, 18)], FAULTS, standstills)
    assert f": {seconds}.00 s" in line


def test_calls_that_never_end_or_wait_on_purpose_are_left_out():
    assert longest_calls([call(11, math.inf), call(11, 19, "acquire")], FAULTS, []) == []


def test_a_late_wake_up_is_a_stall():
    wake_ups = [0, NAP_SECONDS, 3, 3 + NAP_SECONDS]
    assert list(stalls_between(wake_ups)) == [Period(2 * NAP_SECONDS, 3)]
