"""Whether a holder's read leases pay: the reads that they save, against what they cost.

A lease makes reads local, but every write has to wait for its holder. A member that mostly writes
would only lose by holding leases. So the holder reports its reads and writes at each renewal, and
asks for leases only while ``pays`` is true.

The account is kept in *units*: one is what a quorum read takes in a local network.

- A read that a lease has saved earns one unit, plus the time to a majority if that is far.
- A write costs a part of a unit, because it waits for the slowest holder. If this holder is far,
  it also costs a part of the time by which the holder may delay it.
- A renewal costs a part of a unit.

Without leases, the holder calls ``estimate``, which sums what they would have saved. Once that
reaches ``least``, they begin with the credit ``ADVANCE``. With leases it calls ``count``, and they
end when the credit is used up. A *hit* is a read that they have saved.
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
"""The cost of a write by any member: with leases, and in the estimate before they begin. The gap
keeps them from flapping. Both are below 1/3, so that leases pay for three members that each write
as often as they read, and so see three writes for each own read."""

ADVANCE: Final = 500.0
"""What leases may cost before the first copies are hit."""

SAVINGS_MAX: Final = 5000.0
"""What earlier hits may pay for, such as a burst of writes."""

DEFICIT_DECAY: Final = 3 / 4
"""The share of the deficit that each estimate keeps, so that it covers about one lease time."""

PAUSE_SECONDS: Final = (1.0, 16.0)
"""The least and the most time without leases, after they have cost more than they saved."""


COPIES_PER_SECOND: Final = 1000
COPIES_AT_ONCE: Final = 4096
"""The rate and the size of the token bucket by which the holder limits new keys in the read table.
Otherwise keys that are never read again would each cost a copy, and displace the others. Each hit
in the table earns a further token."""


class Stakes(NamedTuple):
    """What distance adds to the worth of a read and to the cost of a write, in units."""

    read: float = 0.0
    write: float = 0.0


def stakes_of(
    trips: RoundTrips, ring: RingMap, partitions_by_others: Mapping[frozenset[NodeId], Sized]
) -> Stakes:
    """The average over a holder's partitions, which are given by their other owners."""
    partitions = sum(map(len, partitions_by_others.values()))
    if not (trips.distances and partitions and ring.topology):  # only far members have a distance
        return Stakes()
    places = {it.node_id: (it.region, it.zone) for it in ring.topology.members}
    read = write = 0.0
    for others, shared in partitions_by_others.items():
        saved = trips.to_majority([ring.node_id, *others])
        far = [places[it] for it in others if it in trips.distances]
        # A write waits for its majority anyway, so this holder adds only the rest of the longest
        # round trip. But if a majority is in one far place, writes there would not wait at all.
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
        stakes: the weights of reads and writes; its holder keeps them current.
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
