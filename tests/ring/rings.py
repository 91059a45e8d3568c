"""Rings for tests: members with fixed ids, and what is counted about their placement."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from hashlib import sha256
from typing import Any

from dynamokv.ring.legacy.topology import Member, Topology
from dynamokv.types import ClusterId, NodeId

CLUSTER_ID = ClusterId(bytes(range(16)))
CONTEXT_KEY = b"sixteen secrets!"

Owners = tuple[tuple[NodeId, ...], ...]
"""The owners of each partition, the primary first."""


def node_id(number: int, family: int = 0) -> NodeId:
    """An id that looks random and is always the same; another family gives other ids."""
    return NodeId(sha256(b"%d/%d" % (family, number)).digest()[:16])


def member(number: int, zone: str = "", weight: int = 1, family: int = 0) -> Member:
    node = node_id(number, family)
    return Member(node, f"10.0.0.{number}:7401", zone, weight, place=node)


def ring(
    count: int,
    *,
    n: int = 3,
    partitions: int = 256,
    seed: int = 7,
    family: int = 0,
    zone: Callable[[int], str] = lambda number: "",
    weight: Callable[[int], int] = lambda number: 1,
) -> Topology:
    """A settled ring of members 0 to count - 1."""
    members = tuple(member(i, zone(i), weight(i), family) for i in range(count))
    return topology(members, n=n, partitions=partitions, seed=seed)


def topology(
    members: tuple[Member, ...], *, n: int = 3, partitions: int = 256, seed: int = 7
) -> Topology:
    return Topology(
        cluster_id=CLUSTER_ID,
        cluster="test",
        epoch=1,
        partitions=partitions,
        n=n,
        seed=seed,
        context_key=CONTEXT_KEY,
        members=members,
        change=None,
    )


def stored(topology: Topology) -> list[Any]:
    """The row that an earlier release stored."""
    rows = [[*m] if m.place != m.node_id else [*m[:4]] for m in topology.members]
    return [*topology[:7], rows, topology.change]


def replaced(topology: Topology, old: NodeId, new: NodeId) -> Topology:
    """A new member has taken over the place of another, and is the last in join order."""
    kept = tuple(m for m in topology.members if m.node_id != old)
    (gone,) = (m for m in topology.members if m.node_id == old)
    return topology._replace(members=(*kept, gone._replace(node_id=new, address="new:1")))


def copies(owners: Owners) -> Counter[NodeId]:
    """How many partitions each member owns."""
    return Counter(owner for row in owners for owner in row)


def primaries(owners: Owners) -> Counter[NodeId]:
    """How many partitions each member is the primary of."""
    return Counter(row[0] for row in owners)


def digest(owners: Owners) -> str:
    """All owners in a few letters."""
    return sha256(repr(owners).encode()).hexdigest()[:32]
