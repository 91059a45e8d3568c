"""Latency and correctness while members join, leave and are replaced.

A ring starts with three members. Three more join, three leave, and two lose their disks and are
replaced: one after a clean stop, one after SIGKILL. All the time, a client calls in an open loop
and checks every read. Its rate is half of the peak throughput of the largest ring, because more
members on the same cores sustain less. The exit status is 1 if a read was lost or stale.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Final

from benchmarks.harness import calls, stores
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.load import Load, Outcomes, merged
from dynamokv import DistributedKVStore
from dynamokv.limits import PARTITIONS_DEFAULT

BATCH: Final = 1000

GROUP: Final = "a client makes half puts and half gets while the members change"
FIGURES: Final = {
    "elastic.peak": Figure(GROUP, "peak throughput of the largest ring", "ops/s"),
    "elastic.offered": Figure(GROUP, "offered load", "ops/s"),
    "elastic.lost": Figure(GROUP, "reads that found no value", "calls"),
    "elastic.stale": Figure(GROUP, "reads that found an outdated value", "calls"),
}
"""Each phase adds its own figures to these."""

TARGETS: Final = dict.fromkeys(
    ("elastic.lost", "elastic.stale"),
    Target("a quorum read sees every acknowledged write", at_most=0, required=True),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    largest, finding: the members of the ring whose peak is measured, and for how many seconds.
    share: the offered load, as a fraction of the peak.
    steady: the seconds without a change: at the start, after the joins, and at the end.
    """

    keys: int = 200_000
    partitions: int = PARTITIONS_DEFAULT
    largest: int = 6
    finding: float = 5.0
    share: float = 0.5
    steady: float = 20.0
    # The names of the members that change, in this order.
    joining: str = "def"
    leaving: str = "abd"
    stopped: str = "e"
    killed: str = "f"


FULL: Final = Counts()
QUICK: Final = Counts(
    keys=1000,
    partitions=16,
    largest=1,
    finding=0.2,
    share=0.03,
    steady=0.5,
    joining="d",
    leaving="a",
    stopped="",
    killed="b",
)


async def measure(counts: Counts, results: Results) -> None:
    progress("finding the peak throughput of the largest ring")
    async with cluster(counts.largest, partitions=counts.partitions) as ring:
        client = await ring.spawn(_client, ring.seeds, counts.keys)
        peak = await client.run(Load.saturate, counts.finding)
    progress(f"writing {counts.keys:,} keys")
    async with cluster(3, partitions=counts.partitions) as ring:
        client = await ring.spawn(_client, ring.seeds, counts.keys)
        phases = await _change_members(ring, client, counts.share * peak, counts)
        progress("reading every key")
        phases["final_read"] = await client.run(CheckedLoad.read_all)

    total = merged(phases.values())
    results.add("elastic.peak", peak)
    results.add("elastic.offered", counts.share * peak)
    results.add("elastic.lost", total.errors[LostRead.__name__])
    results.add("elastic.stale", total.errors[StaleRead.__name__])
    results.notes += total.error_lines()
    changes = [outcomes for name, outcomes in phases.items() if name.startswith("member_")]
    phases["all_changes"] = merged(changes)
    phases["all_changes"].seconds = sum(outcomes.seconds for outcomes in changes)
    for name, outcomes in phases.items():
        _add_phase(results, name, outcomes, phases["before"].percentile_ms(0.99))


async def _change_members(
    ring: Cluster, client: Child, rate: float, counts: Counts
) -> dict[str, Outcomes]:
    """Make all changes under load, and return the outcomes of each phase."""
    admin, phases = await ring.client_here(), {}

    async def end_phase(name: str, after: float = 0.0) -> None:
        phases[name] = await client.run(Load.end_phase, after)
        while not phases[name].calls:  # A change may take less time than lies between two calls.
            phases[name] = merged((phases[name], await client.run(Load.end_phase, 1 / rate)))
        progress(f"{name.replace('_', ' ')}: {phases[name].seconds:.1f} s")

    await client.run(Load.start_open_loop, rate)
    await end_phase("before", counts.steady)
    for name in counts.joining:
        await ring.join(name)
        await end_phase(f"member_{name}_joins")
    await end_phase("all_joined", counts.steady)
    for name in counts.leaving:
        await admin.leave(ring.addresses[name])
        await ring.stop(name)
        await end_phase(f"member_{name}_leaves")
    for name in counts.stopped + counts.killed:
        kill = name in counts.killed
        await ring.join(f"new-{name}", replace=await ring.stop(name, kill=kill, wipe=True))
        await end_phase(f"member_{name}_{'killed' if kill else 'stopped'}_and_replaced")
    await end_phase("after", counts.steady)
    phases["after"] = merged((phases["after"], await client.run(Load.stop)))
    return phases


