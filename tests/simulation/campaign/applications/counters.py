"""Users of counters that merge. Each count is compared with a log of the increments."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from itertools import count
from math import inf
from typing import Final

from dynamokv.api.plumbing.calls import Scope
from dynamokv.protocol.base.effects import Write
from dynamokv.protocol.replica.identity import FALLBACK_PREFIX
from dynamokv.records.counters import CounterParts, is_counter_row
from dynamokv.records.keys import is_data_row, partition_of
from dynamokv.types import Consistency
from tests.simulation.campaign.applications.key_kinds import BUCKET, CIRCUMSTANCES, KeyKindUsers
from tests.simulation.campaign.checkers.key_kinds import INCREMENTS_MAX, Ending, IncrementLog
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.tasks import pause

KINDS: Final = ("growing", "reset", "expiring")

RARE_STATES: Final = (
    *(f"increments {it}" for it in CIRCUMSTANCES),
    *(f"increments that were {it}" for it in ("refused", "expired", "reset", "left out before")),
    *("increments that had to count", "uncertain increments that counted", "resets: uncertain"),
    *("shares of a fallback member", "shares folded", "shares with an offset", "concurrent bases"),
    *("concurrent resets", "counters collected"),
)

_SCOPE: Final = Scope().within(BUCKET, None, None, None, None).counters()


class CounterUsers(KeyKindUsers):
    """All of one run. Most of their calls use one kind of counter."""

    name = "counters"
    evidence = "counts: acknowledged"
    rule = Rule.COUNTERS

    def __init__(self, world):
        super().__init__(world)
        self._logs = defaultdict(partial(IncrementLog, self.skew, world.happened))
        self._busiest = self.random.choices(KINDS, (2, 3, 1))[0]

    def begin(self):
        super().begin()
        self.world.cluster.watchers.append(self._count_rare_states)

    def mix(self):
        return {self._increment: 8, self._reset: 1, self._get: 2, self.read_all: 2, self._list: 0.3}

    def busiest(self):
        return _SCOPE.name(self._key(self._busiest))

    def write(self, at, level=Consistency.QUORUM):
        self.start(at, self._increment, level, kind=self._busiest)

    def delete(self, at, level=Consistency.QUORUM):
        self.start(at, self._reset, level, kind=self._busiest)

    def read(self, at, level=Consistency.QUORUM):
        self.start(at, self._get, level, kind=self._busiest)

    def _key(self, kind):
        """That of the first counter of this kind that has room for an increment."""
        keys = (f"{kind} {number}" for number in count())
        keys = (it for it in keys if _SCOPE.name(it) not in self.repeated)
        return next(it for it in keys if len(self._logs[it].increments) < INCREMENTS_MAX)

    def _some_kind(self):
        return self.random.choice((*KINDS, *[self._busiest] * 6))

    async def _increment(self, session, level, kind=None):
        counters, kind = session.kv.counters(BUCKET, consistency=level), kind or self._some_kind()
        ttl = self.ttl if kind == "expiring" else None
        for _ in range(self.random.choice((1, 1, 2))):
            log, sign = self._logs[key := self._key(kind)], self.random.choice((1, 1, -1))
            amount = log.next_amount()
            write = self.new_write(session, level, value=sign * amount, ttl=ttl or inf)
            log.increments.append(write)
            with self.ending(session, write, "increments"):
                await (counters.incr if sign > 0 else counters.decr)(key, amount, ttl=ttl)
            await pause(self.random.choice((0.0, 0.05)))

    async def _reset(self, session, level, kind=None):
        counters = session.kv.counters(BUCKET, consistency=level)
        key = self._key((kind or self._some_kind()).replace("growing", "reset"))
        self._logs[key].resets.append(write := self.new_write(session, level))
        with self.ending(session, write, "resets"):
            await self.random.choice((counters.reset, counters.delete))(key)

    async def _get(self, session, level, kind=None):
        key, counts = self._key(kind or self._some_kind()), {}
        with self.ending(session, read := self.new_read(session, level), "counts"):
            counts[key] = await session.kv.counters(BUCKET, consistency=level).get(key)
        self._judge(read, counts)

    async def read_all(self, session, level):
        counters, counts = session.kv.counters(BUCKET, consistency=level), {}
        with self.ending(session, read := self.new_read(session, level), "counts"):
            counts = await counters.batch_get([*self._logs], partial=True)
            counts.raise_for_errors()
        self._judge(read, counts)
        return read.ending is Ending.ACKNOWLEDGED

    async def _list(self, session, level):
        """A listing asks a majority at any level."""
        read, counts = self.new_read(session, Consistency.QUORUM), {}
        with self.ending(session, read, "listings of counters"):
            listed = {key: it async for key, it in session.kv.counters(BUCKET).items()}
            counts = dict.fromkeys(self._logs, 0) | listed
        self._judge(read, counts)

    def _judge(self, read, counts):
        for key, value in counts.items():
            if _SCOPE.name(key) in self.repeated:
                continue
            for text in self._logs[key].why_wrong(read, value):
                self.report(f"count {read} of {key!r}: {text}")

    def _count_rare_states(self, process, _event, effects):
        for effect in effects:
            for key, record in effect.rows if type(effect) is Write else ():
                if is_data_row(key) and is_counter_row(key):
                    self._on_stored(process, key, record)

    def _on_stored(self, process, key, record):
        parts, happened = CounterParts.of(record), self.world.happened
        actors = [it.dot.actor for it in parts.shares]
        happened["counters collected"] += not record and process.state.ring.holds(partition_of(key))
        happened["shares of a fallback member"] += any(
            it.startswith(FALLBACK_PREFIX) for it in actors
        )
        happened["shares folded"] += any(it.total for it in parts.bases.values())
        happened["shares with an offset"] += any(map(parts.offset_of, parts.shares))
        happened["concurrent bases"] += len({it.dot.actor for it in parts.bases}) > 1
        happened["concurrent resets"] += len(parts.resets) > 1
