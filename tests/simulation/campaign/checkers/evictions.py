"""Only marked or expired values are removed for room, and an evicted value stays away.

Knows: the records that each store holds before and after a write, and what callers were told. Must
not know: how a member chooses its victims.

An eviction promises what a delete does. A replica that has it keeps it. Once a quorum has
acknowledged it, no quorum read shows the value, and once it is collected, no read does.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

from dynamokv.records import evictable
from dynamokv.records import record as records
from dynamokv.records.set_values import SET_HEADER
from dynamokv.wire.messages import GetDone
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Checker, Read, Removal
from tests.simulation.campaign.key_history import KeyHistory, Seen
from tests.simulation.linearizability import NEVER, Call, is_linearizable


class EvictedAsDeleted(Checker):
    """Held at every write of a store, every read and for all replicas in the end."""

    def on_removal(self, removal: Removal) -> None:
        """A member turns the values of an ordinary key into tombstones."""
        key, before, after, wall_ms = removal
        if records.dots_of(after) != records.dots_of(before):
            self.report(Rule.EVICTION, key, "a removal makes or drops a version")
        values = [it for it in records.decode(before).versions if not it.tombstone]
        if any(it.value.startswith(SET_HEADER) for it in values):
            self.report(Rule.EVICTION, key, "a set is removed")
        for version in values:
            if version.alive(wall_ms) and not version.value.startswith(evictable.HEADER):
                text = f"{version.value.rstrip(b'.')!r} is removed, unmarked and not expired"
                self.report(Rule.EVICTION, key, text)

    def on_stored(self, key: bytes, history: KeyHistory, before: Seen, after: Seen) -> None:
        """A store replaces its record of a key from which something was evicted."""
        self._check(key, history, after, before.removed & history.evicted, "a replica takes back")

    def on_read(self, read: Read, history: KeyHistory, seen: Seen, done: GetDone) -> None:
        """What a user is shown."""
        self._check(read.key, history, seen, read.evicted, "a read shows")

    def at_the_end(self, key: bytes, history: KeyHistory, copies: list[bytes | None]) -> None:
        """What every replica holds."""
        for copy in dict.fromkeys(copies):
            self._check(key, history, history.seen(copy), history.evicted_before(), "a copy has")

    def _check(self, key: bytes, history: KeyHistory, seen: Seen, gone: int, where: str) -> None:
        if (back := seen.present & ~seen.removed & gone) and self.durable:
            self.report(Rule.EVICTION, key, f"{where} what was evicted: {history.labels(back)}")


class Held(NamedTuple):
    """The value of an atomic key. It may be gone from ``until_ms`` on: 0 if it is marked."""

    number: int
    until_ms: float


def put(held: Held, begin_ns: int, end_ns: int = NEVER) -> Call:
    """A write of an atomic key."""
    return Call(begin_ns, end_ns, lambda _: (held, True), True, f"put {held}")


def get(number: int | None, begin_ns: int, end_ns: int, wall_ms: int) -> Call:
    """A read that has shown this value or none, when no clock was later than ``wall_ms``."""
    return Call(begin_ns, end_ns, partial(_get, number is None, wall_ms), number, "get")


def _get(is_miss: bool, wall_ms: int, held: Held | None) -> tuple[Held | None, int | None]:
    if held is None or (is_miss and held.until_ms <= wall_ms):
        return None, None
    return held, held.number


def why_no_cache(calls: Iterable[Call]) -> str:
    """Why no order of these calls and of evictions explains the answers; empty if some does."""
    calls = list(calls)
    return "" if is_linearizable(calls) else "\n  ".join(["no order explains", *map(str, calls)])
