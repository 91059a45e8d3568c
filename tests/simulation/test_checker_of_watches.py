"""The checkers of watches and local copies, on histories made by hand."""

import pytest

from dynamokv.records import record as records
from dynamokv.types import Consistency
from tests.simulation.campaign.checkers.watches import (
    AtomicKey,
    AtomicWrite,
    OrdinaryKey,
    Shown,
    Versioned,
)
from tests.simulation.histories import ROW, A, B, Story, made_up, token_of_read

BEFORE, AFTER = 7, 8
"""A story is told at 7 ns."""

ABSENT = Shown([], {})


def entry(record):
    values = records.live_values(record, 0)
    return Shown(values, records.context_of(record))


def why_wrong(story, shown, due_ns=AFTER, before=None, wall_ms=0, durable=True):
    key = OrdinaryKey(story.history.of(ROW), durable=durable)
    return key.why_wrong(shown, due_ns, before, wall_ms)


def two_writes(second=b"2", **options):
    story = Story()
    old = story.put(A, 1, b"1")
    story.told(b"1", token_of_read(old))
    new = story.put(A, 2, second, old)
    story.told(second, token_of_read(new), **options)
    return story, entry(old), entry(new)


@pytest.mark.parametrize("durable", [True, False])
def test_a_value_that_nobody_wrote_is_found_in_every_run(durable):
    assert "nobody wrote" in why_wrong(two_writes()[0], Shown([b"3"]), durable=durable)


@pytest.mark.parametrize("second", [b"2", b""], ids=["put", "delete"])
def test_an_entry_must_include_what_was_acknowledged_before_it_was_due(second):
    story, old, new = two_writes(second)
    assert why_wrong(story, new) == why_wrong(story, old, BEFORE) == ""
    assert "is behind" in why_wrong(story, old)
    assert "is behind" in why_wrong(story, Shown(old.values))
    assert why_wrong(story, old, durable=False) == ""


@pytest.mark.parametrize(
    "options", [{"level": Consistency.ONE}, {"level": Consistency.SLOPPY_QUORUM, "sloppy": True}]
)
def test_a_write_without_a_quorum_may_be_missed_until_it_was_shown(options):
    story, old, new = two_writes(**options)
    assert why_wrong(story, old) == why_wrong(story, new, before=old) == ""
    assert "goes back" in why_wrong(story, old, before=new)


def test_an_entry_must_not_lack_a_sibling():
    story, _, new = two_writes()
    story.told(b"3", token_of_read(story.put(B, 1, b"3")))
    assert "misses '3'" in why_wrong(story, new)


def test_a_key_is_absent_only_after_a_delete_or_an_expiry():
    story, _, new = two_writes()
    assert "misses '2'" in why_wrong(story, ABSENT)
    assert "goes back" in why_wrong(story, ABSENT, BEFORE, new)
    story, old, _ = two_writes(b"")
    assert why_wrong(story, ABSENT, before=old) == ""


def test_a_value_is_shown_until_it_expires_and_no_longer():
    story = Story()
    state = records.decode(made_up({A: 1}, (A, 1, b"1")))
    record = records.encode(state._replace(versions=(state.versions[0]._replace(expires_ms=50),)))
    story.minted(b"1", record, ttl_ms=50)
    story.told(b"1", token_of_read(record))
    key = OrdinaryKey(story.history.of(ROW), durable=True)
    assert "misses" in why_wrong(story, ABSENT, wall_ms=49)
    assert why_wrong(story, ABSENT, wall_ms=50) == key.expired(entry(record), 49) == ""
    assert "has expired" in key.expired(entry(record), 50)


ONE, TWO, NONE = Versioned(1, 10), Versioned(2, 20), Versioned(None)
PUT_ONE = AtomicWrite(1, 0, acknowledged_ns=1, version=10)
PUT_TWO = AtomicWrite(2, 2, acknowledged_ns=3, version=20)
DELETE = AtomicWrite(None, 2, acknowledged_ns=3)


@pytest.mark.parametrize(
    ("second", "shown", "due_ns", "before", "wrong"),
    [
        (PUT_TWO, TWO, 4, ONE, ""),
        (PUT_TWO, ONE, 3, None, ""),
        (PUT_TWO, NONE, 1, None, ""),
        (PUT_TWO, Versioned(3, 30), 0, None, "shows 3"),
        (PUT_TWO, Versioned(2, 21), 0, None, "shows 2"),
        (PUT_TWO, ONE, 4, None, "is behind"),
        (PUT_TWO, NONE, 2, None, "is behind"),
        (PUT_TWO, ONE, 0, TWO, "goes back"),
        (PUT_TWO, NONE, 0, ONE, "goes back"),
        (DELETE, NONE, 4, ONE, ""),
        (DELETE, ONE, 4, None, "is behind"),
        (DELETE, ONE, 0, Versioned(None, newest=ONE), "goes back"),
        (AtomicWrite(2, 2), ONE, 9, None, ""),
        (AtomicWrite(2, 2), TWO, 9, ONE, ""),
        (AtomicWrite(2, 2, may_expire=True), NONE, 9, ONE, ""),
    ],
)
def test_entries_of_an_atomic_key_follow_its_writes(second, shown, due_ns, before, wrong):
    key = AtomicKey(durable=True)
    key.writes += [PUT_ONE, second]
    found = key.why_wrong(shown, due_ns, before, 0)
    assert found.startswith(wrong)
    assert bool(found) == bool(wrong)


def test_an_atomic_value_is_not_shown_after_its_expiry():
    key = AtomicKey(durable=True)
    key.writes.append(AtomicWrite(1, 0, True, 1, version=10, expires_ms=50))
    assert key.expired(ONE, 49) == key.expired(NONE, 50) == ""
    assert "has expired" in key.expired(ONE, 50)
