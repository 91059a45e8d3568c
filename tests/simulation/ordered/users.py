"""Concurrent calls of ordered buckets and counters, at all levels, through the public API."""

from __future__ import annotations

from collections import defaultdict
from contextlib import contextmanager
from functools import partial
from itertools import count, product
from math import inf
from typing import Final

from dynamokv.errors import Indeterminate, Overloaded, QuorumError
from dynamokv.testing.session import LockedCluster
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import Consistency
from dynamokv.wire.messages.ranges import RangeListed
from tests.simulation.campaign.levels import Level
from tests.simulation.ordered.callers import PausingScheduler, TaskSession, pause
from tests.simulation.ordered.promises import (
    INCREMENTS_MAX,
    Ending,
    IncrementLog,
    Operation,
    SortedDictionary,
)

BUCKET: Final = "shop"
PARTITION_KEYS: Final = ("a", "ab")
SORT_KEYS: Final = [bytes(it) for size in (1, 2) for it in product(b"\0ab\xff", repeat=size)]
"""Some are prefixes of others, or their direct successors."""

COUNTERS: Final = ("growing", "reset", "expiring")
LEVELS: Final = (
    *["QUORUM"] * 6,
    *["SLOPPY_QUORUM", "ANY"] * 3,
    *("ONE", "TWO", "ALL", "LOCAL_QUORUM", "LOCAL_QUORUM", "EACH_QUORUM"),
)


