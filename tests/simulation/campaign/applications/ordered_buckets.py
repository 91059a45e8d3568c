"""Users of two ordered buckets. Each range is compared with a sorted dictionary, and the checkers
of all keys see the reads and writes of its items."""

from __future__ import annotations

from itertools import count, product
from math import inf
from typing import Final

from dynamokv.api.plumbing.calls import Scope
from dynamokv.errors import Indeterminate
from dynamokv.protocol.base import effects as e
from dynamokv.records.key_kinds import KeyKind, kind_of, split_item
from dynamokv.records.keys import is_data_row
from dynamokv.types import Consistency
from dynamokv.wire.messages.ranges import FetchRange, ListRange, RangeListed
from tests.simulation.campaign.applications.key_kinds import BUCKET, CIRCUMSTANCES, KeyKindUsers
from tests.simulation.campaign.checkers.key_kinds import Ending, SortedDictionary
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.tasks import pause

BUSIEST: Final = "a"
PARTITION_KEYS: Final = (BUSIEST, "ab")
SORT_KEYS: Final = sorted(bytes(it) for size in (1, 2) for it in product(b"\0ab\xff", repeat=size))
"""Some are prefixes of others, or their direct successors."""

RARE_STATES: Final = (
    *(f"ranges {it}" for it in CIRCUMSTANCES),
    *("items that had to be shown", "items that had to be gone", "keys listed but not shown"),
    *("pages of dead rows only", "ranges that failed halfway", "ranges listed alone"),
    *("ranges asked of an owner in doubt", "items collected", "cleared ranges: acknowledged"),
)

_SCOPE: Final = Scope().within(BUCKET, None, None, None, None).ordered(BUSIEST)


