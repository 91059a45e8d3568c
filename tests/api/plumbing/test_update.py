"""``update``: what it keeps of an expiry, what it does not write, and what it tells."""

from __future__ import annotations

import asyncio
from ast import literal_eval
from collections.abc import Iterator
from copy import deepcopy
from functools import partial
from typing import Any

import pytest

from dynamokv import AsyncNode, Overloaded, UsageError
from dynamokv.testing.ring import Ring
from tests.api.simulated_stores import FACES, Face, face_of


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with Ring(3) as ring:
        yield ring


@pytest.fixture(params=FACES)
def face(ring: Ring, request: pytest.FixtureRequest) -> Face:
    return face_of(ring, request.param)


@pytest.fixture(params=["store", "bucket"])
def kv(face: Face, request: pytest.FixtureRequest) -> Face:
    found: Face = face.bucket("b") if request.param == "bucket" else face
    return found


@pytest.fixture
def key(request: pytest.FixtureRequest) -> str:
    name: str = request.node.name
    return name


def set_clocks(ring: Ring, seconds: float) -> None:
    """The machines' clocks are set, and virtual time goes on as it does."""
    for node in ring:
        node.session.machine.clock.jump(round(seconds * 1000))


# --- nothing to write -----------------------------------------------------------------------------


@pytest.mark.sampled
def test_nothing_is_written_where_there_is_nothing_and_nothing_is_returned(
    kv: Face, key: str
) -> None:
    """A session that had expired was there again, as None, once it was renewed."""
    receipt = kv.update(key, lambda found: found, resolver="latest", ttl=60)
    assert kv.get(key, "absent") == "absent"
    assert (receipt.needed, receipt.acks >= 2) == (2, True)
    kv.put(key, 1, context=receipt.context)
    kv.delete(key)
    kv.update(key, lambda found: found, resolver="latest")
    assert kv.get(key, "absent") == "absent"
    kv.update(key, lambda found: (found or 0) + 1, resolver="latest")
    kv.update(key, lambda found: (found or 0) + 1, resolver="latest")
    assert kv.get(key) == 2


@pytest.mark.sampled
def test_none_is_a_value_where_one_is_there_or_given(kv: Face, key: str) -> None:
    kv.put(key, None, ttl=60)
    kv.update(key, lambda found: found, resolver="latest")
    assert kv.get(key, "absent") is None
    assert 0 < kv.read(key).ttl <= 60
    for found in (1, "text", [1], {"a": {1.5, float("nan")}}):
        kv.put(key, found)
        kv.update(key, lambda _: None, resolver="latest")
        assert kv.get(key, "absent") is None
    kv.update(key + "2", lambda _: None, resolver="latest", default=[])
    assert kv.get(key + "2", "absent") is None


# --- changed in place -----------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("found", "change"),
    [
        (["bread"], lambda cart: cart.append("milk")),
        ({"on": 1}, lambda flags: flags.update(on=True)),
        ({"tags": {1, 2}}, lambda found: found["tags"].add(3)),
        ([1], lambda found: found.append(object())),
    ],
)
def test_a_value_that_is_changed_in_place_has_to_be_returned(
    kv: Face, key: str, found: Any, change: Any
) -> None:
    """It was replaced by None."""
    found = deepcopy(found)
    kv.put(key, found)
    with pytest.raises(UsageError, match=r"in place .* Return the new value"):
        kv.update(key, change, resolver="latest")
    assert kv.read(key).values == [found]
    with pytest.raises(UsageError, match="nothing was written"):
        kv.update(key + "2", change, resolver="latest", default=found)
    assert kv.get(key + "2", "absent") == "absent"


def test_a_coroutine_function_is_refused(kv: Face, key: str) -> None:
    async def change(found: object) -> object:
        return found

    kv.put(key, 1)
    with pytest.raises(UsageError, match="does not await"):
        kv.update(key, change, resolver="latest")
    assert kv.get(key) == 1


class Sealed:
    """A serializer that never says the same twice, as one that encrypts."""

    def __init__(self) -> None:
        self.count = 0

    def dumps(self, value: object, /) -> bytes:
        self.count += 1
        return f"{self.count}:{value!r}".encode()

    def loads(self, data: bytes, /) -> object:
        return literal_eval(data.partition(b":")[2].decode())


def test_a_serializer_may_say_the_same_in_other_bytes() -> None:
    with Ring(3, serializer=Sealed()) as ring:
        ring[0].put("key", [1])
        with pytest.raises(UsageError, match="in place"):
            ring[0].update("key", lambda found: found.append(2), resolver="latest")
        ring[0].update("key", lambda _: None, resolver="latest")
        assert ring[0].get("key", "absent") is None


