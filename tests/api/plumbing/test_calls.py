"""Calls on one key of a real member: siblings, contexts, unlimited timeouts, and kept expiries.

A read of a missing key returns a context, or one of two first writes would be lost. A receipt's
context omits siblings that the writer has not read, or the next put would erase them.
"""

from __future__ import annotations

from typing import Any

import pytest

import dynamokv
from dynamokv.testing.ring import Ring


def test_two_first_writes_are_siblings() -> None:
    with dynamokv.join("127.0.0.1:0") as kv:
        context = kv.read("k").context
        kv.put("k", "one", context=context)
        kv.put("k", "two", context=context)
        assert sorted(kv.read("k").values) == ["one", "two"]


def test_an_update_of_a_new_key_keeps_a_concurrent_write() -> None:
    with dynamokv.join("127.0.0.1:0") as kv:

        def change(_: Any) -> str:
            kv.put("k", "meanwhile")
            return "mine"

        kv.update("k", change, resolver="latest")
        assert sorted(kv.read("k").values) == ["meanwhile", "mine"]


def test_siblings_read_at_level_one_can_be_merged() -> None:
    with dynamokv.join("127.0.0.1:0") as kv:
        strict = kv.bucket("strict", resolver="keep_all")
        strict.put("k", 1)
        context = strict.read("k").context
        strict.put("k", 2, context=context)
        strict.put("k", 3, context=context)
        with pytest.raises(dynamokv.SiblingsError) as met:
            strict.get("k", consistency="ONE")
        strict.put("k", sum(met.value.values), context=met.value.context)
        assert strict.get("k", consistency="ONE") == 5


LONG = [1e9, 1e10, 1e11, 1e300, float("inf"), 10**400]


@pytest.mark.sampled
@pytest.mark.parametrize("seconds", LONG, ids=lambda value: str(value)[:8])
def test_any_long_duration_is_accepted(seconds: float) -> None:
    with dynamokv.join(timeout=seconds, durability="os") as kv:
        kv.put("k", 1, timeout=seconds, ttl=seconds)
        assert kv.get("k", timeout=seconds) == 1
        assert kv.bucket("b", ttl=seconds, timeout=seconds).get("k") is None
        with dynamokv.connect([kv.address], timeout=seconds) as client:
            assert client.get("k", timeout=seconds) == 1


def test_a_put_with_the_context_of_a_receipt_keeps_unread_siblings() -> None:
    with dynamokv.join("127.0.0.1:0") as kv:
        kv.put("k", "base")
        context = kv.read("k").context
        kv.put("k", "theirs", context=context)
        receipt = kv.put("k", "mine", context=context)
        kv.put("k", "mine again", context=receipt.context)
        assert sorted(kv.read("k").values) == ["mine again", "theirs"]


@pytest.mark.slow
def test_an_updated_value_still_expires() -> None:
    with Ring(3) as ring:
        node = ring[0]
        node.put("session", 1, ttl=60)
        ring.advance(20)
        assert 39 < (node.read("session").ttl or 0) <= 40
        node.update("session", lambda found: found + 1, resolver="latest")
        ring.advance(30)
        assert node.get("session") == 2
        ring.advance(11)
        assert node.get("session") is None
        assert node.read("session").ttl is None


@pytest.mark.slow
def test_a_given_ttl_replaces_the_remaining_one() -> None:
    with Ring(3) as ring:
        brief = ring[0].bucket("brief", ttl=10)
        ring[0].put("key", 1, ttl=10)
        ring[0].update("key", lambda _: 2, resolver="latest", ttl=60)
        brief.put("key", 1)
        ring.advance(9)
        brief.update("key", lambda _: 2, resolver="latest")
        ring.advance(9)
        assert (ring[0].get("key"), brief.get("key")) == (2, 2)


@pytest.mark.slow
def test_a_value_with_a_permanent_sibling_does_not_expire() -> None:
    """The sibling without an expiry decides."""
    with Ring(3) as ring:
        bucket = ring[0].bucket("b", resolver=sum)
        context = bucket.read("key").context
        bucket.put("key", 1, context=context, ttl=10)
        bucket.put("key", 2, context=context)
        assert bucket.read("key").ttl is None
        bucket.update("key", lambda found: found)
        ring.advance(20)
        assert bucket.get("key") == 3
