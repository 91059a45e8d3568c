"""Model-based testing: sequential calls at ``QUORUM`` must behave as on one machine.

Each call goes to a random member or client, while one member at a time lags, is cut off or
restarts. That member then coordinates calls for the keys whose writes it has missed. Every result
has to equal that of a dictionary with expiries. It also runs on release 0.6.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from math import inf
from random import Random
from typing import Final

from dynamokv.api.large.bucket import LargeBucket
from dynamokv.limits import VALUE_BYTES_MAX
from dynamokv.testing import Ring
from dynamokv.testing.simulation.schedule import SECOND

KEYS: Final = ("a", "ab", "b")
TTLS: Final = (None, 8, 20)
ROUNDS: Final = 12

CALL_SECONDS_MAX: Final = 3.0
"""No call begins so shortly before an expiry, because either result would be right."""


class Model:
    """One bucket as a dictionary. Each of its ``writes`` and ``reads`` takes a bucket and a key,
    and returns the bucket's result with its own, if there is one.

    Attributes:
        ends: for each key, its earliest and latest expiry. A ``ttl`` starts during its call.
    """

    writes = ("put", "put", "update", "extend", "batch_put", "delete", "delete", "clear")
    reads = ("get", "items")
    missing = None

    def __init__(self, run, bucket_of):
        self.run, self.random, self.bucket_of = run, run.random, bucket_of
        self.values, self.ends = {}, {}

    def _end(self):
        ttl = self.run.ttl or inf
        return self.run.began + ttl, self.run.now + ttl

    def _store(self, key, value, *, renews=True):
        if renews or key not in self.values:
            self.ends[key] = self._end()
        self.values[key] = value

    def _value(self):
        return self.random.randrange(1000)

    def remove(self, keys):
        present = self.values.keys() & keys
        for key in present:
            del self.values[key], self.ends[key]
        return len(present)

    def get(self, bucket, key):
        return bucket.get(key), self.values.get(key, self.missing)

    def items(self, bucket, _):
        return sorted(bucket.items()), sorted(self.values.items())

    def put(self, bucket, key):
        bucket.put(key, value := self._value(), ttl=self.run.ttl)
        self._store(key, value)

    def batch_put(self, bucket, key):
        values = {it: self._value() for it in (key, self.random.choice(KEYS))}
        bucket.batch_put(values, ttl=self.run.ttl, partial=True).raise_for_errors()
        for item in values.items():
            self._store(*item)

    def update(self, bucket, key):
        renews = self.random.random() < 0.5
        bucket.update(key, lambda it: it + 1, default=0, ttl=self.run.ttl, renew=renews)
        self._store(key, self.values.get(key, 0) + 1, renews=renews)

    def extend(self, bucket, key):
        self.run.ttl = self.run.ttl or TTLS[-1]
        exists = bucket.extend(key, self.run.ttl)
        if key in self.values:
            self.ends[key] = tuple(map(max, self.ends[key], self._end()))
        return exists, key in self.values

    def delete(self, bucket, key):
        bucket.delete(key)
        self.remove([key])

    def clear(self, bucket, key):
        prefix = self.random.choice(("", key))
        return bucket.clear(prefix), self.remove(it for it in KEYS if it.startswith(prefix))


class OrderedModel(Model):
    def items(self, bucket, _):
        reverse, limit = self.random.random() < 0.5, self.random.choice((1, 2, None))
        expected = sorted(self.values.items(), reverse=reverse)[:limit]
        return [*bucket.items(reverse=reverse, limit=limit)], expected


class AtomicModel(Model):
    writes = ("put", "add", "incr", "update", "expire", "batch_put", "delete", "delete", "clear")

    def add(self, bucket, key):
        added = bucket.add(key, value := self._value(), ttl=self.run.ttl)
        if is_missing := key not in self.values:
            self._store(key, value)
        return added, is_missing

    def incr(self, bucket, key):
        count = bucket.incr(key, ttl=self.run.ttl)
        self._store(key, self.values.get(key, 0) + 1, renews=False)
        return count, self.values[key]

    def expire(self, bucket, key):
        exists = bucket.expire(key, self.run.ttl)
        if key in self.values:
            self.ends[key] = self._end()
        return exists, key in self.values

    def delete(self, bucket, key):
        return bucket.delete(key), bool(self.remove([key]))


class CacheModel(AtomicModel):
    """Evictable entries, some of which are split into parts."""

    writes = ("put", "put", "add", "expire", "delete", "clear", "clear_cache")
    reads = ("get",)

    def _value(self):
        return self.random.randbytes(self.random.choice((9, 9, 9, VALUE_BYTES_MAX + 1)))

    def clear_cache(self, bucket, _):
        bucket.clear_cache()
        self.remove(KEYS)


class SetModel(Model):
    writes = ("add", "add", "add", "discard", "delete", "clear")
    missing = frozenset()

    def add(self, bucket, key):
        bucket.add(key, item := self.random.randrange(3), ttl=self.run.ttl)
        self._store(key, self.values.get(key, set()) | {item}, renews=bool(self.run.ttl))

    def discard(self, bucket, key):
        bucket.discard(key, item := self.random.randrange(3))
        if left := self.values.get(key, set()) - {item}:
            self.values[key] = left
        else:
            self.remove([key])


class CounterModel(Model):
    writes = (*["incr"] * 6, "reset", "delete", "delete", "clear")
    missing = 0

    def incr(self, bucket, key):
        bucket.incr(key, amount := self.random.choice((1, 1, -1, 0, 100)), ttl=self.run.ttl)
        self._store(key, self.values.get(key, 0) + amount, renews=False)

    def reset(self, bucket, key):
        bucket.reset(key)
        if key in self.values:
            self.values[key] = 0


BUCKETS: Final = {
    "ordinary": (Model, lambda kv: kv.bucket("shop", resolver="latest")),
    "ordered": (OrderedModel, lambda kv: kv.bucket("chat", resolver="latest").ordered("lobby")),
    "atomic": (AtomicModel, lambda kv: kv.atomic("shop")),
    "cache": (CacheModel, lambda kv: LargeBucket(kv.atomic("pages", evict=True))),
    "sets": (SetModel, lambda kv: kv.sets("tags")),
    "counters": (CounterModel, lambda kv: kv.counters("shop")),
}


class SequentialRun:
    """One seed.

    Attributes:
        began, ttl: those of the present call.
        story: the calls and faults so far.
    """

    def __init__(self, seed, kinds=tuple(BUCKETS)):
        self.random = random = Random(f"sequential {seed}")
        self.models = {it: BUCKETS[it][0](self, BUCKETS[it][1]) for it in kinds}
        self.seen, self.wrong, self.story = Counter(), [], []
        self.began, self.ttl = 0.0, None
        leases = random.choice((0.0, 0.0, 0.5))
        self.ring = Ring(random.choice((3, 3, 4)), seed=seed, partitions=8, read_lease=leases)

    @property
    def now(self):
        return self.ring.cluster.now_ns / SECOND

    def play(self):
        """Returns what was wrong in the first round with a wrong result."""
        with self.ring as ring:
            callers = [*ring, ring.client()]
            ring[0].counters("shop").get("a")  # Release 0.6 needs all members for its first use.
            for _ in range(ROUNDS):
                self._round(callers)
                if self.wrong:
                    break
        return self.wrong

    def _round(self, callers):
        random, victim = self.random, self.random.choice(self.ring.nodes)
        others = [it for it in callers if it is not victim]
        # The first kind meets the stalest copy, because hints soon repair it.
        keys = [(it, random.choice(KEYS)) for it in random.sample([*self.models], len(self.models))]
        for key in keys * 2:
            self._write(random.choice(callers), *key)
        recover = self._strike(victim)
        for key in keys:
            if random.random() < 0.5:
                self._call(random.choice(others), *key, ("delete", "delete", "clear"))
            if random.random() < 0.7:
                self._write(random.choice(others), *key)
            if not recover:
                self._write(victim, *key)
        if recover:
            recover()
            for key in keys:
                self._write(victim, *key)
        for key in keys:
            for _ in range(random.choice((0, 0, 1, 3))):
                self._write(random.choice(callers), *key)
        self.ring.heal()
        self.ring.cluster.network.latencies.clear()
        for seconds in (0.1, 8, 12)[: random.choice((2, 2, 3))]:
            self.ring.advance(seconds)
            for kind, key in keys:
                self._call(random.choice(callers), kind, key, self.models[kind].reads)

    def _strike(self, victim):
        """Begin a fault. Returns what lets the member take calls again, unless it still does."""
        ring, fault = self.ring, self.random.choice(("lag", "lag", "stop", "crash", "cut"))
        self.story.append(f"{self.now:.3f} {fault} of {victim.name}")
        self.seen[f"struck: {fault}"] += 1
        if fault == "lag":
            network = ring.cluster.network
            for it in ring:
                network.latencies[it.address, victim.address] = Lag()
            return None
        cut = partial(ring.partition, [victim], [it for it in ring if it is not victim])
        {"stop": victim.close, "crash": partial(ring.crash, victim), "cut": cut}[fault]()
        ring.advance(2)  # A call that went to the member unawares would be indeterminate.
        return ring.heal

    def _write(self, caller, kind, key):
        self._call(caller, kind, key, self.models[kind].writes)

    def _call(self, caller, kind, key, names):
        model, name = self.models[kind], self.random.choice(names)
        self._expire(kind)
        self.began, self.ttl = self.now, self.random.choice(TTLS)
        self.story.append(f"{self.now:.3f} {caller.name}: {kind}.{name}({key!r}, ttl={self.ttl})")
        found, expected = getattr(model, name)(model.bucket_of(caller), key) or (None, None)
        self.seen[f"{kind}: calls"] += 1
        if found != expected:
            self.wrong.append(f"{self.story[-1]} gives {found!r:.99}, not {expected!r:.99}")

    def _expire(self, kind):
        model = self.models[kind]
        for (earliest, latest), key in sorted((it, key) for key, it in model.ends.items()):
            if earliest < self.now + CALL_SECONDS_MAX:
                if (seconds := latest + 0.01 - self.now) > 0:
                    self.ring.advance(seconds)
                self.seen[f"{kind}: expiries"] += model.remove([key])


class Lag:
    """A latency in which several calls finish, but nobody seems down or overloaded."""

    def sample(self):
        return SECOND // 25