class OrderedUsers(KeyKindUsers):
    """All of one run."""

    name = "ordered buckets"
    evidence = "ranges: acknowledged"
    rule = Rule.RANGES

    def __init__(self, world):
        super().__init__(world)
        self._models = {it: SortedDictionary(self.skew, world.happened) for it in PARTITION_KEYS}
        self._resolver = self.random.choice(("latest", "union"))
        self._values, self._newest = count(), b""

    def begin(self):
        super().begin()
        self.world.cluster.watchers.append(self._count_rare_states)
        if host := self.some_host():
            keys = self.random.sample(SORT_KEYS, 14)
            self.start(host.process, self._put, Consistency.QUORUM, keys=keys, under=BUSIEST)

    def mix(self):
        return {self._put: 4, self._delete: 2, self._clear: 0.3, self._page: 5}

    def busiest(self):
        return _SCOPE.name("any")

    def write(self, at, level=Consistency.QUORUM):
        """A new item, of which an owner that misses it has no trace."""
        self._newest = b"new %d" % next(self._values)
        self.start(at, self._put, level, keys=[self._newest], under=BUSIEST)

    def delete(self, at, level=Consistency.QUORUM):
        self.start(at, self._delete, level, under=BUSIEST)

    def read(self, at, level=Consistency.QUORUM):
        """Often only the newest item. If owners list nothing, no read can fail in their place."""
        prefix = self.random.choice((self._newest, self._newest, b""))
        self.start(at, self._range, level, under=BUSIEST, prefix=prefix)

    async def read_all(self, session, level):
        reads = [await self._range(session, level, it) for it in PARTITION_KEYS]
        return all(it.ending is Ending.ACKNOWLEDGED for it in reads)

    def _bucket(self, session, level, under=None):
        """The ordered bucket under this partition key or any, and its model."""
        under = under or self.random.choices(PARTITION_KEYS, (5, 1))[0]
        bucket = session.kv.bucket(BUCKET, resolver=self._resolver, consistency=level)
        return bucket.ordered(under), self._models[under]

    def _neighbours(self):
        first = self.random.randrange(len(SORT_KEYS))
        return SORT_KEYS[first : first + self.random.choice((1, 1, 3, 6))]

    async def _put(self, session, level, keys=(), under=None):
        bucket, model = self._bucket(session, level, under)
        ttl = self.ttl if not keys and self.random.random() < 0.15 else None
        keys, value = keys or self._neighbours(), next(self._values)
        model.add(keys, write := self.new_write(session, level, value=value, ttl=ttl or inf))
        with self.ending(session, write, "puts of items"):
            if len(keys) == 1:
                await bucket.put(keys[0], [value], ttl=ttl)
            else:
                _check_batch(
                    await bucket.batch_put({it: [value] for it in keys}, ttl=ttl, partial=True),
                    keys,
                )

    async def _delete(self, session, level, under=None):
        (bucket, model), keys = self._bucket(session, level, under), self._neighbours()
        model.add(keys, write := self.new_write(session, level))
        with self.ending(session, write, "deletes of items"):
            _check_batch(await bucket.batch_delete(keys, partial=True), keys)

    async def _clear(self, session, level):
        """It may delete any key with its prefix, and must delete those that a range must show."""
        (bucket, model), prefix = self._bucket(session, level), self.random.choice(SORT_KEYS)[:1]
        keys = [it for it in SORT_KEYS if it.startswith(prefix)]
        model.add(keys, perhaps := self.new_write(session, level))
        with self.ending(session, write := self.new_write(session, level), "cleared ranges"):
            await bucket.clear(prefix)
        for key in keys if write.ending is Ending.ACKNOWLEDGED else ():
            model.writes[key].remove(perhaps)
            model.writes[key].append(perhaps if None in model.possible(key, write) else write)

    async def _page(self, session, level):
        random = self.random
        start, stop = sorted(random.choices(SORT_KEYS, k=2))
        bounds = {"start": start, "stop": stop, "after": random.choice(SORT_KEYS)}
        bounds["prefix"] = random.choice(SORT_KEYS)[: random.choice((1, 1, 2))]
        wanted = {name: it for name, it in bounds.items() if random.random() < 0.2}
        wanted |= {"limit": random.choice((1, 2, 3, 7, None)), "reverse": random.random() < 0.5}
        await self._range(session, level, seconds=random.choice((0, 0, 0, 0.05)), **wanted)

    async def _range(self, session, level, under=None, prefix=b"", seconds=0, **wanted):
        """Read a range, with a pause of so many ``seconds`` after each item."""
        (bucket, model), happened = self._bucket(session, level, under), self.world.happened
        has_values, shown = self.random.random() < 0.5, []
        with self.ending(session, read := self.new_read(session, level), "ranges"):
            async for it in (bucket.items if has_values else bucket.keys)(prefix, **wanted):
                shown.append(it if has_values else (it, []))
                await pause(seconds)
        pages = [it for it in session.replies if type(it) is RangeListed]
        happened["pages of dead rows only"] += any(it.cursor and not it.sort_keys for it in pages)
        happened["ranges that failed halfway"] += bool(shown) and read.ending is Ending.REFUSED
        if wanted.get("limit") is None and read.ending is Ending.ACKNOWLEDGED:
            listed = sum(len(it.sort_keys) for it in pages)
            happened["keys listed but not shown"] += listed - len(shown)
        excused = {split_item(name)[1] for name in self.repeated if kind_of(name) is KeyKind.ITEM}
        for text in model.why_wrong(read, shown, excused, prefix=prefix, **wanted):
            self.report(f"range {read} of {prefix} {wanted}: {text}")
        return read

    def _count_rare_states(self, process, event, effects):
        happened, message = self.world.happened, getattr(event, "message", None)
        if type(message) is FetchRange:
            happened["ranges asked of an owner in doubt"] += bool(
                process.state.health.doubt.partitions
            )
        elif type(message) is ListRange and message.level == Consistency.QUORUM:
            answers = [type(it.message) for it in effects if type(it) is e.Reply]
            happened["ranges listed alone"] += RangeListed in answers and self.world.plan.n > 1
        elif type(event) is e.Tick:
            rows = [row for it in effects if type(it) is e.Write for row in it.rows]
            gone = [key for key, record in rows if record is None and is_data_row(key)]
            if gone and process.state.ring.owns(self.busiest()):
                happened["items collected"] += sum(_SCOPE.prefix in key for key in gone)


def _check_batch(result, keys):
    """A batch whose keys have ended in different ways is uncertain."""
    if len({type(result.errors.get(it)) for it in keys}) > 1:
        raise Indeterminate(1, 0, (), "a part of the batch has failed")
    result.raise_for_errors()
