"""Whether a holder's read leases pay: the reads that they save, against what they cost.

The holder reports its reads and writes at each renewal, and asks for leases while ``pays`` is true.
The unit is a quorum read in a local network that was not made. A write costs a part of that,
because it waits for the slowest holder, and so does a renewal. Between far members, a read is worth
the time that it would take, and a write costs a part of the time by which this holder may delay it.

Without leases, the holder calls ``estimate``, which sums what they would have saved. Once that
reaches ``least``, they begin with the credit ``ADVANCE``. With leases it calls ``count``, and they
end when the credit is used up. A *hit* is a read that they have saved.
"""

from __future__ import annotations

from collections.abc import Mapping, Sized
from typing import Final

from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

UNIT_SECONDS: Final = 0.001
"""About what a quorum read takes in a local network."""

COST: Final = 0.25
"""Of a renewal, and of each unit of time by which a far holder delays a write."""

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
"""The token bucket of new keys in the table. Reads of keys that are never read again must not each
pay for one, and displace the others. Each hit in the table earns another."""


class Stakes(NamedTuple):
    """What distance adds to the worth of a read and to the cost of a write, in units."""

    read: float = 0.0
    write: float = 0.0


def stakes_of(state: ProcessState, shares: Mapping[frozenset[NodeId], Sized]) -> Stakes:
    """The average over a holder's partitions. ``shares`` has these by their other owners.
    ``trips.distances`` has the round trips to the far members only, in seconds."""
    trips = state.round_trips
    partitions = sum(map(len, shares.values()))
    if not (trips.distances and partitions and state.ring.topology):
        return Stakes()
    places = {it.node_id: (it.region, it.zone) for it in state.ring.topology.members}
    read = write = 0.0
    for others, shared in shares.items():
        saved = trips.to_majority([state.node_id, *others])
        far = [places[it] for it in others if it in trips.distances]
        # A write waits for its majority anyway, so this holder adds only the rest of the longest
        # round trip. But if a majority is in one far place, writes there would not wait at all.
        is_gathered = 2 * max(map(far.count, far), default=0) > len(others) + 1
        delay = max([trips.distances.get(it, 0.0) for it in others], default=0.0)
        read += len(shared) * saved
        write += len(shared) * (delay if is_gathered else delay - saved)
    return Stakes(read / partitions / UNIT_SECONDS, COST * write / partitions / UNIT_SECONDS)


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
        self.deficit = self._amount = self._paused_until = 0.0
        self._pause = PAUSE_SECONDS[0]

    def estimate(self, reads: int, writes: int, now: float) -> None:
        """Account for a time without leases, as if each read could have been saved."""
        gain = reads - writes * TRIAL_COST + self._by_distance(reads, writes)
        self._add(gain)
        if self._amount <= 0:
            self.pays = False
            self._amount = 0.0
        elif not self.pays and self._amount >= self._least and now >= self._paused_until:
            self.pays = True
            self._amount = ADVANCE
        self.deficit = 0.0 if self.pays else self.deficit * DEFICIT_DECAY - gain

    def count(self, hits: int, writes: int, renewals: int, now: float) -> None:
        """Account for a time with leases."""
        self._add(hits - writes * WRITE_COST - renewals * COST + self._by_distance(hits, writes))
        if self._amount >= 2 * ADVANCE:
            self._pause = PAUSE_SECONDS[0]
        elif self._amount < 0:
            self.pays = False
            self._amount = 0.0
            self._paused_until = now + self._pause
            self._pause = min(2 * self._pause, PAUSE_SECONDS[1])

    def _by_distance(self, reads: int, writes: int) -> float:
        return reads * self.stakes.read - writes * self.stakes.write

    def _add(self, amount: float) -> None:
        self._amount = min(self._amount + amount, SAVINGS_MAX)
