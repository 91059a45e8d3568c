"""Every error about siblings names its key, on every path that resolves them."""

import pickle

import pytest

from dynamokv import InvalidValue, SiblingsError, TooManySiblings
from dynamokv.testing import Ring
from tests.api.conftest import siblings

NAMED = "the key 'ada' in the bucket 'carts'"


def watched(bucket):
    with bucket.watch("ada") as entries:
        return next(iter(entries)).value


def batched(bucket):
    found = bucket.batch_get(["ada"], partial=True)
    found.raise_for_errors()
    return found["ada"]


def updated(bucket):
    bucket.update("ada", lambda value: value)
    (value,) = bucket.read("ada").values
    return value


READS = [
    lambda bucket: bucket["ada"],
    lambda bucket: bucket.get("ada", consistency="ONE"),
    lambda bucket: bucket.read("ada").value,
    lambda bucket: dict(bucket.items())["ada"],
    batched,
    watched,
    updated,
]


@pytest.mark.parametrize("max_stale", [None, 5])
@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"resolver": "keep_all"}, SiblingsError),
        ({"resolver": sum}, TypeError),
        ({"resolver": "merge", "type": int}, InvalidValue),
    ],
)
def test_reads_name_the_key(options, error, max_stale):
    with Ring(1) as ring:
        siblings(ring[0].bucket("carts"), "ada", "tea", 2)
        for read in READS:
            with pytest.raises(error, match=NAMED):
                read(ring[0].bucket("carts", max_stale=max_stale, **options))


def test_a_refused_write_names_the_key():
    with Ring(1, sibling_cap=2) as ring, pytest.raises(TooManySiblings, match=NAMED):
        siblings(ring[0].bucket("carts"), "ada", 1, 2, 3)


def test_the_key_survives_pickling():
    error = pickle.loads(pickle.dumps(SiblingsError([1, 2], b"context", b"\xff", "carts")))  # noqa: S301
    assert (error.key, error.bucket, error.values) == (b"\xff", "carts", [1, 2])
