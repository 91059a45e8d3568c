"""A few differing keys of a large leaf are found without listing the others."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from xxhash import xxh3_64_intdigest

from dynamokv.merkle.exchange import Ask, RangeListing
from dynamokv.merkle.messages import EDGE, CompareRanges, DifferingRanges
from dynamokv.merkle.tree import LEAVES
from tests.merkle.stores import SEED, ExchangeSession, Store, Weather, digest_of, union


@pytest.fixture(autouse=True)
def all_keys_in_one_leaf() -> Iterator[None]:
    """So each key stands for a thousand rows of a partition."""

    def hashed(key: bytes, seed: int) -> int:
        return xxh3_64_intdigest(key, seed) // LEAVES * LEAVES

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("dynamokv.merkle.tree.xxh3_64_intdigest", hashed)
        patch.setattr("dynamokv.merkle.exchange.xxh3_64_intdigest", hashed)
        yield


def rows(count: int, form: bytes = b"key %d") -> dict[bytes, bytes]:
    return {form % number: b"\1" for number in range(count)}


def bytes_to_repair(count: int, form: bytes, ours: bytes, theirs: bytes) -> int:
    key = form % 7 + b"!"
    one, other = (Store(rows(count, form) | ({key: it} if it else {})) for it in (ours, theirs))
    session = ExchangeSession(one, other, slice_rows=500)
    session.run()
    assert one.records == other.records
    return session.bytes_sent


@pytest.mark.parametrize(("ours", "theirs"), [(b"\1", b"\2"), (b"", b"\1"), (b"\1", b"")])
@pytest.mark.parametrize("form", [b"key %d", b"p" * 200 + b"%d" + b"s" * 200], ids=len)
@pytest.mark.parametrize("count", [2, 20, 100, pytest.param(1000, marks=pytest.mark.slow)])
def test_ten_times_the_rows_take_at_most_twice_the_bytes(
    count: int, form: bytes, ours: bytes, theirs: bytes
) -> None:
    few, many = (bytes_to_repair(it, form, ours, theirs) for it in (count, 10 * count))
    assert many <= 2 * few


@pytest.mark.parametrize("differences", [2, 5, 8, 200])
def test_both_end_with_the_union_in_any_weather(
    differences: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dynamokv.merkle.exchange.LISTED_MAX", 500)
    random, one, other = Random(differences), Store(rows(600)), Store(rows(600))
    for key in [b"a", b"z", *random.sample([*rows(900)], differences)]:
        random.choice((one, other)).join(key, b"\2")
    contents = union(one.records, other.records)
    session = ExchangeSession(one, other, weather=Weather(random, 0.2, 0.2), slice_rows=70)
    session.run()
    assert one.records == other.records == contents


def test_ranges_that_do_not_exist_are_refused() -> None:
    question = CompareRanges(1, 1, 1, [0], 9, EDGE, EDGE, b"", [b"k"], [0])
    with pytest.raises(ValueError, match="one sum"):
        RangeListing(question, SEED, digest_of)
    exchange = ExchangeSession(Store(), Store()).exchange
    exchange.next = Ask(question)
    with pytest.raises(ValueError, match="key ranges"):
        exchange.on_answer(DifferingRanges(1, [1]))
