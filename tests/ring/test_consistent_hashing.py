"""Positions and partitions of keys: fixed algorithms."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynamokv.ring.consistent_hashing import (
    partition_of,
    partition_shift,
    position_of,
)

SEEDS = st.integers(0, 2**64 - 1)
POWERS = st.integers(0, 15).map(lambda exponent: 1 << exponent)


@pytest.mark.slow
@given(st.binary(max_size=64), SEEDS, POWERS)
def test_a_partition_is_the_top_bits_of_the_position(key: bytes, seed: int, count: int) -> None:
    partition = partition_of(key, seed, count)
    assert partition == position_of(key, seed) >> partition_shift(count)
    assert partition == position_of(key, seed) * count // 2**64
    assert 0 <= partition < count


def test_one_partition_holds_everything() -> None:
    assert partition_shift(1) == 64
    assert partition_of(b"key", 5, 1) == 0


@pytest.mark.parametrize("count", [0, -1, -256, 3, 255, 257])
def test_only_powers_of_two_are_partitions(count: int) -> None:
    with pytest.raises(ValueError, match="power of two"):
        partition_shift(count)
    with pytest.raises(ValueError, match="power of two"):
        partition_of(b"key", 0, count)


def test_keys_spread_over_partitions() -> None:
    counts = [0] * 16
    for number in range(16_000):
        counts[partition_of(b"user:%d" % number, 3, 16)] += 1
    assert min(counts) > 850
    assert max(counts) < 1150


def test_the_seed_of_a_cluster_moves_keys() -> None:
    keys = [b"%d" % number for number in range(100)]
    assert [partition_of(k, 1, 256) for k in keys] != [partition_of(k, 2, 256) for k in keys]
