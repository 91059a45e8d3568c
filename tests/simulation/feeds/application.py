"""Writers and followers of one bucket, which tell the checker what they do and get.

Rules:
    - A key is a pair of a partition key, or None, and a key. A value has the number of its write,
      in a text or an ``Order``. An untyped bucket also has a counter.
    - A write that a fault may have struck can fail. Only ``Indeterminate``, or the death of its
      process, leaves its outcome open.
    - A follower begins with the id of the feed whose copy it keeps, and ends at ``FeedGap``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random
from typing import Final

from dynamokv.errors import (
    BatchError,
    FeedGap,
    Indeterminate,
    Overloaded,
    QuorumError,
    UsageError,
)
from dynamokv.testing import Ring
from dynamokv.testing.simulation.clocks import START_MS
from tests.simulation.feeds.checker import Arrival, FeedCopy, Writes
from tests.simulation.feeds.programs import Program

BUCKET: Final = "orders"
PARTITION: Final = "ada"
PLAIN_KEYS: Final = tuple((None, f"key-{it}") for it in range(6))
KEYS: Final = (*PLAIN_KEYS, (PARTITION, "first"), (PARTITION, "second"))
COUNTER: Final = None, "count"

WAYS: Final = (
    *("puts", "puts", "puts", "puts", "deletes", "updates", "puts with a request id"),
    *("expires", "transactions", "transactions", "batches", "clears"),
    *("puts that expire soon", "increments", "increments"),
)

SHORT_TTLS: Final = (0.02, 0.3)
LONG_TTL: Final = 86_400
"""In seconds. A short one may end between two writes of a burst, and the long one in no run."""

LEASE_SECONDS: Final = 1.5
GET_SECONDS: Final = 2.0

Key = tuple[str | None, str]


class Finding(Exception):
    """What a checker has found."""


def judge(findings: Iterable[str]) -> None:
    for text in findings:
        raise Finding(text)


@dataclass
class Order:
    """A value of the typed bucket."""

    number: str
    padding: str


@dataclass(eq=False)
class Following:
    """One feed, from its creation to its drop.

    Attributes:
        may_have_gap: something has happened that may end it.
        has_gap: a follower has got ``FeedGap``.
        versions: by key and value, the version with which that value first arrived.
    """

    name: str
    id: int
    copy: FeedCopy
    may_have_gap: bool = False
    has_gap: bool = False
    versions: dict[tuple[Key, str | None], int] = field(default_factory=dict)


class Application:
    """The calls of all programs.

    Attributes:
        feeds: by name, the present one, or the last.
        may_refuse: rows are lost, so a write may raise ``UsageError`` until the cure.
        is_ring_new: the ring was founded again, so it knows of no earlier feed.
        padding: further bytes of each new value.
    """

    def __init__(self, ring: Ring, random: Random, note: Callable[[str, object], None]) -> None:
        self._ring, self._random, self._note = ring, random, note
        self.writes, self._numbers = Writes(), count()
        self.feeds: dict[str, Following] = {}
        self.is_typed, self._increments = random.random() < 0.3, count(1)
        self.may_refuse, self.is_ring_new, self.padding = False, False, 0
        self._keys = random.choice((KEYS, KEYS, KEYS[:2]))

    def bucket_of(self, store):
        return store.atomic(BUCKET, type=Order if self.is_typed else None)

    def items_of(self, store) -> dict[Key, str]:
        """The bucket, as a copy has it."""
        orders = self.bucket_of(store)
        parts = {None: orders, PARTITION: orders.ordered(PARTITION)}
        return {
            (at, key): self._number(it) for at, part in parts.items() for key, it in part.items()
        }

    def _number(self, value: Order | str | int | None) -> str | None:
        if value is None:
            return None
        return value.number if self.is_typed else str(value).strip()

    # --- writers ----------------------------------------------------------------------------------

    def new_value(self, key: Key) -> Order | str:
        number, padding = f"{next(self._numbers)}", " " * self.padding
        self.writes.tried.add((key, number))
        return Order(number, padding) if self.is_typed else number + padding

    async def write(self, program: Program, delay: float, way: str | None = None) -> None:
        """After a delay, make one call. ``way`` is one of ``WAYS``, and by default drawn."""
        await program.sleep(delay)
        random, feeds = self._random, [*self.feeds.values()]
        way = way or random.choice(WAYS)
        if way == "increments" and self.is_typed:
            way = "updates"
        keys = random.sample(self._keys, 2 if way == "transactions" else 1)
        if way == "batches":
            keys = random.sample(PLAIN_KEYS, 4)
        elif way == "increments":
            keys = [COUNTER]
            self.writes.tried.add((COUNTER, f"{next(self._increments)}"))
        is_valueless = way in ("deletes", "expires", "clears", "increments")
        values = {} if is_valueless else {it: self.new_value(it) for it in keys}
        try:
            outcomes = await self._call(program, way, keys, values)
        except (QuorumError, Overloaded, UsageError, BatchError) as error:
            outcomes = dict.fromkeys(keys, error)
        for key, outcome in outcomes.items():
            write = key, self._number(values.get(key)) or ""
            if isinstance(outcome, UsageError) and not self.may_refuse:
                raise Finding(f"a write is refused: {outcome!r}")
            if isinstance(outcome, Indeterminate):
                self._note("writes with an unknown outcome", (program.name, write))
            elif isinstance(outcome, Exception):
                self._note("writes refused", (program.name, write, outcome))
                self.writes.refused.add(write)
            else:
                self._note(way, (program.name, write, outcome))
                if program.member:
                    self._note("writes of a worker", "")
                for feed in feeds if write[1] else ():
                    feed.copy.owed[write] = outcome

    async def _call(self, program: Program, way: str, keys: list[Key], values: dict) -> dict:
        """For each key, its new version, None, or an error. An increment fills ``values``."""
        orders, key = self.bucket_of(program.kv), keys[0]
        bucket, version = _part_with(orders, key), None

        async def transfer(tx) -> None:
            await _part_with(tx[orders], key).get(key[1])
            for it in keys:
                await _part_with(tx[orders], it).put(it[1], values[it])

        match way:
            case "puts":
                version = await bucket.put(key[1], values[key])
            case "puts with a request id":
                version = await bucket.put(key[1], values[key], request=self._number(values[key]))
            case "puts that expire soon":
                version = await bucket.put(key[1], values[key], ttl=self._random.choice(SHORT_TTLS))
            case "increments":
                values[key] = await bucket.incr(key[1])
            case "updates":
                await bucket.update(key[1], lambda _: values[key], default=values[key])
            case "deletes":
                await bucket.delete(key[1])
            case "expires":
                await bucket.expire(key[1], LONG_TTL)
            case "clears":
                await bucket.clear()
            case "transactions":
                await program.kv.transact(transfer)
            case "batches":
                done = await orders.batch_put({it[1]: values[it] for it in keys}, partial=True)
                return {it: done.errors.get(it[1]) for it in keys}
        return dict.fromkeys(keys, version)

    # --- followers --------------------------------------------------------------------------------

    async def follow(self, program: Program, feed: Following, feed_id: int | None) -> None:
        """Keep the feed's copy until a gap, or until the program is stopping."""
        orders = self.bucket_of(program.kv)
        follower = orders.changes(feed.name, feed_id=feed_id, lease=LEASE_SECONDS)
        try:
            while not program.is_stopping:
                try:
                    await self._take_batch(program, follower, feed)
                except (QuorumError, Overloaded) as error:
                    self._note("polls that failed", (program.name, error))
        except FeedGap as gap:
            self._note("gaps", (program.name, gap))
            if not feed.may_have_gap:
                raise Finding(f"a gap without a cause: {gap}") from None
            feed.has_gap = True
        except UsageError as missing:
            # Only an id lets a follower that has not found its feed yet tell that there was one.
            if feed_id is not None or not self.is_ring_new:
                raise
            self._note("feeds that a new ring lacks", (program.name, missing))
        await follower.aclose()

    async def _take_batch(self, program: Program, follower, feed: Following) -> None:
        random, began = self._random, self._ring.seconds
        changes = await follower.get(GET_SECONDS)
        got_at = self._ring.seconds
        if follower.feed_id != feed.id:
            raise Finding("a follower overlooks that its feed was made again")
        if not (batch := [*map(self._arrival, changes)]):
            return
        self._note("batches delivered", (program.name, feed.name, [tuple(it) for it in batch]))
        self._note_rare_arrivals(program, feed, batch)
        judge(feed.copy.of_batch(batch, began, got_at))
        # Now and then, the work takes longer than the lease.
        await program.sleep(random.choices((0, 0.03, 2 * LEASE_SECONDS), (20, 8, 1))[0])
        if random.random() < 0.8:  # or else the next ``get`` does it
            began = self._ring.seconds
            if await follower.acknowledge():
                self._note("acknowledgements", program.name)
                judge(feed.copy.of_acknowledgement(batch, got_at, began, self._ring.seconds))
            else:
                self._note("acknowledgements refused", program.name)

    def _arrival(self, change) -> Arrival:
        old, new = self._number(change.old), self._number(change.new)
        expires_soon = (change.expires or inf) < START_MS / 1000 + LONG_TTL / 2
        key = change.partition_key, change.key
        return Arrival(key, change.version, old, new, change.is_copy, expires_soon)

    def _note_rare_arrivals(self, program: Program, feed: Following, batch: list[Arrival]) -> None:
        for it in batch:
            is_back = it.version > feed.versions.setdefault((it.key, it.new), it.version)
            if it.is_copy:
                self._note("copies delivered", it.key)
            elif is_back and it.key != COUNTER and it.new not in (None, it.old):
                self._note("restored values delivered", it.key)
        if self.is_typed:
            self._note("typed values delivered", "")
        if program.member:
            self._note("batches delivered to a worker", "")


def _part_with(orders, key: Key):
    return orders if key[0] is None else orders.ordered(key[0])