@pytest.mark.sampled
def test_a_default_that_cannot_be_stored_is_only_handed_over(kv: Face, key: str) -> None:
    missing = object()
    kv.update(key, lambda found: found is missing, resolver="latest", default=missing)
    assert kv.get(key) is True
    kv.update(key + "2", lambda _: None, resolver="latest", default=missing)
    assert kv.get(key + "2", "absent") is None


# --- expiry ---------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_value_expires_when_it_would_have(ring: Ring, kv: Face, key: str) -> None:
    """However long functions take, and whatever becomes of the clocks meanwhile."""
    kv.put(key, 0, ttl=60)

    def slowly(count: int) -> int:
        ring.advance(5)
        return count + 1

    for step in (0, 0, 20, -20):
        kv.update(key, slowly, resolver="latest")
        set_clocks(ring, step)
    assert (kv.get(key), round(kv.read(key).ttl)) == (4, 40)
    ring.advance(39)
    assert kv.get(key) == 4
    ring.advance(2)
    assert kv.get(key, "absent") == "absent"


@pytest.mark.sampled
def test_what_expires_during_an_update_has_expired(ring: Ring, kv: Face, key: str) -> None:
    kv.put(key, 1, ttl=5)

    def too_slowly(found: int) -> int:
        ring.advance(6)
        return found

    assert kv.update(key, too_slowly, resolver="latest").context
    assert kv.get(key, "absent") == "absent"


def test_what_expires_during_an_update_hides_nothing_that_was_put_meanwhile(
    ring: Ring, key: str
) -> None:
    def too_slowly(found: int) -> int:
        ring.advance(6)
        ring[1].put(key, "meanwhile")
        return found

    ring[0].put(key, 1, ttl=5)
    ring[0].update(key, too_slowly, resolver="latest")
    assert ring[2].get(key) == "meanwhile"


@pytest.mark.slow
def test_a_nested_update_stays_beside_the_outer_one(ring: Ring, key: str) -> None:
    kv = ring[0]
    kv.put(key, [], ttl=60)

    def outer(found: list[str]) -> list[str]:
        kv.update(key, lambda inner: [*inner, "inner"], resolver="latest")
        return [*found, "outer"]

    kv.update(key, outer, resolver="latest")
    assert sorted(kv.read(key).values) == [["inner"], ["outer"]]
    ring.advance(61)
    assert kv.read(key).values == []


@pytest.mark.sampled
def test_latest_keeps_the_expiry_of_what_it_shows_and_a_merge_that_of_the_last(
    ring: Ring, face: Face, key: str
) -> None:
    for resolver, left in (("latest", 30), ("union", 60)):
        bucket = face.bucket(resolver, resolver=resolver)
        context = bucket.read(key).context
        for ttl in (60, 30):
            bucket.put(key, [ttl], context=context, ttl=ttl)
        assert round(bucket.read(key).ttl) == left
        bucket.update(key, lambda found: found)
        assert round(bucket.read(key).ttl) == left
        bucket.put(key, ["stays"], context=context)
        bucket.put(key, ["expires"], context=context, ttl=30)
        assert (bucket.read(key).ttl is None) is (resolver == "union")


@pytest.mark.parametrize("step", [90, -3600])
def test_a_ttl_counts_from_the_clock_as_it_is_now(step: int) -> None:
    """After a step of NTP, or a pause: the value was gone at once, or stayed for an hour."""
    with Ring(1) as ring:
        ring[0].put("before", 1)
        set_clocks(ring, step)
        ring[0].put("session", 1, ttl=60)
        ring.advance(59)
        assert ring[0].get("session") == 1
        ring.advance(2)
        assert ring[0].get("session") is None


# --- many callers ---------------------------------------------------------------------------------


def test_callers_beyond_the_sibling_cap_take_turns() -> None:
    """They raised ``TooManySiblings``."""
    runs = []

    def add(number: int, seen: list[int]) -> list[int]:
        runs.append(number)
        return [*seen, number]

    async def crowd() -> Any:
        async with AsyncNode(sibling_cap=2, partitions=4) as node:
            rooms = node.bucket("rooms", resolver="union")
            await asyncio.gather(
                *(rooms.update("a", partial(add, n), default=[]) for n in range(40))
            )
            return await rooms.get("a")

    assert sorted(asyncio.run(crowd())) == [*range(40)]
    assert 40 < len(runs) < 120


@pytest.mark.parametrize("timeout", [None, 3])
def test_an_update_that_is_always_refused_ends_without_a_write(timeout: float | None) -> None:
    with Ring(1, sibling_cap=2) as ring:
        kv, context = ring[0], ring[0].read("key").context

        def overtaken(_: object) -> str:
            kv.put("key", "first")
            kv.put("key", "second", context=context)
            ring.advance(2)
            return "late"

        with pytest.raises(Overloaded, match=r"^the key had"):  # which may be a secret
            kv.update("key", overtaken, resolver="latest", timeout=timeout)
        assert kv.read("key").values == ["second", "first"]
