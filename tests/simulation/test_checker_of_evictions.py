"""The checkers of evictions, on histories made by hand."""

from math import inf

import pytest

from dynamokv.causality.vector_clock import KeyState, Version
from dynamokv.records import record as records
from dynamokv.records.evictable import HEADER
from dynamokv.records.set_values import SET_HEADER
from dynamokv.types import Consistency
from tests.simulation.campaign.checkers.evictions import Held, get, put, why_no_cache
from tests.simulation.campaign.checkers.watches import OrdinaryKey, Shown
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Removal
from tests.simulation.histories import ROW, A, B, Story, joined, made_up, token_of_read

PAGE = HEADER + b"page"


def emptied(record):
    versions, context = records.decode(record)
    tombstones = tuple(Version(it.dot, b"", True) for it in versions)
    return records.encode(KeyState(tombstones, {**context, B: 9}))


def evicted(value=PAGE, *, is_acknowledged=False):
    """A story, and the records before and after an eviction."""
    story = Story()
    before = story.put(A, 1, value)
    story.told(value, token_of_read(before))
    bits = story.history.removed(Removal(ROW, before, emptied(before), 0))
    if is_acknowledged:
        story.history.of(ROW).evicted_at.append((7, bits))
    return story, before, emptied(before)


def test_a_marked_value_may_go_and_be_collected():
    story, before, after = evicted()
    story.read(before), story.read(after)
    story.history.stored(ROW, before, after)
    story.history.forgotten(ROW, after, 0)
    story.end(None, None)
    assert story.broken == []


@pytest.mark.parametrize("value", [b"session", b"x" + PAGE, SET_HEADER])
def test_an_unmarked_value_may_not_go(value):
    assert evicted(value)[0].broken == [Rule.EVICTION]


def test_an_unmarked_sibling_may_not_go():
    story = Story()
    both = joined(story.put(A, 1, PAGE), story.put(B, 2, b"session"))
    story.history.removed(Removal(ROW, both, emptied(both), 0))
    assert story.broken == [Rule.EVICTION]


@pytest.mark.parametrize(
    ("value", "wall_ms", "may_go"), [(b"1", 4, False), (b"1", 5, True), (SET_HEADER, 5, False)]
)
def test_an_expired_value_may_go_unless_it_is_a_set(value, wall_ms, may_go):
    story, ((version,), context) = Story(), records.decode(made_up({A: 1}, (A, 1, value)))
    before = records.encode(KeyState((version._replace(expires_ms=5),), context))
    story.history.removed(Removal(ROW, before, emptied(before), wall_ms))
    assert (story.broken == []) == may_go


@pytest.mark.parametrize("after", [made_up({A: 1, B: 9}), made_up({A: 1, B: 9}, (B, 9, b""))])
def test_a_removal_keeps_the_dots(after):
    story = Story()
    story.history.removed(Removal(ROW, story.put(A, 1, PAGE), after, 0))
    assert story.broken == [Rule.EVICTION]


def test_a_tombstone_that_no_removal_has_made_is_found():
    story = Story()
    story.read(emptied(story.put(A, 1, PAGE)))
    assert story.broken == [Rule.ERASURE]


def test_a_replica_may_not_take_an_evicted_value_back():
    story, before, after = evicted()
    story.history.stored(ROW, after, before)
    assert story.broken == [Rule.EVICTION]


def test_only_a_read_below_a_quorum_may_miss_an_acknowledged_eviction():
    story, before, _ = evicted(is_acknowledged=True)
    story.read(before, Consistency.ONE)
    assert story.broken == []
    story.read(before)
    assert story.broken == [Rule.EVICTION]


def test_no_read_may_miss_an_eviction_that_was_collected():
    story, before, after = evicted()
    story.history.forgotten(ROW, after, 0)
    story.read(before, Consistency.ONE)
    assert story.broken == [Rule.EVICTION]


def test_no_copy_keeps_an_evicted_value_in_the_end():
    story, before, _ = evicted(is_acknowledged=True)
    story.end(before, before)
    assert story.broken == [Rule.EVICTION]


@pytest.mark.parametrize("is_acknowledged", [False, True])
def test_a_watch_shows_an_eviction_and_does_not_go_back(is_acknowledged):
    story, before, after = evicted(is_acknowledged=is_acknowledged)
    key = OrdinaryKey(story.history.of(ROW), durable=True)
    value, none = Shown([b"page"], records.context_of(before)), Shown([], records.context_of(after))
    assert key.why_wrong(none, 8, value, 0) == key.why_wrong(value, 7, None, 0) == ""
    assert bool(key.why_wrong(value, 8, None, 0)) == is_acknowledged
    assert "was evicted" in key.why_wrong(value, 7, none, 0)


@pytest.mark.parametrize(
    ("until_ms", "shown", "is_right"),
    [
        (0, [2, None, None], True),
        (0, [None, 2], False),
        (0, [None, 1], False),
        (0, [1], False),
        (inf, [2, None], False),
        (100, [2, None], True),
        (101, [2, None], False),
    ],
)
def test_an_atomic_value_goes_once_if_it_is_marked_or_has_expired(until_ms, shown, is_right):
    writes = [put(Held(1, inf), 0, 1), put(Held(2, until_ms), 2, 3)]
    reads = [get(number, 4 + 2 * at, 5 + 2 * at, 100) for at, number in enumerate(shown)]
    assert (why_no_cache(writes + reads) == "") == is_right