class OrderedUsers:
    """All callers of one run. Each call is a coroutine function of a session and a level.

    Attributes:
        busiest: the kind of counter that most calls use.
    """

    def __init__(self, ring, skew):
        self.ring, self.random, self.seen = ring, ring.random, ring.seen
        self._items = {it: SortedDictionary(skew, self.seen) for it in PARTITION_KEYS}
        self._logs = defaultdict(partial(IncrementLog, skew, self.seen))
        self.busiest, self._newest = COUNTERS[0], b""
        self._ttl = self.random.choice((0.3, 1.0, 2.5))
        self._resolver = self.random.choice(("latest", "union"))
        self._schedulers, self._sessions, self._unsettled, self._values = {}, [], [], count()

    def begin(self, at):
        """Start a random call in this process."""
        calls = {self.put: 4, self.delete: 2, self.clear: 0.3, self.page: 5, self.increment: 8}
        calls |= {self.reset: 1, self.count: 4, self.list_counts: 0.3}
        call = self.random.choices([*calls], [*calls.values()])[0]
        self.start(at, call, self.random.choice(LEVELS))

    def start(self, at, call, level="QUORUM", **options):
        if at not in self._schedulers:
            self._schedulers[at] = PausingScheduler(LockedCluster(self.ring.cluster), at)
        self._sessions.append(session := TaskSession(at, self._schedulers[at]))
        session.start(partial(call, level=level, **options))

    def is_idle(self):
        self._sessions = [it for it in self._sessions if it.process.alive and not it.is_done]
        return not self._sessions

    def finish(self):
        if not self.ring.comes(self.is_idle, 30.0):
            self.ring.wrong.append("a call does not end")

    def settle(self, at):
        """The ring is whole and idle: each write is at all owners, or nowhere. Read everything."""
        for it in self._unsettled:
            it.ended, it.settled = min(it.ended, self._now()), self._now()
        self._unsettled.clear()
        self.start(at, self.count, "ALL", is_settled=True)
        for partition_key in PARTITION_KEYS:
            self.start(at, self.read_range, "ALL", partition_key=partition_key)
        self.finish()

    def lose_a_copy(self):
        """The writes that may have had no other become uncertain."""
        for it in self._unsettled:
            if it.ending is Ending.ACKNOWLEDGED and it.level in (None, Level(Consistency.ONE)):
                it.ending = Ending.UNCERTAIN

    # --- ordered buckets --------------------------------------------------------------------------

    def _ordered(self, session, level, partition_key=None):
        partition_key = partition_key or self.random.choices(PARTITION_KEYS, (5, 1))[0]
        bucket = session.kv.bucket(BUCKET, resolver=self._resolver, consistency=level)
        return bucket.ordered(partition_key), self._items[partition_key]

    def _neighbours(self):
        first = self.random.randrange(len(SORT_KEYS))
        return sorted(SORT_KEYS)[first : first + self.random.choice((1, 1, 3, 6))]

    async def put(self, session, level, keys=(), partition_key=None):
        bucket, model = self._ordered(session, level, partition_key)
        keys, value = keys or self._neighbours(), next(self._values)
        ttl = self._ttl if self.random.random() < 0.15 else None
        with self._call(session, level, "puts", value, ttl) as write:
            for key in keys:
                model.writes[key].append(write)
            if len(keys) == 1:
                await bucket.put(keys[0], [value], ttl=ttl)
            else:
                _check_batch(await bucket.batch_put({it: [value] for it in keys}, ttl=ttl), keys)

    async def delete(self, session, level):
        (bucket, model), keys = self._ordered(session, level), self._neighbours()
        with self._call(session, level, "deletes") as write:
            for key in keys:
                model.writes[key].append(write)
            _check_batch(await bucket.batch_delete(keys), keys)

    async def clear(self, session, level):
        """It may delete any key with its prefix, and must delete those that a range must show."""
        (bucket, model), prefix = self._ordered(session, level), self.random.choice(SORT_KEYS)[:1]
        keys = [it for it in SORT_KEYS if it.startswith(prefix)]
        perhaps = self._operation(session, level)
        for key in keys:
            model.writes[key].append(perhaps)
        with self._call(session, level, "clears") as write:
            await bucket.clear(prefix)
        for key in keys if write.ending is Ending.ACKNOWLEDGED else ():
            model.writes[key].remove(perhaps)
            model.writes[key].append(perhaps if None in model.possible(key, write) else write)

    async def page(self, session, level):
        random = self.random
        start, stop = sorted(random.choices(SORT_KEYS, k=2))
        bounds = {"start": start, "stop": stop, "after": random.choice(SORT_KEYS)}
        bounds["prefix"] = random.choice(SORT_KEYS)[: random.choice((1, 1, 2))]
        wanted = {name: it for name, it in bounds.items() if random.random() < 0.2}
        wanted |= {"limit": random.choice((1, 2, 3, 7, None)), "reverse": random.random() < 0.5}
        await self.read_range(session, level, **wanted)

    async def read_range(self, session, level, partition_key=None, prefix=b"", **wanted):
        (bucket, model), shown = self._ordered(session, level, partition_key), []
        has_values, seconds = self.random.random() < 0.6, self.random.choice((0, 0, 0, 0.05))
        with self._call(session, level, "ranges") as read:
            async for it in (bucket.items if has_values else bucket.keys)(prefix, **wanted):
                shown.append(it if has_values else (it, []))
                await pause(seconds)
        pages = [it for it in session.replies if type(it) is RangeListed]
        self.seen["pages of dead rows only"] += any(it.cursor and not it.sort_keys for it in pages)
        self.seen["ranges that failed halfway"] += bool(shown) and read.ending is Ending.REFUSED
        if wanted.get("limit") is None and read.ending is Ending.ACKNOWLEDGED:
            listed = sum(len(it.sort_keys) for it in pages)
            self.seen["keys listed but not shown"] += listed - len(shown)
        for text in model.why_wrong(read, shown, prefix=prefix, **wanted):
            self.ring.wrong.append(f"range {read} of {prefix} {wanted}: {text}")

    async def put_and_tell(self, session, level, reader):
        """Another process lists a new key as soon as it is acknowledged."""
        self._newest = b"new %d" % next(self._values)
        await self.put(session, level, [self._newest], PARTITION_KEYS[0])
        self.start(reader, self.read_newest, level)

    async def read_newest(self, session, level):
        """If the owners list nothing, no read follows that could fail in their place."""
        await self.read_range(session, level, PARTITION_KEYS[0], self._newest)

    # --- counters ---------------------------------------------------------------------------------

    def counter(self, kind):
        """The key of the first counter of this kind that has room for an increment."""
        keys = (f"{kind} {number}" for number in count())
        return next(it for it in keys if len(self._logs[it].increments) < INCREMENTS_MAX)

    def _some_kind(self):
        return self.random.choice((*COUNTERS, *[self.busiest] * 9))

    async def increment(self, session, level):
        counters = session.kv.counters(BUCKET, consistency=level)
        kind = self._some_kind()
        ttl = self._ttl if kind == "expiring" else None
        for _ in range(self.random.choice((1, 1, 2))):
            log, sign = self._logs[key := self.counter(kind)], self.random.choice((1, 1, -1))
            amount = log.next_amount()
            with self._call(session, level, "increments", sign * amount, ttl) as write:
                log.increments.append(write)
                await (counters.incr if sign > 0 else counters.decr)(key, amount, ttl=ttl)
            await pause(self.random.choice((0.0, 0.05)))

    async def reset(self, session, level):
        counters = session.kv.counters(BUCKET, consistency=level)
        key = self.counter(self._some_kind().replace("growing", "reset"))
        with self._call(session, level, "resets") as write:
            self._logs[key].resets.append(write)
            await self.random.choice((counters.reset, counters.delete))(key)

    async def count(self, session, level, *, is_settled=False):
        counters, counts = session.kv.counters(BUCKET, consistency=level), {}
        key = self.counter(self._some_kind())
        with self._call(session, level, "counts") as read:
            if is_settled or self.random.random() < 0.5:
                counts = await counters.batch_get([*self._logs])
                counts.raise_for_errors()
            else:
                counts = {key: await counters.get(key)}
        if is_settled and read.ending is not Ending.ACKNOWLEDGED:
            self.ring.wrong.append(f"a whole ring fails a read: {read} {session.replies}")
        self._check_counts(read, counts, is_settled=is_settled)

    async def list_counts(self, session, level):
        """A listing asks a majority at any level."""
        with self._call(session, "QUORUM", "listings of counters") as read:
            counts = {key: it async for key, it in session.kv.counters(BUCKET).items()}
        if read.ending is Ending.ACKNOWLEDGED:
            self._check_counts(read, dict.fromkeys(self._logs, 0) | counts)

    def _check_counts(self, read, counts, *, is_settled=False):
        for key, value in counts.items():
            for text in self._logs[key].why_wrong(read, value, is_settled=is_settled):
                self.ring.wrong.append(f"count {read} of {key!r}: {text}")

    # --- the history ------------------------------------------------------------------------------

    def _now(self):
        return self.ring.cluster.now_ns / SECOND

    def _operation(self, session, level, value=None, ttl=None):
        name = session.process.name
        level = {"ANY": "ONE", "SLOPPY_QUORUM": "LOCAL_QUORUM"}.get(level, level)
        if len(self.ring.sizes) == 1 and level not in ("ONE", "ALL"):
            level = "QUORUM"
        region = name[0] if level == "LOCAL_QUORUM" else ""
        level = Level(Consistency["ONE" if level == "TWO" else level], region)
        self._unsettled.append(Operation(name, self._now(), level, value, ttl or inf))
        return self._unsettled[-1]

    @contextmanager
    def _call(self, session, level, what, value=None, ttl=None):
        """Notes how a call ends. If its process ends first, it stays uncertain."""
        call = self._operation(session, level, value, ttl)
        session.replies.clear()
        try:
            yield call
        except Indeterminate:
            pass
        except (QuorumError, Overloaded):
            call.ending, call.ended = Ending.REFUSED, self._now()
        else:
            call.ending, call.ended = Ending.ACKNOWLEDGED, self._now()
        if any(getattr(it, "sloppy", False) for it in session.replies):
            call.level = None
            self.seen[f"{what}: sloppy"] += 1
        self.seen[f"{what}: {call.ending.name.lower()}"] += 1
        if call.ending is Ending.ACKNOWLEDGED and what in ("ranges", "increments"):
            self.seen.update(f"{what} {it}" for it in self.ring.circumstances(session.process))
        self.ring.note(f"{what} {value} at {level}: {call}")


def _check_batch(result, keys):
    """A batch whose keys have ended in different ways is uncertain."""
    if len({type(result.errors.get(it)) for it in keys}) > 1:
        raise Indeterminate(1, 0, (), "a part of the batch has failed")
    result.raise_for_errors()
