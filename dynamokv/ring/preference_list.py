"""The preference list of a key (section 4.3 of the Dynamo paper): its owners, and then all other
members, in the order in which they stand in for owners that cannot be reached.

That order comes from rendezvous hashing, seeded with the set of owners, which has three advantages.
Keys with the same owners have the same list, and so can share a request. The stand-ins of different
sets spread over the ring. And a member that comes or goes leaves the order of the others as it is.

While a partition moves, its *next owners* may take writes too. ``owners`` then carries them along
(it is a ``JointOwners``), and ``replicas_of`` lists both.
"""

from __future__ import annotations

from collections.abc import Iterable

from xxhash import xxh3_64_intdigest

from dynamokv.ring.record import replicas_of
from dynamokv.types import NodeId


def fallback_order(members: Iterable[NodeId], owners: tuple[NodeId, ...]) -> list[NodeId]:
    """The members that are neither owners nor next owners, in the order in which they stand in for
    these owners."""
    replicas = replicas_of(owners)
    seed = xxh3_64_intdigest(b"".join(sorted(owners)))
    others = [member for member in members if member not in replicas]
    return sorted(others, key=lambda member: xxh3_64_intdigest(member, seed))


def preference_list(members: Iterable[NodeId], owners: tuple[NodeId, ...]) -> list[NodeId]:
    """The owners, the next owners if the key is moving, and then the fallback members."""
    return [*replicas_of(owners), *fallback_order(members, owners)]
