"""Stamps of reads."""

from dynamokv.wire.messages.uses import (
    COUNT_MASK,
    STAMP_MASK,
    UNUSED_MS,
    age_of,
    counted,
    slot_of,
)

NOW_MS = 1_800_000_000_000


def test_an_age_is_right_across_the_end_of_the_stamps():
    assert age_of(STAMP_MASK - 4, (NOW_MS | STAMP_MASK) + 6) == 10


def test_no_stamp_is_the_greatest_age():
    assert age_of(0, NOW_MS) == UNUSED_MS


def test_a_read_before_the_clock_was_set_back_is_a_recent_one():
    assert age_of(NOW_MS & STAMP_MASK, NOW_MS - 60_000) == 0


def test_a_stamp_counts_one_read_a_tick_up_to_its_limit():
    stamps = [0]
    for later_ms in range(1000):
        stamps.append(counted(stamps[-1], NOW_MS + later_ms))
    assert [stamps[at] & COUNT_MASK for at in (1, 16, 17, 1000)] == [1, 1, 2, COUNT_MASK]


def test_names_are_spread_over_the_slots():
    assert {slot_of(b"%d" % number, 8) for number in range(100)} == set(range(8))
