"""Replication lag: the writes that a coordinator has sent, and an owner has not acknowledged.

A write at ``LOCAL_QUORUM`` is answered before it reaches the other regions, and hints are kept only
for owners that are known to be unreachable. So without this module, nothing would remember a write
that is delayed on a slow link, or is lost when that link breaks. Only rings with several regions
track their writes here, and only in memory.

A write is *sent* until the owner acknowledges it. It is *lost* if it is refused, its link breaks,
or its acknowledgement is overdue. Anti-entropy is then asked to compare the partition with that
owner, and the write is *repairing* until that has succeeded. The anti-entropy scheduler polls
``due_comparisons``, reports success by ``on_compared``, and computes the lag from ``send_times``.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId

OVERDUE_SECONDS: Final = 10.0
"""An acknowledgement is awaited for this long, as is the success of a comparison. An earlier repair
would resend records that are merely delayed on a slow link."""

type Replica = tuple[NodeId, int]
"""An owner and a partition."""


class UnacknowledgedWrites:
    """The unacknowledged writes of one coordinator. Times are its clock's monotonic seconds."""

    def __init__(self, ring: RingMap) -> None:
        self._ring = ring
        # By owner and request id: when a write was sent, and its keys.
        self._sent: dict[tuple[bytes, int], tuple[float, Sequence[bytes]]] = {}
        # For each replica, when its oldest lost write was sent. An entry is in ``_lost`` until its
        # comparison is scheduled, and in ``_repairing`` afterwards.
        self._lost: dict[Replica, float] = {}
        self._repairing: dict[Replica, float] = {}
        self._retry_at = 0.0

    def send_times(self) -> Iterator[tuple[NodeId, float]]:
        """The owners that may lack writes, with the times at which those were sent."""
        for (owner, _id), (sent_at, _keys) in self._sent.items():
            yield NodeId(owner), sent_at
        for (owner, _partition), sent_at in chain(self._lost.items(), self._repairing.items()):
            yield owner, sent_at

    def on_sent(self, owner: bytes, id: int, keys: Sequence[bytes], now: float) -> None:
        self._sent.setdefault((owner, id), (now, keys))

    def on_acknowledged(self, owner: bytes, id: int) -> None:
        self._sent.pop((owner, id), None)

    def on_refused(self, owner: bytes, id: int) -> None:
        self._lose(self._sent.keys() & {(owner, id)})

    def on_peer_down(self, peer: bytes) -> None:
        self._lose([(owner, id) for owner, id in self._sent if owner == peer])

    def on_compared(self, owner: NodeId, partition: int) -> None:
        """A comparison has succeeded: the owner now has every write that this node had when the
        comparison began."""
        self._repairing.pop((owner, partition), None)

    def due_comparisons(
        self, now: float, ready: Container[NodeId], running: Container[Replica]
    ) -> list[Replica]:
        """Return the replicas that have lost writes and are to be compared now, and mark them as
        repairing. A replica waits if its owner is not ``ready``, or its comparison is
        ``running``."""
        self._lose([it for it, (at, _) in self._sent.items() if at + OVERDUE_SECONDS <= now])
        if now >= self._retry_at:
            # A comparison that has neither succeeded nor is running is scheduled again.
            self._retry_at = now + OVERDUE_SECONDS
            for replica in [it for it in self._repairing if it not in running]:
                _keep_oldest(self._lost, replica, self._repairing.pop(replica))
        due: list[Replica] = []
        for replica in [*self._lost]:
            owner, partition = replica
            if owner not in self._ring.other_owners(partition):
                del self._lost[replica]  # The partition moves, and the move compares the copies.
            elif owner in ready and replica not in running:
                # Only a comparison that begins after the loss counts. A running one may have passed
                # the key.
                _keep_oldest(self._repairing, replica, self._lost.pop(replica))
                due.append(replica)
        return due

    def _lose(self, writes: Iterable[tuple[bytes, int]]) -> None:
        for owner, id in writes:
            at, keys = self._sent.pop((owner, id))
            for key in keys:
                _keep_oldest(self._lost, (NodeId(owner), partition_of(key)), at)


def _keep_oldest(times: dict[Replica, float], replica: Replica, at: float) -> None:
    times[replica] = min(at, times.get(replica, at))
