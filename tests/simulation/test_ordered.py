"""The checkers of ranges and counters on written histories, and short runs of their simulation."""

from __future__ import annotations

from collections import Counter

import pytest

from dynamokv.types import Consistency
from tests.simulation.campaign.checkers.key_kinds import (
    Ending,
    IncrementLog,
    Operation,
    SortedDictionary,
)
from tests.simulation.campaign.levels import Level
from tests.simulation.kinds import play


def call(began, value=None, level=Consistency.QUORUM, ending=Ending.ACKNOWLEDGED):
    return Operation("n1", began, Level(level), value, ended=began + 0.5, ending=ending)


@pytest.mark.parametrize(
    ("keys", "wanted", "right_at"),
    [
        ("ac", {}, "ONE QUORUM"),
        ("c", {"reverse": True, "limit": 1}, "ONE QUORUM"),
        ("a", {"limit": 2}, "ONE"),
        ("c", {"limit": 1}, "ONE"),
        ("abc", {}, "ONE"),
        ("ca", {}, ""),
        ("aac", {}, ""),
        ("ac", {"limit": 1}, ""),
        ("ac", {"stop": b"c"}, ""),
    ],
)
def test_a_range_is_judged_by_its_level(keys, wanted, right_at):
    model = SortedDictionary(0.0, Counter())
    model.writes |= {b"a": [call(0, 7)], b"b": [call(0, 7), call(1)], b"c": [call(0, 7)]}
    shown = [(key.encode(), [7]) for key in keys]
    for level in (Consistency.ONE, Consistency.QUORUM):
        is_right = not any(model.why_wrong(call(2, level=level), shown, **wanted))
        assert is_right == (level.name in right_at)


def test_a_count_has_the_acknowledged_increments_since_a_reset_and_perhaps_uncertain_ones():
    log = IncrementLog(0.0, Counter())
    log.resets.append(call(1))
    log.increments += [call(0, 1), call(2, -3), call(2, 9, ending=Ending.UNCERTAIN)]
    log.increments.append(call(2, 27, ending=Ending.REFUSED))
    assert [it for it in range(-99, 99) if not any(log.why_wrong(call(3), it))] == [-3, 6]


@pytest.mark.slow
def test_a_seed_keeps_the_promises_and_repeats_itself():
    findings, happened, _ = result = play("ordered", 3)
    assert not findings
    assert min(happened["items that had to be shown"], happened["increments that had to count"]) > 9
    assert play("ordered", 3) == result
