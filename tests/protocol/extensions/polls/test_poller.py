"""The subscriber's side of a session."""

from random import Random

import pytest

from dynamokv.protocol.extensions.polls.poller import NAMES_PER_POLL, Poller
from dynamokv.wire.messages.polls import News, PollKind


def news(held_ms=0, age_ms=0):
    return News(0, held_ms, age_ms, [], [], [], [])


@pytest.fixture
def poller():
    return subscribed()


def subscribed():
    """A poller whose first name is subscribed."""
    poller = Poller(PollKind.KEYS, Random(0))
    poller.add(1, b"a")
    poller.answered(poller.next_poll(0.0, 1.0), news())
    return poller


def test_a_second_poll_is_sent_only_to_add_names(poller):
    assert poller.next_poll(0.0, 1.0).names == []
    assert poller.next_poll(0.0, 1.0) is None
    poller.add(2, b"b")
    poller.drop(1)
    second = poller.next_poll(0.0, 1.0)
    assert (second.number, second.handles, second.names, second.dropped) == (3, [2], [b"b"], [1])
    poller.add(3, b"c")
    assert poller.next_poll(0.0, 1.0) is None


def test_many_names_are_sent_one_poll_after_the_other(poller):
    for handle in range(2, NAMES_PER_POLL + 3):
        poller.add(handle, b"%d" % handle)
    first = poller.next_poll(0.0, 1.0)
    assert len(first.names) == NAMES_PER_POLL
    assert poller.next_poll(0.0, 1.0) is None
    poller.answered(first, news())
    assert poller.next_poll(0.0, 1.0).handles == [NAMES_PER_POLL + 2]


def test_an_answer_confirms_no_later_time_than_a_slow_or_fast_member_could_mean(poller):
    confirmed = poller.answered(poller.next_poll(100.0, 1.0), news(held_ms=1000, age_ms=500))
    assert confirmed == pytest.approx(100.0 + 0.97 - 0.515)


def test_an_answer_after_a_missing_one_confirms_nothing(poller):
    poller.next_poll(0.0, 1.0)
    poller.add(2, b"b")
    assert poller.answered(poller.next_poll(0.0, 1.0), news()) is None


def test_a_new_session_has_all_names_and_ignores_earlier_polls(poller):
    earlier = poller.next_poll(0.0, 1.0)
    poller.restart()
    poller.add(2, b"b")
    poller.drop(2)
    first = poller.next_poll(0.0, 1.0)
    assert (first.number, first.names, first.dropped) == (1, [b"a"], [])
    assert poller.awaits(first)
    assert not poller.awaits(earlier)


def test_a_session_is_not_polled_again_once_its_last_name_is_dropped(poller):
    poller.drop(1)
    last = poller.next_poll(0.0, 1.0)
    assert last.dropped == [1]
    poller.answered(last, news())
    assert poller.next_poll(0.0, 1.0) is None
    assert poller.next_poll(0.0, 1.0) is None
    poller.add(2, b"b")
    assert poller.next_poll(0.0, 1.0).number == 1


def test_a_refused_poll_is_repeated_without_the_names_that_were_dropped(poller):
    waiting = poller.next_poll(0.0, 1.0)
    poller.add(2, b"b")
    poller.add(3, b"c")
    poller.drop(1)
    refused = poller.next_poll(0.0, 1.0)
    assert not poller.refused(waiting)
    poller.drop(2)
    assert poller.refused(refused)
    again = poller.next_poll(0.0, 1.0)
    assert (again.number, again.handles, sorted(again.dropped)) == (refused.number, [3], [1, 2])


def test_a_session_whose_first_poll_was_refused_has_no_drops_to_send():
    poller = Poller(PollKind.KEYS, Random(0))
    poller.add(1, b"a")
    first = poller.next_poll(0.0, 0.5)
    poller.drop(1)
    assert poller.refused(first)
    assert poller.next_poll(0.1, 0.5) is None
