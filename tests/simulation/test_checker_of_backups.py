"""The checker of backups, shown on a small history."""

from math import inf

import pytest

from tests.simulation.campaign.checkers.backups import Write, why_no_instant

HISTORY = [
    Write(0, 10, 20, {"a": []}, ["a"]),
    Write(1, 30, 40, {"note": []}, ["note"]),
    Write(2, 50, 60, {"a": [0], "b": []}, ["a", "b"]),
    Write(3, 70, 80, {"note": [1]}, ["note"], deletes="note"),
    Write(4, 90, inf, {"c": []}, ["c"], aborted_ns=100),
    Write(5, 110, 120, {"d": []}, ["d"]),
]
AFTER_THE_DELETE = {"a": [0, 2], "b": [2]}


@pytest.mark.parametrize(
    ("backup", "begin_ns", "end_ns"),
    [
        ({}, 0, 200),
        ({}, 15, 200),
        ({"a": [0]}, 15, 16),
        ({"a": [0], "note": [1]}, 0, 200),
        (AFTER_THE_DELETE | {"note": [1]}, 75, 200),
        (AFTER_THE_DELETE, 0, 200),
        (AFTER_THE_DELETE | {"c": [4]}, 0, 200),
        (AFTER_THE_DELETE | {"d": [5]}, 0, 200),
    ],
)
def test_each_instant_passes(backup, begin_ns, end_ns):
    assert not why_no_instant(HISTORY, backup, begin_ns, end_ns)


@pytest.mark.parametrize(
    ("backup", "begin_ns", "end_ns"),
    [
        pytest.param({}, 25, 200, id="before its start"),
        pytest.param({"a": [0]}, 0, 5, id="after its end"),
        pytest.param({"note": [1]}, 0, 200, id="a write without an earlier one"),
        pytest.param({"a": [0, 2], "note": [1]}, 0, 200, id="half a transaction"),
        pytest.param({"a": [0]}, 45, 200, id="a delete without an earlier write"),
        pytest.param(AFTER_THE_DELETE, 0, 65, id="a missing key"),
        pytest.param(AFTER_THE_DELETE | {"note": [1]}, 85, 200, id="a deleted key"),
        pytest.param(AFTER_THE_DELETE | {"c": [4], "d": [5]}, 0, 200, id="a refused write"),
        pytest.param({"a": [9]}, 0, 200, id="an invented write"),
    ],
)
def test_no_other_state_does(backup, begin_ns, end_ns):
    assert why_no_instant(HISTORY, backup, begin_ns, end_ns)