def _add_phase(results: Results, phase: str, outcomes: Outcomes, p99_before: float) -> None:
    def add(name: str, label: str, value: float, unit: str) -> None:
        results.figures[f"elastic.{phase}.{name}"] = Figure(phase.replace("_", " "), label, unit)
        results.add(f"elastic.{phase}.{name}", value)

    add("calls", "calls", outcomes.calls, "calls")
    lost, stale = outcomes.errors[LostRead.__name__], outcomes.errors[StaleRead.__name__]
    add("failed", "failed", outcomes.errors.total() - lost - stale, "calls")
    add("lost", "lost", lost, "calls")
    add("stale", "stale", stale, "calls")
    if outcomes.seconds:
        add("seconds", "duration", outcomes.seconds, "s")
    if outcomes.seconds and outcomes.goodput:
        add("p50", "p50", outcomes.percentile_ms(0.5), "ms")
        add("p99", "p99", outcomes.percentile_ms(0.99), "ms")
        add("p99.over_before", "p99 / p99 before", outcomes.percentile_ms(0.99) / p99_before, "x")


class LostRead(Exception):
    """A read found no value for a key that was written."""


class StaleRead(Exception):
    """A read found an older value than was acknowledged before the read began."""


def value_of(version: int) -> bytes:
    """100 bytes that begin with the version."""
    return b"%-100d" % version


class CheckedLoad(Load):
    """Puts of numbered values, and gets that are checked against the acknowledged puts.

    A key has at most one put in flight; another put of that key is made as a get. A failed put may
    still take effect later, so its key is only read from then on.
    """

    def __init__(self, store: DistributedKVStore, keys: int) -> None:
        super().__init__({"put": self.put, "get": self.get}, keys)
        self._store = store
        self._acknowledged = dict.fromkeys(calls.names(keys), 0)
        self._read_only: set[str] = set()

    async def put(self, key: str) -> None:
        if key in self._read_only:
            return await self.get(key)
        self._read_only.add(key)
        await self._store.put(key, value_of(self._acknowledged[key] + 1))
        self._acknowledged[key] += 1
        self._read_only.remove(key)

    async def get(self, key: str) -> None:
        acknowledged = self._acknowledged[key]
        if error := _wrong(key, await self._store.get(key), acknowledged):
            raise error

    async def read_all(self) -> Outcomes:
        """Check every key once."""
        outcomes, keys = Outcomes(), list(self._acknowledged)
        for first in range(0, len(keys), BATCH):
            found = await self._store.batch_get(batch := keys[first : first + BATCH])
            for key in batch:
                acknowledged = self._acknowledged[key]
                if error := found.errors.get(key) or _wrong(key, found.get(key), acknowledged):
                    outcomes.failed(error)
                else:
                    outcomes.goodput[0] += 1
        return outcomes


def _wrong(key: str, value: bytes | None, acknowledged: int) -> Exception | None:
    if value is None:
        return LostRead(f"{key} has no value")
    if int(value) < acknowledged:
        return StaleRead(f"{key} has version {int(value)}, but {acknowledged} was acknowledged")
    return None


@contextlib.asynccontextmanager
async def _client(nodes: Sequence[str], keys: int) -> AsyncIterator[CheckedLoad]:
    async with stores.client(nodes) as store:
        await calls.put_all(store.handle, ((key, value_of(0)) for key in calls.names(keys)))
        yield CheckedLoad(store.handle, keys)
