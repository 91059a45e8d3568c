"""``touch`` lets a value live longer, and is no write: it creates, hides and shortens nothing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

import dynamokv
from dynamokv.testing.ring import Ring
from tests.api.simulated_stores import FACES, Face, face_of


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with Ring(3) as found:
        yield found


@pytest.fixture(params=FACES)
def kv(request: pytest.FixtureRequest, ring: Ring) -> Face:
    return face_of(ring, request.param)


@pytest.mark.slow
def test_a_value_lives_longer(ring: Ring, kv: Face) -> None:
    for store in (kv, kv.bucket("b")):
        store.put("k", 1, ttl=10)
        assert store.extend("k", 60) is True
        assert 59 < store.read("k").ttl <= 60
        assert store.extend("k", 5) is True, "its life is not shortened"
        assert store.read("k").ttl > 59
    ring.advance(30)
    assert kv.get("k") == 1
    ring.advance(40)
    assert kv.extend("k", 60) is False
    assert kv.get("k") is None


def test_what_is_not_there_stays_away(kv: Face) -> None:
    assert kv.extend("absent", 60) is False
    assert not kv.read("absent").exists
    kv.put("deleted", 1, ttl=60)
    kv.delete("deleted")
    assert kv.extend("deleted", 60) is False
    assert not kv.read("deleted").exists


def test_a_value_without_a_ttl_lives_for_ever(kv: Face) -> None:
    kv.put("lasting", 1)
    assert kv.extend("lasting", 60) is True
    assert kv.read("lasting").ttl is None


def test_it_makes_no_version(kv: Face) -> None:
    kv.put("k", 1, ttl=10)
    before = kv.read("k")
    assert kv.extend("k", 60)
    assert kv.read("k").context == before.context
    kv.put("k", 2, context=before.context)
    assert kv.read("k").values == [2]


def test_a_concurrent_logout_stays() -> None:
    with Ring(3) as ring:
        a, b, c = ring
        a.put("session", "ada", ttl=60)
        ring.partition([a, b], [c])
        a.delete("session")
        with pytest.raises(dynamokv.DynamoKVError):
            c.extend("session", 600, timeout=1)
        ring.heal()
        assert [kv.extend("session", 600) for kv in ring] == [False] * 3


@pytest.mark.slow
def test_an_owner_that_missed_it_learns_of_it() -> None:
    with Ring(3) as ring:
        a, _, c = ring
        a.put("session", "ada", ttl=30)
        ring.crash(c)
        assert a.extend("session", 600)
        ring.heal()
        ring.advance(100)
        assert [kv.get("session", consistency="ONE") for kv in ring] == ["ada"] * 3


@pytest.mark.slow
def test_a_former_owner_does_not_take_its_old_writes_for_lost() -> None:
    keys = [f"key-{number}" for number in range(40)]
    with Ring(3) as ring:
        first = ring[0]
        first.batch_put(dict.fromkeys(keys, 1), ttl=600).raise_for_errors()
        ring.add()
        ring.advance(30)
        assert all(first.extend(key, 900) for key in keys)
        assert first.metrics()["counters"]["amnesia"] == 0


@pytest.mark.parametrize("ttl", [0, -1, None, "60", True])
def test_a_ttl_is_a_positive_number(kv: Face, ttl: Any) -> None:
    with pytest.raises(dynamokv.UsageError, match="ttl"):
        kv.extend("k", ttl)


def test_an_update_is_written_if_only_an_extension_has_kept_its_key_alive() -> None:
    """It returned a receipt and wrote nothing, because the expiry that it had read had passed."""
    with Ring(3, partitions=8) as ring:
        ring[0].put("cart", ["tea"], ttl=1)

        def add_milk(cart):
            assert ring[1].extend("cart", 3600)
            ring.advance(2)
            return [*cart, "milk"]

        ring[0].update("cart", add_milk, resolver="latest")
        entry = ring[2].read("cart")
        assert entry.values == [["tea", "milk"]]
        assert 3590 < entry.ttl < 3600
