"""The messages of read leases and loans in a large ring with many clients, in virtual time.

All clients read the same keys evenly, and nobody writes. A read looks into its client's table. A
miss counts towards a loan as usual, but is not sent, so only leases and loans cause messages. Those
of a member are the ones that it sends and receives. No figure depends on the machine.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from statistics import mean
from typing import Final, cast

from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Event, Received, Send
from dynamokv.protocol.client import ClientNode
from dynamokv.protocol.extensions.leases.holder.holder import RENEWALS
from dynamokv.protocol.extensions.leases.lender.lender import BORROWERS_MAX, REFUSAL_MS
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.messages import loans, read_leases
from dynamokv.wire.schema import TAG_OF

STEP_SECONDS: Final = 0.05

_BY_MODULE: Final = {read_leases.__name__: "leases", loans.__name__: "loans"}
KINDS: Final = {it: _BY_MODULE[it.__module__] for it in TAG_OF if it.__module__ in _BY_MODULE}

LABELS: Final = {
    "busiest": "the busiest member",
    "mean": "the mean member",
    "bound": "the bound",
}

FIGURES: Final = {
    f"borrowers.{kind}.{name}": Figure(kind, label, "messages/s")
    for kind in ("leases", "loans")
    for name, label in LABELS.items()
} | {"borrowers.local": Figure("clients", "reads that are local", "%")}

TARGETS: Final[dict[str, Target]] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each client makes so many `reads` a second. They are measured for `seconds`, after those of
    the `warm-up`."""

    members: int = 30
    clients: int = 300
    partitions: int = 256
    keys: int = 100
    reads: int = 500
    warm_up: int = 6
    seconds: int = 1


FULL: Final = Counts()
QUICK: Final = Counts(members=4, clients=6, partitions=8, keys=20, reads=200, warm_up=4)


async def measure(counts: Counts, results: Results) -> None:
    progress(f"{counts.members} members and {counts.clients} clients")
    for name, value in simulated(counts).items():
        results.add(f"borrowers.{name}", value)


def simulated(counts: Counts) -> dict[str, float]:
    cluster, term = Cluster(memory=True), limits.READ_LEASE_SECONDS
    members = cluster.ring(
        counts.members, partitions=counts.partitions, read_lease=term, read_loans=True
    )
    clients = []
    for number in range(counts.clients):
        clients.append(cluster.client(f"c{number}", members[0].address, read_loans=True))
        cluster.run(1 / counts.clients)
    _read(cluster, clients, counts, counts.warm_up)
    messages = Counter[tuple[Process, str | None]]()

    def count(process: Process, event: Event | None, effects: list[Effect]) -> None:
        for each in (event, *effects):
            if isinstance(each, (Received, Send)):
                messages[process, KINDS.get(type(each.message))] += 1

    cluster.watchers.append(count)
    figures = {"local": 100 * _read(cluster, clients, counts, counts.seconds)}
    # A member holds a lease from each other one, and grants it one. A renewal is two messages.
    for kind, most in {"leases": 2 * (counts.members - 1), "loans": BORROWERS_MAX}.items():
        rates = [messages[member, kind] / counts.seconds for member in members]
        figures[f"{kind}.busiest"], figures[f"{kind}.mean"] = max(rates), mean(rates)
        figures[f"{kind}.bound"] = 2 * most * RENEWALS / term
    # Each further client asks, is refused, and returns the loan, once in each pause.
    figures["loans.bound"] += 3 * max(0, counts.clients - BORROWERS_MAX) / (REFUSAL_MS / 1000)
    return figures


def _read(cluster: Cluster, clients: list[Process], counts: Counts, seconds: int) -> float:
    """Let the clients read for so long. Returns the share of local reads."""
    names = [name_of(b"", b"%d" % number) for number in range(counts.keys)]
    reads = misses = 0
    for _ in range(round(seconds / STEP_SECONDS)):
        for client in clients:
            chosen = cluster.random.choices(names, k=max(1, round(counts.reads * STEP_SECONDS)))
            missed = [name for name in chosen if client.table.get(name) is None]
            borrower = cast(ClientNode, client.core).borrower
            assert borrower is not None
            borrower.demand.note(missed)
            reads, misses = reads + len(chosen), misses + len(missed)
        cluster.run(STEP_SECONDS)
    return 1 - misses / reads
