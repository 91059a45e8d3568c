"""A number that is far too large gets a typed error, before anything converts its digits."""

import dataclasses
from decimal import Decimal

import pytest

from dynamokv import (
    ConfigError,
    DynamoKVError,
    Index,
    InvalidKey,
    NodeConfig,
    RateLimit,
    UsageError,
    ValueTooLarge,
    from_url,
    sort_key,
    sort_key_parts,
)
from dynamokv.api.ordered import sort_keys
from dynamokv.errors import repr_of
from dynamokv.testing import Ring
from tests.support.indexed import indexed

HUGE = 1 << 20_000
"""Python refuses to print it, and no float holds it."""

CALLS = {
    "key": lambda kv, it: kv.get(it),
    "consistency": lambda kv, it: kv.get("k", consistency=it),
    "delta": lambda kv, it: kv.atomic("a").incr("k", it),
    "default": lambda kv, it: kv.atomic("a").decr("k", default=it),
    "counter": lambda kv, it: kv.counters("c").incr("k", it),
    "version": lambda kv, it: kv.atomic("a").compare_and_set("k", 1, it),
    "transaction": lambda kv, it: kv.transact(lambda tx: tx[kv.atomic("a")].incr("k", it)),
    "max_stale": lambda kv, it: kv.bucket("b", max_stale=it),
    "index": lambda kv, it: indexed(kv, "i", [Index("n", lambda n: ("all", n))]).put("k", it),
    "rate": lambda kv, it: kv.limit_rate(it),
    "burst": lambda _, it: NodeConfig(rate_limit=RateLimit(calls=1, burst=it)),
    "sort_key": lambda _, it: sort_key("a", (it,)),
    "members": lambda _, it: Ring(it),
    "seed": lambda _, it: Ring(1, seed=it),
}

UNBOUNDED = {
    "ttl": lambda kv, it: kv.put("k", 1, ttl=it),
    "timeout": lambda kv, it: kv.get("k", timeout=it),
    "lock": lambda kv, it: kv.lock("job", ttl=it),
    "limit": lambda kv, it: list(kv.ordered("p").items(limit=it)),
}
"""To these, a huge number means "as much as possible"."""

SETTINGS = [field.name for field in dataclasses.fields(NodeConfig)]


@pytest.fixture(scope="module")
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


def assert_refused(call, *arguments, error=DynamoKVError):
    with pytest.raises(error) as raised:
        call(*arguments)
    assert "int_max_str_digits" not in str(raised.value)


@pytest.mark.parametrize("name", CALLS)
def test_an_oversized_argument_is_refused(kv, name):
    for number in HUGE, -HUGE, [HUGE], {"a": (HUGE,)}:
        assert_refused(CALLS[name], kv, number)


@pytest.mark.parametrize("name", UNBOUNDED)
def test_a_huge_duration_or_limit_works_unless_it_is_negative(kv, name):
    UNBOUNDED[name](kv, HUGE)
    for number in -HUGE, [HUGE]:
        assert_refused(UNBOUNDED[name], kv, number, error=UsageError)


@pytest.mark.parametrize("name", SETTINGS)
def test_an_oversized_setting_is_refused(name):
    for number in HUGE, -HUGE, [HUGE]:
        assert_refused(lambda it: NodeConfig(**{name: it}), number, error=ConfigError)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("memtable_bytes", "9" * 400 + "MiB"),
        ("request_timeout", "9" * 400 + "ms"),
        ("rate_limit", "9" * 400 + "MiB/s"),
        ("replicas", "9" * 5000),
        ("consistency", "9" * 5000),
    ],
    ids=lambda it: it[-16:],
)
def test_an_oversized_text_is_refused_from_each_source(tmp_path, monkeypatch, name, text):
    assert_refused(from_url, f"dynamokv://{tmp_path}?{name}={text}", error=ConfigError)
    (file := tmp_path / "ring.toml").write_text(f"{name}={text if text.isdigit() else repr(text)}")
    assert_refused(NodeConfig.load, file, error=ConfigError)
    monkeypatch.setenv(f"DYNAMOKV_{name.upper()}", text)
    assert_refused(NodeConfig.load, error=ConfigError)


def test_sort_key_refuses_an_integer_before_it_converts_it(monkeypatch):
    """An integer of 100 KB held the GIL for seconds."""
    assert sort_key_parts(sort_key(10**500 - 1, 1 - 10**500)) == (10**500 - 1, 1 - 10**500)
    monkeypatch.setattr(sort_keys, "Decimal", pytest.fail)
    for number in 10**500, -(10**500):
        with pytest.raises(InvalidKey, match="499"):
            sort_key(number)


def test_a_decimal_that_cannot_fit_is_not_encoded(kv):
    """Encoding it would take many minutes."""
    with pytest.raises(ValueTooLarge):
        kv.put("k", Decimal("9" * 3_000_000))


def test_a_message_gives_the_size_of_a_long_integer():
    assert repr_of(-(2**64)) == "-18446744073709551616"
    assert repr_of(-HUGE) == "a negative integer of 20,001 bits"
    assert repr_of([HUGE]) == "a list with an oversized integer"
