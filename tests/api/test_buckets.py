"""The three kinds of bucket differ as ``docs/guides/buckets.md`` says."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv.testing import Ring

PAGE = (Path(__file__).resolve().parents[2] / "docs" / "guides" / "buckets.md").read_text("utf-8")
TABLE = PAGE.partition("## How they differ")[2].partition("\n## ")[0]
ROWS = re.findall(r"^\| `([^`]+)`[^|]*\| (.+) \| (.+) \| (.+) \|$", TABLE, re.MULTILINE)
KINDS = ("bucket", "atomic", "sets")
RESULTS = {"the value": "old", "the new value": "OLD"}


@pytest.fixture
def ring():
    with Ring(3, seed=1) as ring:
        yield ring


def filled(kv: Any, kind: str, *keys: str | bytes, name: str = "b", ttl: float | None = 100) -> Any:
    bucket = kv.bucket(name, resolver="latest") if kind == "bucket" else getattr(kv, kind)(name)
    for key in keys:
        (bucket.add if kind == "sets" else bucket.put)(key, "old", ttl=ttl)
    return bucket


def test_every_row_is_run() -> None:
    assert len(ROWS) == TABLE.count("\n|") - 2 > 10


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row[0])
def test_the_table_is_true(ring: Ring, row: tuple[str, ...], kind: str) -> None:
    call, expected = row[0], row[1 + KINDS.index(kind)]
    bucket = filled(ring[0], kind, "k")
    if expected == "—":
        assert not hasattr(bucket, call.partition("(")[0])
        return
    names = {name: getattr(bucket, name) for name in dir(bucket) if not name.startswith("_")}
    names |= {"k": "k", "f": str.upper, "kv": ring[0], "name": "b"}
    result = eval(call, names)  # noqa: S307
    if expected.endswith(" s left"):
        assert bucket.read("k").ttl == pytest.approx(int(expected.split()[0]), abs=2)
    elif expected == "a `Receipt`":
        assert isinstance(result, dynamokv.Receipt)
        assert result
    elif expected in RESULTS:
        assert result == RESULTS[expected]
    else:
        assert f"`{result!r}`" == expected


def test_extend_makes_an_expiry_later_and_gives_none(ring: Ring) -> None:
    bucket = filled(ring[0], "bucket", "k")
    bucket.put("lasting", 1)
    assert [bucket.extend(key, 500) for key in ("k", "lasting", "missing")] == [True, True, False]
    assert bucket.read("k").ttl == pytest.approx(500, abs=2)
    assert bucket.read("lasting").ttl is None


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_renew_means_the_same_in_both_updates(ring: Ring, kind: str) -> None:
    bucket = filled(ring[0], kind, "expiring")
    bucket.put("lasting", "old")
    for key in ("lasting", "missing"):
        bucket.update(key, str.upper, default="new", ttl=10, renew=False)
    bucket.update("expiring", str.upper, renew=True)
    assert bucket.read("lasting").ttl is None
    assert bucket.read("missing").ttl == pytest.approx(10, abs=2)
    assert (bucket.get("expiring"), bucket.read("expiring").ttl) == ("OLD", None)


@pytest.mark.sampled
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_clear_empties_its_bucket_and_no_other(ring: Ring, kind: str, is_async: bool) -> None:
    bucket = filled(ring[0], kind, "a", "b", b"\xff")
    other = filled(ring[0], kind, "a", name="bb")
    ring[0].put("a", 1)
    assert (asyncio.run(bucket.asyncio.clear()) if is_async else bucket.clear()) == 3
    assert (list(bucket), list(other), list(ring[0])) == ([], ["a"], ["a"])
    assert ("a" in bucket, "a" in other) == (False, True)
    assert bucket.clear() == 0


def test_clear_is_seen_by_local_copies(ring: Ring) -> None:
    bucket = ring.client().bucket("b", max_stale=60)
    bucket.put("k", 1)
    assert (bucket.get("k"), bucket.clear(), bucket.get("k")) == (1, 1, None)


@pytest.mark.slow
def test_channels_belong_to_a_bucket(ring: Ring) -> None:
    x, y = ring[0].bucket("x"), ring[0].bucket("y")
    with x.subscribe("news") as messages:
        y.publish("news", "of y")
        x.publish("news", "of x")
        assert messages.get().value == "of x"
