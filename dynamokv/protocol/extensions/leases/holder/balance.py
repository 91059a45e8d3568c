"""Decides whether a holder's read leases *pay*: whether they save more time than they cost.

A lease makes reads local, but every write has to wait for its holder. A member that mostly writes
would only lose by holding leases. So the holder reports its reads and writes at each renewal, and
asks for leases only while ``pays`` is true.

The account is kept in *units*. One unit is the time of a quorum read in a local network.

- A *hit*, which is a read that a lease has made local, earns one unit. If a majority of the owners
  is far away, the hit also earns the time of the round trip to that majority.
- A write costs a fraction of a unit, because it waits for the slowest holder. If this holder is far
  away, the write also costs a fraction of the time by which the holder may delay it.
- A renewal costs a fraction of a unit.

Without leases, the holder calls ``estimate``, which sums up what leases would have saved. Once that
sum reaches ``least``, leases begin, with ``ADVANCE`` as their credit. With leases, the holder calls
``count``, and the leases end when the credit is used up.
"""

from __future__ import annotations

from collections.abc import Mapping, Sized
from typing import Final

from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.overload.round_trips import RoundTrips
from dynamokv.types import NodeId
from dynamokv.util.backoff import Backoff
from dynamokv.util.classes import NamedTuple

UNIT_SECONDS: Final = 0.001
"""About what a quorum read takes in a local network."""

RENEWAL_COST: Final = 0.25
"""The cost of asking one owner to renew its lease."""

DELAY_COST: Final = 0.25
"""The cost of each unit of time by which a far holder delays a write."""

WRITE_COST: Final = 1 / 8
TRIAL_COST: Final = 1 / 5
"""The cost of a write by any member. ``WRITE_COST`` applies while leases are held, and
``TRIAL_COST`` in the estimate before they begin. The gap between the two keeps leases from
beginning and ending all the time. Both are below 1/3, so that leases pay for three members that
each write as often as they read. Each such member sees three writes for each of its own reads."""

ADVANCE: Final = 500.0
"""The credit with which leases begin. It covers their cost until the first hits come."""

SAVINGS_MAX: Final = 5000.0
"""The most credit that hits can build up, to pay for a later burst of writes, for example."""

DEFICIT_DECAY: Final = 3 / 4
"""Each call of ``estimate`` multiplies ``Balance.deficit`` by this factor, so that the deficit
reflects about the last lease time."""

PAUSE_SECONDS: Final = (1.0, 16.0)
"""The least and the most time without leases, after they have cost more than they saved."""


COPIES_PER_SECOND: Final = 1000
COPIES_AT_ONCE: Final = 4096
"""The rate and the size of the token bucket by which the holder limits new keys in the read table,
its cache of records. Without the limit, keys that are never read again would each be copied into
the table, and displace other keys. Each hit in the table earns a further token."""


class Stakes(NamedTuple):
    """What distance adds to the worth of a read and to the cost of a write, in units."""

    read: float = 0.0
    write: float = 0.0


def stakes_of(
    trips: RoundTrips, ring: RingMap, partitions_by_others: Mapping[frozenset[NodeId], Sized]
) -> Stakes:
    """The stakes of a holder, averaged over its partitions. ``partitions_by_others`` groups these
    partitions by their other owners."""
    partitions = sum(map(len, partitions_by_others.values()))
    if not (trips.distances and partitions and ring.topology):  # only far members have a distance
        return Stakes()
    places = {it.node_id: (it.region, it.zone) for it in ring.topology.members}
    read = write = 0.0
    for others, shared in partitions_by_others.items():
        saved = trips.to_majority([ring.node_id, *others])
        far = [places[it] for it in others if it in trips.distances]
        # A write waits for a majority anyway, so this holder delays it only by the longest round
        # trip less the round trip to a majority. But if a majority of the owners is in one distant
        # place, writes there need no long round trip without this holder, so the whole trip counts.
        most_in_one_place = max(map(far.count, far), default=0)
        has_far_majority = 2 * most_in_one_place > len(others) + 1
        delay = max([trips.distances.get(it, 0.0) for it in others], default=0.0)
        read += len(shared) * saved
        write += len(shared) * (delay if has_far_majority else delay - saved)
    return Stakes(read / partitions / UNIT_SECONDS, DELAY_COST * write / partitions / UNIT_SECONDS)


class Balance:
    """The account of one holder.

    Args:
        least: what leases would have had to save before they begin.

    Attributes:
        pays: leases are worth asking for.
        deficit: by how much recent writes have outweighed reads, while leases do not pay.
        stakes: what distance adds to reads and writes. The holder keeps it up to date.
    """

    def __init__(self, least: float) -> None:
        self.pays = False
        self.stakes = Stakes()
        self._least = least
        self.deficit = self._credit = self._paused_until = 0.0
        self._backoff = Backoff(*PAUSE_SECONDS)

    def estimate(self, reads: int, writes: int, now: float) -> None:
        """Account for a time without leases, as if each read could have been saved."""
        gain = reads - writes * TRIAL_COST + self._by_distance(reads, writes)
        self._add(gain)
        if self._credit <= 0:
            self.pays = False
            self._credit = 0.0
        elif not self.pays and self._credit >= self._least and now >= self._paused_until:
            self.pays = True
            self._credit = ADVANCE
        self.deficit = 0.0 if self.pays else self.deficit * DEFICIT_DECAY - gain

    def count(self, hits: int, writes: int, renewals: int, now: float) -> None:
        """Account for a time with leases."""
        self._add(
            hits - writes * WRITE_COST - renewals * RENEWAL_COST + self._by_distance(hits, writes)
        )
        if self._credit >= 2 * ADVANCE:
            self._backoff.reset()
        elif self._credit < 0:
            self.pays = False
            self._credit = 0.0
            self._paused_until = now + self._backoff.take()

    def _by_distance(self, reads: int, writes: int) -> float:
        return reads * self.stakes.read - writes * self.stakes.write

    def _add(self, amount: float) -> None:
        self._credit = min(self._credit + amount, SAVINGS_MAX)
