"""A count takes from the members' tallies what a majority agrees on, and lists the rest."""

import pytest

from dynamokv.api.listings import listing, tallies
from dynamokv.records import bucket_counts
from dynamokv.records.keys import partition_of
from dynamokv.runtime.commits.store_view import StoreView
from dynamokv.runtime.inspection import stored
from dynamokv.testing.ring import Ring

ITEMS = {f"k{number}": number for number in range(200)}


@pytest.fixture(scope="module", params=[3, pytest.param(5, marks=pytest.mark.slow)])
def ring(request):
    with Ring(request.param) as found:
        found[0].bucket("other").batch_put(ITEMS)
        found.advance(1)  # The members build their Merkle trees.
        yield found


@pytest.fixture
def scans(monkeypatch):
    """The partitions that members scan."""
    found, real = [], StoreView.scan_heads

    def scan_heads(self, start, end):
        found.append(partition_of(start))
        return real(self, start, end)

    monkeypatch.setattr(StoreView, "scan_heads", scan_heads)
    return found


def test_lasting_keys_are_counted_without_a_listing(ring, monkeypatch):
    bucket = ring.client().bucket("lasting", consistency="ALL")
    bucket.batch_put(ITEMS)
    bucket.ordered("ada").batch_put({"a": 1, "b": 2})
    bucket.delete("k0")
    ring[0].counters("lasting").incr("n")
    monkeypatch.setattr(listing.Pages, "names", None)
    assert bucket.estimated_count() == ring[1].bucket("lasting").estimated_count() == 201


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_keys_that_expire_or_were_deleted_are_looked_at(ring, kind):
    bucket = getattr(ring[0], kind)("mixed")
    bucket.batch_put(ITEMS)
    bucket.put("later", 1, ttl=3600)
    bucket.put("soon", 1, ttl=1)
    bucket.delete("k0")
    ring.advance(2)
    assert bucket.estimated_count() == 200


def test_members_that_do_not_know_the_question_are_listed(ring, monkeypatch):
    real = stored.reply_to
    monkeypatch.setattr(stored, "reply_to", lambda state, _, *rest: real(state, {}, *rest))
    assert ring.client().bucket("other").estimated_count() == 200
    monkeypatch.setattr(listing, "COUNTED", 100)
    assert 120 < ring.client().bucket("other").estimated_count() < 300


def test_a_small_bucket_is_listed_from_its_own_partitions(ring, scans):
    ring[0].bucket("small").put("k", 1)
    assert [*ring[0].bucket("small")] == ["k"]
    assert len(set(scans)) == 1


def test_more_buckets_than_are_tallied_are_still_counted_and_listed(monkeypatch):
    monkeypatch.setattr(bucket_counts, "GROUPS_MAX", 2)
    with Ring(1, partitions=4) as ring:
        buckets = [ring[0].bucket(f"b{number}") for number in range(5)]
        for bucket in buckets:
            bucket.batch_put(ITEMS)
        assert [(it.estimated_count(), len([*it])) for it in buckets] == [(200, 200)] * 5


def test_only_a_majority_under_the_newest_topology_decides():
    def answer(epoch, *live):
        return {"epoch": epoch, "majority": 2, "live": [*live]}

    answers = [answer(2, 5, 1, None, 0), answer(2, 6, 2, None, 0), answer(2, 6, 3, 4, None)]
    assert tallies._agreed([*answers, answer(1, 5, 1, 4, 0)]) == [6, None, None, 0]


def test_scattered_partitions_are_listed_in_few_spans():
    def bounds(partitions):
        return [(partition_of(start), until) for start, until in tallies._spans(partitions, 512)]

    assert bounds([3, 9, 100]) == [(3, 10), (100, 101)]
    assert bounds([*range(512)]) == [(0, 512)]
    assert len(bounds([*range(0, 512, 2)])) == tallies.SPANS_MAX
