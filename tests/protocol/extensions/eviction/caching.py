"""A simulated ring of bounded members that is used as a cache."""

from dynamokv.protocol.extensions.eviction.evictor import JITTER, START
from dynamokv.records import evictable
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.extensions.paxos import requests as atomic

BYTES_MAX = 200_000
PAGE_BYTES = 4000
FITTING = BYTES_MAX // PAGE_BYTES


class Cache:
    """All keys are of one kind. A key is a number or a text."""

    def __init__(self, *, is_atomic=True, bounds=(BYTES_MAX,) * 3, other_bytes=None, **settings):
        self.cluster, self.is_atomic = Cluster(memory=True, shuffled=False), is_atomic
        names = [f"n{number + 1}" for number in range(len(bounds))]
        seeds = tuple(f"{name}:1" for name in names)
        self.members = []
        for name, bytes_max in zip(names, bounds, strict=True):
            machine = self.cluster.machine(name)
            machine.bytes_max, machine.other_bytes = bytes_max, other_bytes
            options = {"seeds": seeds, "expect_members": len(names), **settings}
            self.members.append(self.cluster.start(machine, **options))
        self.first = self.members[0]
        self.run = self.cluster.run
        self.run(2.0)

    def name(self, key):
        return (atomic_name if self.is_atomic else name_of)(b"", str(key).encode())

    def value(self, key, size=PAGE_BYTES, *, evict=True):
        marks = (b"\0", evictable.VALUE) if self.is_atomic else (b"", evictable.HEADER)
        return (marks[evict] + str(key).encode()).ljust(size, b".")

    def writing(self, key, size=PAGE_BYTES, *, evict=True, ttl_ms=0, level=Consistency.QUORUM):
        names, value = [self.name(key)], self.value(key, size, evict=evict)
        if self.is_atomic:
            return atomic.write(value, names=names, ttl_ms=ttl_ms)
        return m.PutRequest(0, 0, 5000, level, True, False, ttl_ms, names, [value], [])

    def reading(self, key, level=Consistency.QUORUM):
        if self.is_atomic:
            return atomic.read(names=[self.name(key)])
        return m.GetRequest(0, 0, 5000, level, True, [self.name(key)])

    def ask(self, request, via=None):
        """The answer, after the repetitions that the API would make."""
        for _ in range(5):
            reply = self.cluster.ask(via or self.first, request)
            is_failed = type(reply) is m.Failed
            if not is_failed or reply.code not in (m.FailedCode.REGROUP, m.FailedCode.REPEAT):
                break
            if self.is_atomic:
                request = request._replace(again=True)
        return reply

    def put(self, key, size=PAGE_BYTES, via=None, **options):
        reply = self.ask(self.writing(key, size, **options), via)
        assert type(reply) is not m.Failed, reply
        self.run(0.002)

    def fill(self, keys, size=PAGE_BYTES, **options):
        for key in keys:
            self.put(key, size, **options)

    def fill_to_start(self, prefix="old", **options):
        """Write until one more page would begin an eviction. Returns the keys."""
        keys = []
        while self.share() + 1.5 * PAGE_BYTES / BYTES_MAX < START:
            keys.append(f"{prefix}{len(keys)}")
            self.put(keys[-1], **options)
        return keys

    def push(self, prefix="new"):
        """Write just enough for an eviction by any member, and let it end."""
        self.fill(f"{prefix}{n}" for n in range(3 + round(JITTER * FITTING)))
        self.run(0.1)

    def get(self, key, via=None):
        """The value that a read shows, or None."""
        reply = self.ask(self.reading(key), via)
        if self.is_atomic:
            return reply.content or None
        record = reply.records[0]
        return records.latest_value(record, self.first.clock.wall_ms()) if record else None

    def row(self, key):
        return self.first.state.ring.locate(self.name(key))[0]

    def record(self, key, at=None):
        return (at or self.first).engine.get(self.row(key))

    def holds(self, key, at=None):
        """Whether a store has the value. This is no use of it."""
        return b"..." in (self.record(key, at) or b"")

    def kept(self, keys, at=None):
        return [key for key in keys if self.holds(key, at)]

    def share(self, of=None):
        return (of or self.first).bounded.used_share

    def count(self, counter):
        return sum(member.state.counters[counter] for member in self.members)

    def cut_off(self, member):
        others = [it.address for it in self.members if it is not member]
        self.cluster.network.partition([member.address], others)
