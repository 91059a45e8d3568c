"""Each kind of key behind the same calls, so that one test holds a promise for all of them.

A value is a positive number, and a missing key reads as None. Each kind has a bucket of its own.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv import Index
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.limits import VALUE_BYTES_MAX


class Ordinary:
    """``options`` are those of the bucket, such as ``consistency``."""

    def __init__(self, kv: Any, **options: Any) -> None:
        self.kv, self.name = kv, type(self).__name__
        self.bucket = self.open(**options)

    def open(self, **options: Any) -> Any:
        return self.kv.bucket(self.name, **options)

    def create(self) -> None:
        """What an application does once, before its first write."""

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        self.bucket.put(key, number, ttl=ttl)

    def delete(self, key: str) -> None:
        self.bucket.delete(key)

    def read(self, key: str) -> int | None:
        return self.bucket.get(key)

    def is_listed(self, key: str) -> bool:
        return key in [*self.bucket.keys()]


class Ordered(Ordinary):
    def open(self, **options: Any) -> Any:
        return super().open(**options).ordered("ada")


class Set(Ordinary):
    """Its value is its greatest item, so a test writes rising numbers."""

    def open(self, **options: Any) -> Any:
        return self.kv.sets(self.name, **options)

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        self.bucket.add(key, number, ttl=ttl)

    def read(self, key: str) -> int | None:
        return max(self.bucket.get(key), default=None)


class Counter(Ordinary):
    """Each number has a decimal digit, which shows how often it was counted."""

    def open(self, **options: Any) -> Any:
        return self.kv.counters(self.name, **options)

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        self.bucket.incr(key, 10 ** (number - 1), ttl=ttl)

    def read(self, key: str) -> int | None:
        digits = str(self.bucket.get(key)).lstrip("0")
        assert {*digits} <= {"0", "1"}, f"an increment counts twice: {digits}"
        return len(digits) or None


class Atomic(Ordinary):
    def open(self, **options: Any) -> Any:
        return self.kv.atomic(self.name, **options)


class AtomicItem(Atomic):
    def open(self, **options: Any) -> Any:
        return super().open(**options).ordered("ada")


class Transacted(Atomic):
    """Two keys, which one transaction writes."""

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        self.kv.transact(lambda tx: [tx[self.bucket].put(it, number, ttl=ttl) for it in _two(key)])

    def delete(self, key: str) -> None:
        self.kv.transact(lambda tx: [tx[self.bucket].delete(it) for it in _two(key)])

    def read(self, key: str) -> int | None:
        first, second = map(self.bucket.get, _two(key))
        assert first == second, "half a transaction"
        return first


def _two(key: str) -> tuple[str, str]:
    return key, f"{key} again"


class Indexed(Atomic):
    """An item that is read by a query."""

    def create(self) -> None:
        self.bucket.create_index(Index("name", field="name", unique=True))

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        self.bucket.put(key, {"name": key, "number": number}, ttl=ttl)

    def read(self, key: str) -> int | None:
        return next((it.value["number"] for it in self.bucket.query("name", key)), None)


class Large(Atomic):
    """A cache entry that is too large for one key."""

    def open(self, **options: Any) -> Any:
        return LargeBucket(super().open(evict=True, **options))

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        self.bucket.put(key, bytes([number]) * (VALUE_BYTES_MAX + 1), ttl=ttl)

    def read(self, key: str) -> int | None:
        value = self.bucket.get(key)
        return value and value[0]


WITH_LEVELS: Final = (Ordinary, Ordered, Set, Counter)
KINDS: Final = (*WITH_LEVELS, Atomic, AtomicItem, Transacted, Indexed, Large)


class Everything:
    """One key of each kind, through one handle."""

    def __init__(self, kv: Any, kinds: tuple[type[Ordinary], ...] = KINDS, **options: Any) -> None:
        self.kinds = [kind(kv, **options) for kind in kinds]

    def create(self) -> Everything:
        for kind in self.kinds:
            kind.create()
        return self

    def write(self, key: str, number: int, ttl: float | None = None) -> None:
        for kind in self.kinds:
            kind.write(key, number, ttl)

    def delete(self, key: str) -> None:
        for kind in self.kinds:
            kind.delete(key)

    def expect(self, key: str, number: int | None) -> None:
        found = {kind.name: kind.read(key) for kind in self.kinds}
        assert found == dict.fromkeys(found, number), f"{key!r} at {self.kinds[0].kv}"
