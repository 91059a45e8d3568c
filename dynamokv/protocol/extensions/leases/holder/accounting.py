"""Counts a lease holder's reads and writes, and reports them to its balance at each renewal.

A local read takes a few microseconds, so it has no time for more than incrementing a counter. This
module therefore looks at those counters once per renewal of the leases, and passes on by how much
they have grown. The *balance* (``balance.py``) decides from that whether leases save more than they
cost.
"""

from __future__ import annotations

from collections.abc import Mapping, Sized
from math import ceil
from operator import sub

from dynamokv.protocol.extensions.leases.gate import TableGate
from dynamokv.protocol.extensions.leases.holder import balance
from dynamokv.protocol.extensions.leases.holder.leased_records import LeasedCopies
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple


class Usage(NamedTuple):
    """Counts of reads and writes. A *copy* is a record that the holder may show without a quorum.

    Attributes:
        misses: reads that no copy could answer.
        table_hits: reads that the read table, the cache of copies, has answered.
        other_hits: reads that a copy in the store has answered, and reads by the processes that
            have borrowed copies.
        unsettling: the writes after which a key cannot be read locally for a while. Most of them
            are writes of atomic keys.
    """

    misses: int = 0
    table_hits: int = 0
    other_hits: int = 0
    writes: int = 0
    unsettling: int = 0

    @property
    def has_reads(self) -> bool:
        return bool(self.misses or self.table_hits or self.other_hits)


class Accounting:
    """The counters and the balance of one holder.

    Args:
        renewal_seconds: the time between two renewals.

    Attributes:
        misses, borrowers_reads: the reads that no copy could answer, and the reads that borrowers
            have reported. The holder increments these two counters.
    """

    def __init__(
        self, state: NodeState, gate: TableGate, copies: LeasedCopies, renewal_seconds: float
    ) -> None:
        self.misses = self.borrowers_reads = 0
        self.balance = balance.Balance(state.settings.lease_reads_min)
        self._state = state
        self._table = gate.table
        self._copies = copies
        self._copies_per_renewal = ceil(balance.COPIES_PER_SECOND * renewal_seconds)
        self._reported = Usage()
        # ``_stakes`` is what the distance to other owners adds to the worth of a read and to the
        # cost of a write. It is cached, together with the distances from which it was computed.
        self._stakes = self.balance.stakes
        self._distances_of_stakes: object = None

    def restart(self) -> None:
        """Begin with an empty balance."""
        self.balance = balance.Balance(self._state.settings.lease_reads_min)

    def on_topology_changed(self) -> None:
        self._distances_of_stakes = None

    def report(
        self, partitions_by_others: Mapping[frozenset[NodeId], Sized], grantors: int, now: float
    ) -> Usage:
        """Tell the balance of the reads and writes since the last renewal, and return them.

        Args:
            partitions_by_others: the holder's partitions, grouped by their other owners.
            grantors: how many owners the holder has asked to renew a lease.
        """
        copies = self._copies
        total = Usage(
            misses=self.misses,
            table_hits=self._table.hits,
            other_hits=copies.store_reads + self.borrowers_reads,
            writes=copies.writes,
            unsettling=copies.unsettling,
        )
        new = Usage(*map(sub, total, self._reported))
        self._reported = total
        trips = self._state.round_trips
        if trips.distances is not self._distances_of_stakes:
            self._stakes = balance.stakes_of(trips, self._state.ring, partitions_by_others)
            self._distances_of_stakes = trips.distances
        self.balance.stakes = self._stakes
        if copies.partitions:  # some partitions have their leases
            self.balance.count(new.table_hits + new.other_hits, new.writes, grantors, now)
            earned = copies.allowance + new.table_hits
        else:
            # Estimate what leases would have saved. Subtract one read for each atomic write,
            # because the first read after such a write needs a quorum even with leases.
            self.balance.estimate(new.misses + new.other_hits - new.unsettling, new.writes, now)
            earned = 0
        # ``allowance`` is a token bucket, which limits the new keys in the read table. With leases,
        # it keeps its tokens and earns one for each hit in the table. Each renewal adds some more.
        copies.allowance = min(earned + self._copies_per_renewal, balance.COPIES_AT_ONCE)
        return new
