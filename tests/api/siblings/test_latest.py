"""With ``latest`` the newest version decides, dead or alive: no older sibling comes back."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from dynamokv.testing.ring import Ring
from tests.api.simulated_stores import FACES, Face, face_of

LEVELS = ("ONE", "QUORUM", "ALL")


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with Ring(3) as ring:
        yield ring


@pytest.fixture(params=FACES)
def kv(ring: Ring, request: pytest.FixtureRequest) -> Face:
    found: Face = face_of(ring, request.param).bucket("b")
    return found


def put_two(ring: Ring, key: str, ttl: float | None = None) -> bytes:
    """An old value, and a newer one beside it, whose context this is."""
    bucket = ring[0].bucket("b", consistency="ALL")
    context = bucket.read(key).context
    bucket.put(key, ["old"], context=context)
    return bucket.put(key, ["new"], context=context, ttl=ttl).context


@pytest.fixture(params=["deleted", "expired"])
def key(ring: Ring, request: pytest.FixtureRequest) -> str:
    """A key whose newest version is dead, beside an older one that is not."""
    name: str = request.node.name
    if request.param == "expired":
        put_two(ring, name, ttl=1)
        ring.advance(2)
    else:
        ring[0].bucket("b").delete(name, context=put_two(ring, name), consistency="ALL")
    return name


def test_what_was_deleted_or_has_expired_is_absent(kv: Face, key: str) -> None:
    for level in LEVELS:
        assert kv.get(key, "absent", consistency=level) == "absent"
        assert kv.batch_get([key], "absent", consistency=level) == {key: "absent"}
        entry = kv.read(key, "absent", consistency=level)
        assert (entry.exists, entry.value, entry.ttl) == (False, "absent", None)
        assert entry.values == [["old"]], "for those who merge by hand"


def test_the_mapping_has_no_such_key(ring: Ring, key: str) -> None:
    bucket = ring[2].bucket("b")
    assert key not in bucket
    with pytest.raises(KeyError):
        bucket[key]
    with pytest.raises(KeyError):
        del bucket[key]


def test_update_finds_nothing_and_writes_over_all_siblings(kv: Face, key: str) -> None:
    kv.update(key, lambda found: [found], resolver="latest", default="default")
    assert kv.read(key).values == [["default"]]
    assert kv.read(key).ttl is None


@pytest.mark.sampled
@pytest.mark.parametrize("face", FACES)
@pytest.mark.parametrize("resolver", ["union", "merge", "keep_all", lambda values: values[0]])
def test_resolvers_that_merge_get_all_that_is_alive(
    ring: Ring, face: str, key: str, resolver: object
) -> None:
    bucket = face_of(ring, face).bucket("b", resolver=resolver)
    for level in LEVELS:
        assert bucket.get(key, consistency=level) == ["old"]
        assert bucket.batch_get([key], consistency=level) == {key: ["old"]}
    entry = bucket.read(key)
    assert (entry.exists, entry.value) == (True, ["old"])


def test_the_newest_value_is_shown_while_it_lives() -> None:
    with Ring(3) as ring:
        put_two(ring, "key", ttl=5)
        entry = ring[1].bucket("b").read("key")
        assert (entry.value, entry.values) == (["new"], [["new"], ["old"]])
        assert 0 < (entry.ttl or 0) <= 5, "its own, though the older one stays"


@pytest.mark.slow
def test_it_stays_away_when_all_that_is_dead_was_collected() -> None:
    """A tombstone that went before the sibling that it hides would show that one again."""
    with Ring(3, tombstone_grace=1) as ring:
        ring[0].bucket("b").delete("deleted", context=put_two(ring, "deleted"))
        put_two(ring, "expired", ttl=1)
        ring[0].put("other", 1)
        ring[0].delete("other")
        ring.advance(300)
        assert all(node.metrics()["counters"]["collected"] == 1 for node in ring), "the other one"
        for node in ring:
            for level in LEVELS:
                bucket = node.bucket("b", consistency=level)
                found = bucket.batch_get(["deleted", "expired"], "absent")
                assert found == {"deleted": "absent", "expired": "absent"}
