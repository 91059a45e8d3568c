"""The counts of a partition's buckets say what its rows say, or else that they do not know."""

from random import Random

import pytest

from dynamokv.records import bucket_counts
from dynamokv.records.bucket_counts import BucketCounts, groups_with, keys_in
from dynamokv.records.key_kinds import COUNTERS, ITEMS, item_key
from dynamokv.records.keys import name_of, row_key
from dynamokv.records.record import DELETED, LIVE, NO_ROW, UNCERTAIN

A, B, C = (name_of(it, b"") for it in (b"a", b"b", b"c"))


def counted(rows):
    counts = BucketCounts()
    for name, kind in rows.items():
        counts.replace(row_key(7, name), NO_ROW, kind)
    return counts


def live(counts, bucket):
    return counts.live(bucket, bucket + ITEMS)


def test_keys_and_items_count_but_not_tombstones_counters_or_other_buckets():
    rows = {A + b"1": LIVE, A + b"2": DELETED, A + item_key(b"p", b"s"): LIVE}
    counts = counted(rows | {A + COUNTERS + b"n": UNCERTAIN, A + b"\xfe": LIVE, B + b"1": LIVE})
    assert [keys_in([live(counts, it), None]) for it in (A, B, C)] == [3, 1, 0]


def test_a_row_that_may_not_exist_needs_a_scan_while_it_is_there():
    counts = counted({A + b"1": LIVE, A + b"2": UNCERTAIN})
    assert live(counts, A) is None
    counts.replace(row_key(7, A + b"2"), UNCERTAIN, UNCERTAIN)
    counts.replace(row_key(7, A + b"2"), UNCERTAIN, NO_ROW)
    assert counts == counted({A + b"1": LIVE}) != object()


def test_as_many_other_keys_have_another_tally():
    assert live(counted({A + b"1": LIVE}), A) != live(counted({A + b"2": LIVE}), A)


def test_the_order_of_changes_does_not_matter():
    changes = [(row_key(7, it + b"k"), NO_ROW, LIVE) for it in (A, B)]
    changes += [(row_key(7, A + b"k"), LIVE, UNCERTAIN), (row_key(7, A + b"k"), UNCERTAIN, NO_ROW)]
    for seed in range(10):
        counts = BucketCounts()
        for change in Random(seed).sample(changes, len(changes)):
            counts.replace(*change)
        assert counts == counted({B + b"k": LIVE})


@pytest.mark.parametrize(
    ("prefix", "expected"),
    [
        *((it, True) for it in (A, A + b"\xfe", A + COUNTERS, B + ITEMS + b"p")),
        *((it, False) for it in (C, C + b"k", A + ITEMS, B + COUNTERS + b"n")),
    ],
)
def test_a_partition_is_skipped_only_if_no_name_can_have_the_prefix(prefix, expected):
    counts = counted({A + COUNTERS + b"n": LIVE, B + item_key(b"p", b"s"): DELETED})
    assert counts.may_have(groups_with(prefix)) == expected
    assert not BucketCounts().may_have(groups_with(prefix))


@pytest.mark.parametrize("prefix", [b"", b"\3ab"])
def test_the_start_of_a_buckets_name_has_no_groups(prefix):
    assert groups_with(prefix) == ()


def test_a_bucket_that_was_left_out_stays_unknown(monkeypatch):
    monkeypatch.setattr(bucket_counts, "GROUPS_MAX", 3)
    counts = counted({A + b"1": LIVE, B + b"1": LIVE, B + ITEMS: LIVE, C + b"1": LIVE})
    counts.replace(row_key(7, A + b"1"), LIVE, NO_ROW)
    counts.replace(row_key(7, C + b"2"), NO_ROW, LIVE)
    assert (keys_in([live(counts, B)]), live(counts, C)) == (2, None)
    assert counts.may_have(groups_with(C))
    assert not counts.is_blank


def test_the_counts_of_further_rows_are_added(monkeypatch):
    first, second = {A + b"1": LIVE, B + b"1": LIVE}, {A + b"2": LIVE, B + b"2": LIVE}
    counts = counted(first)
    counts.add(counted(second))
    assert counts == counted(first | second)
    counts = counted(first)
    monkeypatch.setattr(bucket_counts, "GROUPS_MAX", 1)
    counts.add(counted(second))
    assert counts == counted(first | second)


@pytest.mark.parametrize("counts", [counted({A + b"1": LIVE}), BucketCounts(is_partial=True)])
def test_counts_are_decoded_whole_or_not_at_all(counts):
    assert BucketCounts.decode(counts.encode()) == counts
    with pytest.raises(ValueError, match="end too early"):
        BucketCounts.decode(counts.encode()[:-1])
