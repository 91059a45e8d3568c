"""A trickle of deletes and expiries makes no member read the other data: not to collect, not to
free values while a member is away, and not to compare trees."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partialmethod
from typing import Any

import pytest

from dynamokv.protocol.replica import trees
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.testing import Ring

DOCUMENT = b"a document that nobody touches"
DOCUMENTS, TRICKLE, YEAR = 200, 24, 365 * 86_400
SESSION = b"s" * 300
SETTINGS = {"partitions": 4, "tombstone_grace": 1.0, "tree_check_interval": 10_000}


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The records that any engine has returned. The index has room for a third of the documents."""
    found = list[bytes]()

    def counted_get(engine: LSMEngine, get: Any, key: bytes) -> bytes | None:
        found.append((record := get(engine, key)) or b"")
        return record

    def counted_scan(engine: LSMEngine, scan: Any, *bounds: bytes) -> Iterator[tuple[bytes, bytes]]:
        return (found.append(row[1]) or row for row in scan(engine, *bounds))

    for name in "get", "head", "scan", "scan_heads":
        counting = counted_scan if name.startswith("scan") else counted_get
        monkeypatch.setattr(LSMEngine, name, partialmethod(counting, getattr(LSMEngine, name)))
    monkeypatch.setattr(trees, "MEMBER_BYTES", 10_000)
    return found


def delete(store: Any, key: str) -> None:
    store.put(key, SESSION)
    store.delete(key)


def lock(kv: Any, key: str) -> None:
    with kv.lock(key, ttl=1):
        pass


KINDS: dict[str, Callable[[Any, str], object]] = {
    "expiries": lambda kv, key: kv.put(key, SESSION, ttl=1),
    "deletes": delete,
    "atomic expiries": lambda kv, key: kv.atomic().put(key, SESSION, ttl=1),
    "atomic deletes": lambda kv, key: delete(kv.atomic(), key),
    "sets": lambda kv, key: kv.sets("tags").add(key, "red", ttl=1),
    "locks": lock,
}


def fill(ring: Ring) -> None:
    """Documents of both kinds of key, of which half expire in a year."""
    for store in (ring[0], ring[0].atomic()):
        for first, ttl in enumerate((None, YEAR)):
            keys = (f"{number}" for number in range(first, DOCUMENTS, 2))
            store.batch_put(dict.fromkeys(keys, DOCUMENT), ttl=ttl).raise_for_errors()
    # The first atomic writes of a ballot have its coordinator list the keys, once.
    ring.advance(1)


def trickle(ring: Ring, kind: str) -> None:
    for number in range(TRICKLE):
        KINDS[kind](ring[0], f"{number * 7} session")
        ring.advance(0.25)


def counted(ring: Ring, counter: str, members: int = 3) -> int:
    return sum(ring[at].metrics()["counters"].get(counter, 0) for at in range(members))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_collecting_reads_no_other_data(read: list[bytes], kind: str) -> None:
    """Twenty expiring sessions a second made a member reread all its data every 20 s."""
    with Ring(3, **SETTINGS) as ring:
        fill(ring)
        read.clear()
        trickle(ring, kind)
        ring.advance(20 if kind == "locks" else 4)
        assert counted(ring, "collected") == 3 * TRICKLE
        assert not [record for record in read if DOCUMENT in record]


@pytest.mark.slow
@pytest.mark.parametrize("is_clean", [False, True])
def test_nor_after_a_restart(read: list[bytes], is_clean: bool) -> None:
    """After a crash, the one scan that builds a tree also builds its index."""
    with Ring(1, **SETTINGS) as ring:
        fill(ring)
        ring[0].put("before", SESSION, ttl=1)
        if not is_clean:
            ring.crash(0)
        read.clear()
        ring.restart(0)
        trickle(ring, "expiries")
        ring.advance(4)
        assert counted(ring, "collected", 1) == TRICKLE + 1
        scanned = 0 if is_clean else 2 * DOCUMENTS
        # One more row tells the start that the store is not empty.
        assert sum(DOCUMENT in record for record in read) == scanned + 1


@pytest.mark.slow
def test_nor_while_a_member_is_away(read: list[bytes]) -> None:
    """The values are freed instead, and their tombstones are not read again and again."""
    with Ring(3, **SETTINGS) as ring:
        fill(ring)
        ring.crash(2)
        read.clear()
        trickle(ring, "expiries")
        ring.advance(25)
        assert counted(ring, "expired_freed", 2) == TRICKLE
        assert not [record for record in read if DOCUMENT in record]
        read.clear()
        ring.advance(25)
        assert not any(read)
