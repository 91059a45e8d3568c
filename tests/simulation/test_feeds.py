"""The kind ``feeds``: its checker on small histories, and a few of its seeds."""

from collections import Counter

import pytest

from tests.simulation.feeds.checker import Arrival, FeedCopy, Writes
from tests.simulation.feeds.run import FeedRun

A, B, GONE = Arrival("k", 1, None, "a"), Arrival("k", 2, "a", "b"), Arrival("k", 3, "b", None)
COPY_OF_A = Arrival("k", 5, None, "a", is_copy=True)
EXPIRING_A = A._replace(expires_soon=True)


@pytest.fixture
def writes():
    return Writes(tried={("k", "a"), ("k", "b")})


@pytest.fixture
def copy(writes):
    return FeedCopy(writes)


def first(findings):
    return next(iter([*findings]), "").partition(":")[0]


@pytest.mark.parametrize(
    ("batch", "anomaly"),
    [
        ([A, B, GONE], ""),
        ([A, B, A, B, GONE], ""),
        ([B, GONE], ""),  # the first value is older than the feed
        ([A, COPY_OF_A], ""),
        ([EXPIRING_A, B], ""),
        ([EXPIRING_A, B._replace(old=None)], ""),
        ([A, B._replace(old=None)], "a change is missing or was never committed"),
        ([EXPIRING_A, GONE], "a change is missing or was never committed"),
        ([B, A], "changes are out of order"),
        ([A, B._replace(version=1)], "changes are out of order"),
        ([A, GONE], "a change is missing or was never committed"),
        ([A, A._replace(version=2)], "a change is missing or was never committed"),
        ([A, B, COPY_OF_A], "a copy differs from the last change"),
        ([A._replace(new="c")], "a change that nobody wrote has arrived"),
    ],
)
def test_each_wrong_batch_is_named(copy, batch, anomaly):
    assert first(copy.of_batch(batch, 0, 1)) == anomaly


@pytest.mark.parametrize(
    ("owed", "bucket", "anomaly"),
    [
        ({("k", "a"): 1}, {"k": "a"}, ""),
        ({("k", "a"): None}, {"k": "a"}, ""),
        ({("k", "a"): 7}, {"k": "a"}, "an acknowledged write never arrives"),
        ({("k", "b"): None}, {"k": "a"}, "an acknowledged write never arrives"),
        ({}, {"k": "b"}, "the copy differs"),
        ({}, {}, "the copy differs"),
        ({}, {"k": "a", "other": "b"}, "the copy differs"),
    ],
)
def test_each_wrong_end_is_named(copy, owed, bucket, anomaly):
    assert not first(copy.of_batch([A], 0, 1))
    copy.owed = owed
    assert first(copy.of_end(bucket)) == anomaly


@pytest.mark.parametrize(("bucket", "anomaly"), [({}, ""), ({"k": "a"}, "the copy differs")])
def test_a_value_that_expires_soon_has_to_leave_the_bucket(copy, bucket, anomaly):
    assert not first(copy.of_batch([EXPIRING_A], 0, 1))
    assert first(copy.of_end(bucket)) == anomaly


def test_a_write_that_is_refused_after_its_arrival_is_named(copy, writes):
    assert not [*copy.of_batch([A], 0, 1), *copy.of_refusals()]
    writes.refused.add(("k", "a"))
    assert first(copy.of_refusals()) == "a refused write has arrived"


@pytest.mark.parametrize(("began", "anomaly"), [(2.5, ""), (4, "an acknowledged change is back")])
def test_only_a_call_that_began_earlier_may_return_an_acknowledged_change(copy, began, anomaly):
    assert not [*copy.of_batch([A], 0, 1), *copy.of_acknowledgement([A], 1, 2, 3)]
    assert first(copy.of_batch([A], began, 5)) == anomaly


@pytest.mark.parametrize(("began", "is_taken_over"), [(0.5, False), (2, True)])
def test_a_follower_cannot_acknowledge_what_a_later_call_has_returned(copy, began, is_taken_over):
    assert not [*copy.of_batch([A], 0, 1), *copy.of_batch([A], began, 3)]
    assert bool(first(copy.of_acknowledgement([A], 1, 4, 5))) == is_taken_over


@pytest.mark.slow
def test_feeds_meet_faults_and_stay_whole():
    happened = Counter()
    for seed in range(8):
        run = FeedRun(seed)
        assert not run.play(), "\n".join([f"seed {seed}", *run.story])
        happened += run.happened
    assert all(happened[it] for it in ("shared commits", "copies delivered", "gaps"))


@pytest.mark.slow
def test_a_seed_is_one_run():
    one, other = FeedRun(2), FeedRun(2)
    assert (one.play(), one.story) == (other.play(), other.story)
