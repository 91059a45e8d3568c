"""A store with the instances that call it: its start, its records, and its turns."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from benchmarks.harness import background, local_reads, revisions, stores
from benchmarks.harness.cluster import Cluster
from benchmarks.harness.network import Network
from benchmarks.workloads.ycsb.peers import PEERS, PeerBinding
from dynamokv import AsyncNode
from dynamokv.bench.child import ROOT, Child, Processes
from dynamokv.bench.load import Load, Outcomes, merged
from dynamokv.bench.ycsb import Binding, RingBinding, YcsbLoad, initial_records, load_posts

INSTANCES: Final = 3
BATCH_RECORDS: Final = 128
"""Records are loaded in batches. A transaction of etcd takes no more than this."""

OURS: Final = "dynamokv"
TITLES: Final = {
    OURS: "dynamokv",
    "revision": "other revision",
    "control": "rings of three",
    "unraised": "with n=3",
    "six": "six members",
    "secret": "with a secret",
} | {name: peer.title for name, peer in PEERS.items()}

Loop = Callable[..., Awaitable[Outcomes]]
"""A method of ``Load`` that generates load for a time."""


@dataclass(frozen=True, slots=True)
class Deployment:
    """A running store.

    Attributes:
        ring: has no members if the store is a peer.
        failures: collects the errors of all turns.
    """

    name: str
    ring: Cluster
    instances: Sequence[Child]
    records: int
    failures: Outcomes

    async def load(self, *, ordered: bool = False) -> None:
        """Write all records, or the ``ordered`` ones of workload E, a share from each instance."""
        job, count = _load_ordered if ordered else _load, len(self.instances)
        shares = {it: slice(n, None, count) for n, it in enumerate(self.instances)}
        await asyncio.gather(*(it.run(job, share, self.records) for it, share in shares.items()))
        await background.wait_until_done(self.ring)

    async def peak(self, workload: str, seconds: float, callers: int) -> Outcomes:
        """Run a closed loop, with this many callers in each instance."""
        return await self._turn(workload, Load.run, seconds, callers)

    async def offer(self, workload: str, seconds: float, rate: float) -> Outcomes:
        """Run an open loop, at this rate of all instances together."""
        return await self._turn(workload, Load.offer, rate / len(self.instances), seconds)

    async def reads(self) -> Counter[str]:
        """The members' local and remote reads so far, for ``local_reads.shares``."""
        return await local_reads.of_children(self.ring.members.values())

    async def _turn(self, workload: str, loop: Loop, *args: float) -> Outcomes:
        jobs = (it.run(_generate, workload, self.records, loop, *args) for it in self.instances)
        outcomes = merged(await asyncio.gather(*jobs))
        self.failures.errors += outcomes.errors
        for error, message in outcomes.examples.items():
            self.failures.examples[error] = f"{message} ({TITLES[self.name]})"
        await background.wait_until_done(self.ring)  # A compaction would slow the next store.
        return outcomes


async def start(
    name: str, parent: Processes, net: Network, revision: str
) -> tuple[Cluster, list[Child]]:
    """Start a store of ``TITLES``, and return its ring and instances. They end with ``parent``."""
    root = parent.enter_context(revisions.unpacked(revision)) if name == "revision" else ROOT
    ring = await parent.enter_async_context(Cluster(root))
    if peer := PEERS.get(name):
        port = await peer.start(ring, net)
        clients = (ring.spawn(peer.connect, port) for _ in range(INSTANCES))
        return ring, await asyncio.gather(*clients)
    hosts = await net.hosts(ring, 6 if name == "six" else INSTANCES)
    members = await asyncio.gather(*(ring.spawn(_member, it, name == "secret") for it in hosts))
    ring.members.update(zip((host["address"] for host in hosts), members, strict=True))
    await members[0].run(MemberBinding.regroup)
    return ring, members[:INSTANCES]


class MemberBinding(RingBinding):
    """The binding of a member, which also loads records."""

    def __init__(self, node: AsyncNode) -> None:
        super().__init__(node)
        self.handle = node

    async def regroup(self) -> None:
        await self.handle.regroup()

    async def insert_all(self, records: Mapping[str, bytes]) -> None:
        (await self.handle.batch_put(records)).raise_for_errors()


@contextlib.asynccontextmanager
async def _member(host: Mapping[str, Any], has_secret: bool) -> AsyncIterator[MemberBinding]:
    settings = {"durability": "fsync", **host, "shared": False}
    if not has_secret:
        del settings["secret_file"]
    async with AsyncNode(config=stores.node_config(settings)) as node:
        yield MemberBinding(node)


async def _load(store: MemberBinding | PeerBinding, share: slice, records: int) -> None:
    left = initial_records(range(records)[share])
    while batch := dict(itertools.islice(left, BATCH_RECORDS)):
        await store.insert_all(batch)


async def _load_ordered(store: Binding, share: slice, records: int) -> None:
    for first in range(0, records, BATCH_RECORDS)[share]:
        await load_posts(store, range(records)[first : first + BATCH_RECORDS])


async def _generate(
    store: Binding, workload: str, records: int, loop: Loop, *args: float
) -> Outcomes:
    return await loop(YcsbLoad(store, workload, records), *args)
