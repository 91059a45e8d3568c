"""Drawn values are stored, and pass through a cached function unchanged."""

from random import Random

import pytest

from dynamokv.errors import SerializationError, UsageError
from dynamokv.testing import Ring
from tests.support.drawn_values import DRAWS, drawn, exact

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", range(3))]


@pytest.fixture
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


def test_a_value_of_the_supported_types_is_never_refused(kv, seed):
    r = Random(seed)
    for _ in range(DRAWS):
        _, value = drawn(r, odd_share=0)
        kv.put("value", value)
        assert exact(kv["value"]) == exact(value)


def test_a_cached_function_tells_its_arguments_apart_and_returns_its_result(kv, seed):
    r, calls = Random(seed), []

    @kv.cached(name="echo")
    def echo(value):
        calls.append(value)
        return value

    returned = 0
    for _ in range(DRAWS):
        _, value = drawn(r, depth=r.randrange(3))
        try:
            first = echo(value)
        except SerializationError, UsageError:
            continue
        returned += 1
        calls.clear()
        assert exact(first) == exact(echo(value)) == exact(value)
        assert not calls
    assert returned > DRAWS / 2
