"""Drawn values come back as they were put, or the put is refused, in buckets and exports."""

import io
from dataclasses import dataclass
from random import Random
from typing import Any

import pytest

import dynamokv
from dynamokv.errors import SerializationError
from dynamokv.import_export.exports import export_to
from dynamokv.import_export.imports import import_from
from dynamokv.testing import Ring
from tests.support.drawn_values import DRAWS, drawn, exact

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", range(3))]


@pytest.fixture
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


def put_all(bucket, seed):
    """The exact forms of the values that were not refused, by key."""
    r, stored = Random(seed), {}
    for key in map(str, range(DRAWS)):
        _, value = drawn(r)
        try:
            bucket.put(key, value)
        except SerializationError:
            assert key not in bucket
        else:
            stored[key] = exact(value)
    assert DRAWS / 2 < len(stored) < DRAWS
    return stored


def items_of(bucket):
    return {key: exact(value) for key, value in bucket.items()}


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_value_comes_back_or_is_refused(kv, kind, seed):
    bucket = getattr(kv, kind)("values")
    stored = put_all(bucket, seed)
    assert {key: exact(bucket[key]) for key in stored} == items_of(bucket) == stored


@dataclass
class Holder:
    content: Any


def test_a_typed_value_comes_back_or_is_refused(kv, seed):
    r, stored = Random(seed), 0
    for _ in range(DRAWS):
        kind, value = drawn(r, odd_share=0.3)
        is_held = r.random() < 0.3
        bucket = kv.bucket("typed", type=Holder if is_held else kind)
        try:
            bucket.put("value", Holder(value) if is_held else value)
        except SerializationError:
            continue
        stored += 1
        back = bucket["value"]
        assert exact(back.content if is_held else back) == exact(value)
    assert DRAWS / 2 < stored < DRAWS


@pytest.mark.parametrize("format", ["jsonl", "cbor"])
def test_an_export_and_its_import_change_no_value(format, seed):
    file = io.BytesIO()
    with dynamokv.join(partitions=8) as old, dynamokv.join(partitions=8) as new:
        plain, atomic = put_all(old.bucket("plain"), seed), put_all(old.atomic("atomic"), ~seed)
        export_to(old, file, format=format)
        file.seek(0)
        import_from(new, file, format=format)
        assert items_of(new.bucket("plain")) == plain
        assert items_of(new.atomic("atomic")) == atomic
