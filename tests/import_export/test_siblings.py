"""Export and import carry siblings. An export that has only the newest one loses writes."""

import json

import pytest

from dynamokv import UsageError, backup
from dynamokv.import_export import siblings
from dynamokv.testing import Ring
from tests.documents import ROOT
from tests.import_export.test_exchange import exported, load, without_positions


@pytest.fixture
def kv():
    with Ring(1, partitions=4) as ring:
        yield ring[0]


def golden(version):
    return (ROOT / f"tests/golden/export-v{version}.jsonl").read_bytes()


def lines(*changes):
    return "\n".join(json.dumps({"key": "k", "value": 1} | it) for it in changes)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("overwrite", [False, True])
def test_a_golden_file_that_is_imported_twice_is_exported_unchanged(kv, version, overwrite):
    assert load(kv, golden(version)).written == 3
    assert load(kv, golden(version), overwrite=overwrite).written == 3 * overwrite
    assert sorted(without_positions(exported(kv)).splitlines()) == golden(version).splitlines()


def test_a_restore_keeps_the_order_of_values_beside_a_set(kv, tmp_path):
    load(kv, golden(2))
    backup.create(kv, tmp_path)
    backup.restore(kv, tmp_path, overwrite=True)
    assert sorted(without_positions(exported(kv)).splitlines()) == golden(2).splitlines()


@pytest.mark.slow
@pytest.mark.parametrize("format", backup.FORMATS)
def test_another_ring_gives_the_same_reads(kv, ring, format):
    large = [bytes([it]) * 1_000_000 for it in range(7)]
    writes = {"values": [2, 3, 1], "hidden": [1, None], "shown": [None, 1], "large": large}
    for key, values in writes.items():
        seen = kv.put(key, 0).context
        for value in values:
            kv.delete(key, context=seen) if value is None else kv.put(key, value, context=seen)
    new = ring.client()
    assert load(new, exported(kv, format), format=format).written == len(writes)
    for key in writes:
        assert (new.get(key), new.read(key).values) == (kv.get(key), kv.read(key).values)


def test_a_newest_sibling_that_has_expired_still_hides_the_others(kv):
    load(kv, lines({"sibling": [1, 2]}, {"sibling": [2, 2], "expires": "1999-01-01T00:00:00Z"}))
    assert (kv.get("k"), kv.read("k").values) == (None, [1])


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ([{"sibling": [1, 2]}], "line 2: sibling 2 of 2"),
        ([{"sibling": [2, 2]}], "line 2: sibling 1 of 2"),
        ([{"sibling": [1, 2]}, {}], "line 2 to line 3: sibling 2 of 2"),
        ([{"sibling": [1, 2]}, {"sibling": [2, 2], "key": "other"}], "sibling 2 of 2"),
        ([{"sibling": [1, 3]}, {"sibling": [2, 2]}], "sibling 2 of 3"),
        ([{"sibling": [1, 2], "atomic": True}], "atomic"),
        ([{"sibling": [1, 2], "value": "x" * 200}], "MiB"),
        ([{"sibling": [1, 1 << 16]}], "'sibling'"),
        ([{"sibling": None}], "'sibling'"),
        ([{"sibling": [1, 2], "deleted": True}], "'deleted'"),
        ([{"value": None, "deleted": True}], "'deleted'"),
    ],
)
def test_a_key_with_faulty_siblings_is_not_written(kv, monkeypatch, changes, error):
    monkeypatch.setattr(siblings, "BYTES_MAX", 100)
    with pytest.raises(UsageError, match=error):
        load(kv, lines({"key": "before"}, *changes))
    assert (kv.get("before"), kv.read("k").values) == (1, [])


def test_columns_of_csv_with_the_names_of_the_fields_stay_data(kv):
    load(kv, "key,sibling,deleted\nada,bob,no\n", format="csv")
    assert kv.get("ada") == {"sibling": "bob", "deleted": "no"}


def test_a_value_that_is_newer_than_the_only_set_is_imported(kv):
    a_set = {"bucket": "b", "sibling": [1, 2], "value": {"$set": ["pen"]}, "set": True}
    value = {"bucket": "b", "sibling": [2, 2], "value": "newer"}
    assert load(kv, lines(a_set, value).encode()).written == 1
    assert (kv.bucket("b").get("k"), len(exported(kv).splitlines())) == ("newer", 2)


@pytest.mark.parametrize(
    ("count", "size", "is_set"),
    [
        (150, 1, False),
        pytest.param(18, 1_000_000, False, marks=pytest.mark.slow),
        pytest.param(36, 500_000, True, marks=pytest.mark.slow),
    ],
)
def test_a_key_beyond_the_limits_of_a_put_comes_back_whole(kv, count, size, is_set):
    """The sides of a network partition may together have written more than one put allows."""
    values = [f"{number:0{size}}" for number in range(count)]
    changes = [
        {"bucket": "b", "sibling": [number, count], "value": [it] if is_set else it, "set": is_set}
        for number, it in enumerate(values, 1)
    ]
    load(kv, lines(*changes))
    with Ring(1, partitions=4) as other:
        assert load(other[0], exported(kv)).written == 1
        found = other[0].sets("b").get("k") if is_set else other[0].bucket("b").read("k").values
    assert sorted(found) == sorted(values)
