"""Writes without a context: what they have to replace, and when they may be made twice."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.writes import Put, Writes
from tests.simulation.histories import (
    NAME,
    NODES,
    ROW,
    A,
    B,
    C,
    Story,
    joined,
    made_up,
    token_of_read,
)


def login_and_logout(story: Story, **told: object) -> tuple[bytes, bytes]:
    """Two writes by two members, one after the other; the second member had not received the first.
    Their records."""
    login = story.put(A, 1, b"login")
    story.told(b"login", token_of_read(login))
    before = story.asks()
    logout = story.put(B, 2, b"")
    story.told(b"", token_of_read(logout), before=before, **told)  # type: ignore[arg-type]
    return login, logout


# --- what has to be replaced ----------------------------------------------------------------------


def test_an_acknowledged_write_stands_beside_the_one_before() -> None:
    story = Story()
    logout = made_up({B: 2}, (B, 2, b""))
    both = joined(made_up({A: 1}, (A, 1, b"login")), logout)
    login_and_logout(story, copies=(logout, both))
    assert story.broken == [Rule.REPLACED]
    text = story.history.findings[0].text
    assert text.startswith("n1 holds, beside the delete of 2,")
    assert text.endswith("'login'")


def test_a_read_shows_what_was_replaced() -> None:
    for level in (Consistency.QUORUM, Consistency.ALL):
        story = Story()
        story.read(joined(*login_and_logout(story)), level, NODES)
        assert story.broken == [Rule.REPLACED]


def test_a_copy_has_in_the_end_what_was_replaced() -> None:
    story = Story()
    both = joined(*login_and_logout(story))
    story.end(both, both, both)
    assert story.broken == [Rule.REPLACED]


def test_a_write_that_was_made_again_replaces_the_one_before() -> None:
    story = Story()
    login = story.put(A, 1, b"login")
    story.told(b"login", token_of_read(login))
    before = story.asks()
    record = made_up({B: 2}, (B, 2, b"logout"))
    first = story.minted(b"logout", record)
    assert first is not None
    again = made_up({A: 1, B: 3}, (B, 3, b"logout"))
    story.minted(b"logout", again, record, first=first, shown=before)
    # Another owner has the first one only, until the second one comes.
    story.told(b"logout", token_of_read(again), before=before, copies=(again, again))
    story.read(joined(again, joined(login, record)))
    story.end(again, again, again)
    assert story.broken == []


@pytest.mark.parametrize(
    "told",
    [
        {"level": Consistency.ONE},
        {"level": Consistency.SLOPPY_QUORUM, "sloppy": True},
        {"context": b"seen something"},
    ],
    ids=str,
)
def test_a_write_that_promises_less_replaces_nothing(told: dict[str, object]) -> None:
    story = Story()
    both = joined(*login_and_logout(story, **told))
    story.read(both)
    story.end(both, both, both)
    assert story.broken == []


def test_writes_at_the_same_time_may_both_stay() -> None:
    story = Story()
    before = story.asks()
    one, two = story.put(A, 1, b"one"), story.put(B, 1, b"two")
    both = joined(one, two)
    story.told(b"one", token_of_read(one), before=before, copies=(both, both))
    story.told(b"two", token_of_read(two), before=before, copies=(both, both))
    story.read(both)
    story.end(both, both, both)
    assert story.broken == []


def test_a_write_without_an_answer_need_not_be_replaced_and_replaces_nothing() -> None:
    story = Story()
    lost = story.put(A, 1, b"lost")
    before = story.asks()
    one = story.put(B, 2, b"one")
    story.told(b"one", token_of_read(one), before=before)
    story.read(joined(lost, one))
    lost_too = story.put(C, 3, b"lost too")
    story.read(joined(one, lost_too))
    assert story.broken == []


def test_a_read_that_began_before_the_answer_may_show_what_was_there() -> None:
    story = Story()
    login = story.put(A, 1, b"login")
    story.told(b"login", token_of_read(login))
    before = story.asks()
    logout = story.put(B, 2, b"")
    read = story.history.read_begins(ROW, Consistency.QUORUM)
    story.told(b"", token_of_read(logout), before=before)
    assert read.replaced == 0
    assert story.history.read_begins(ROW, Consistency.QUORUM).replaced == before != 0
    assert story.history.read_begins(ROW, Consistency.ONE).replaced == 0


def test_what_one_owner_has_collected_may_stand_beside_a_later_write() -> None:
    story = Story()
    gone = story.put(A, 1, b"")
    story.told(b"", token_of_read(gone))
    story.history.forgotten(ROW, gone, 1)
    before = story.asks()
    value = story.put(B, 2, b"value")
    story.told(b"value", token_of_read(value), before=before, copies=(value, joined(gone, value)))
    story.read(joined(gone, value))
    assert story.broken == []


def test_where_data_is_destroyed_a_write_may_replace_less() -> None:
    story = Story(durable=False)
    both = joined(*login_and_logout(story))
    story.read(both)
    story.end(both, both, both)
    assert story.broken == []


# --- what may be made twice -----------------------------------------------------------------------


def made_twice(second: bytes, *, shown: bool = True, told: bool = False, times: int = 1) -> Story:
    """One write that another owner holds, and one that is made without it, and then like this."""
    story = Story()
    story.put(A, 1, b"one")
    record = made_up({B: 2}, (B, 2, b"two"))
    first = story.minted(b"two", record)
    if told:
        story.told(b"two", token_of_read(record))
    for _ in range(times):
        story.minted(b"two", second, record, first=first, shown=int(shown))
    return story


def test_a_write_is_made_again_over_what_others_have_shown() -> None:
    assert made_twice(made_up({A: 1, B: 3}, (B, 3, b"two"))).broken == []


def test_a_write_is_made_again_beside_one_that_had_replaced_it() -> None:
    story = Story()
    one = story.put(A, 1, b"one")
    record = made_up({B: 2}, (B, 2, b"two"))
    first = story.minted(b"two", record)
    three = story.put(B, 3, b"three", held=record)
    both = made_up({A: 1, B: 4}, (B, 3, b"three"), (B, 4, b"two"))
    story.minted(b"two", both, three, first=first, shown=1)
    story.read(joined(one, both))
    assert story.broken == []


@pytest.mark.parametrize(
    ("story", "why"),
    [
        (lambda: made_twice(made_up({B: 3}, (B, 3, b"two")), shown=False), "though nothing"),
        (lambda: made_twice(made_up({A: 1, B: 3}, (B, 3, b"two")), told=True), "after its user"),
        (lambda: made_twice(made_up({A: 1, C: 3}, (C, 3, b"two"))), "beside the first"),
        (lambda: made_twice(made_up({A: 1, B: 3}, (B, 3, b"owt"))), "and changed"),
    ],
)
def test_a_write_is_made_again_wrongly(story: object, why: str) -> None:
    assert callable(story)
    findings = story().history.findings
    assert [finding.rule for finding in findings] == [Rule.ERASURE], findings
    assert f"'two' was made again {why}" in findings[0].text


@pytest.mark.parametrize(
    ("there", "again", "broken"),
    [
        (None, made_up({B: 2}, (B, 2, b"two")), []),
        (
            made_up({A: 1}, (A, 1, b"one")),
            made_up({A: 1, B: 2}, (A, 1, b"one"), (B, 2, b"two")),
            [],
        ),
        (made_up({A: 1}, (A, 1, b"one")), made_up({B: 2}, (B, 2, b"two")), [Rule.ERASURE]),
        (None, made_up({A: 1, B: 2}, (B, 2, b"two")), [Rule.ERASURE]),
        (None, made_up({B: 2}, (B, 2, b"owt")), [Rule.ERASURE]),
    ],
    ids=["unreadable", "merged", "drops a sibling", "claims more", "changed"],
)
def test_a_further_attempt_may_only_restore_its_record(there, again, broken) -> None:
    story = Story()
    story.put(A, 1, b"one")
    put = Put(1, None, m.PutRequest(0, 0, 1, 0, True, False, 0, [NAME], [b"two"], []), {}, [])
    writes = Writes(story.history, wrong_clocks=False)
    writes._put_of = lambda *_: put
    for held, record in (None, made_up({B: 2}, (B, 2, b"two"))), (there, again):
        writes._made(Mock(), None, [(ROW, record)], {ROW: held}, put.id)
    assert story.broken == broken


def test_a_write_is_made_a_third_time() -> None:
    story = Story()
    story.put(A, 1, b"one")
    held = made_up({B: 2}, (B, 2, b"two"))
    made = story.minted(b"two", held)
    for time in (3, 4):
        record = made_up({A: 1, B: time}, (B, time, b"two"))
        made = story.minted(b"two", record, held, first=made, shown=1)
        held = record
    assert any("more than once" in finding.text for finding in story.history.findings)


def test_a_write_claims_what_no_owner_has_shown() -> None:
    assert made_twice(made_up({A: 1, B: 3}, (B, 3, b"two")), shown=False).broken == [Rule.ERASURE]
