"""Ballots, the Paxos ballots of atomic keys: those that this node has promised, and those under
which it coordinates.

::

    ballot row = the promised ballot, 24 bytes           one row for each partition

Rules:
    - A node that may have lost a promise, or a record that it has accepted, refuses all ballots
      that may have been used so far. A later ballot begins with claims, which find what was
      decided.
    - A node whose disk refuses a write ends its own ballots. Other owners may hold a proposal that
      it lacks.
"""

from __future__ import annotations

from collections.abc import Sequence

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.types import Actor
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored import keys as row_keys


class NodeBallots:
    """The ballots of one node.

    Attributes:
        promised: by partition, the highest promised ballot.
        stored: by partition, the highest one that is durable.
    """

    def __init__(self, reader: Reader) -> None:
        self.promised: dict[int, bytes] = {}
        self.stored: dict[int, bytes] = {}
        self._reader = reader
        self._unknown = 0
        self._own: dict[int, bytes] = {}

    def load(self, bound: int, *, sure: bool) -> None:
        """Read the promises of earlier runs. ``bound``: a hybrid time that no counter has
        reached. ``sure``: the store has lost nothing since the last run."""
        if not sure:
            self._unknown = bound
        rows = self._reader.scan(row_keys.BALLOTS, row_keys.END_OF_BALLOTS)
        try:
            for key, ballot in rows:
                self.promised[row_keys.partition_of(key[len(row_keys.BALLOTS) :])] = ballot
        except StorageError:
            self._unknown = bound
        self.stored = dict(self.promised)

    def promised_in(self, partition: int, version: int) -> bytes:
        """The ballot below which this node refuses requests of a partition, in this version of
        it."""
        promised = self.promised.get(partition, b"")
        if self._unknown:
            return max(promised, atomic.highest_ballot(version, self._unknown))
        return promised

    def doubt(self, bound: int) -> None:
        """This node has lost something that it may have accepted."""
        self._unknown = max(self._unknown, bound)

    @property
    def has_lost_promises(self) -> bool:
        """Whether only ``rows`` keeps a later run from accepting a ballot that this one refuses."""
        return bool(self._unknown)

    def promise(self, partition: int, ballot: bytes) -> list[Row]:
        """Promise a ballot that is not below the last one. Returns the row to write before that is
        answered; none if it is durable already."""
        self.promised[partition] = ballot
        if self.stored.get(partition) == ballot:
            return []
        return [(row_keys.ballot_row(partition), ballot)]

    def rows(self, versions: Sequence[int]) -> list[Row]:
        """The rows of all partitions, which have these versions. They also cover lost promises."""
        return [
            (row_keys.ballot_row(partition), self.promised_in(partition, version) or None)
            for partition, version in enumerate(versions)
        ]

    def own(self, partition: int, version: int, actor: Actor) -> bytes:
        """The ballot under which this node coordinates requests of a partition. A new one begins if
        this node has promised a higher one."""
        own, promised = self._own.get(partition, b""), self.promised_in(partition, version)
        if own < promised or own[:8] != version.to_bytes(8):
            own = self._own[partition] = atomic.next_ballot(version, promised, actor)
        return own

    def is_own(self, partition: int, ballot: bytes) -> bool:
        """Whether this node still coordinates under a ballot."""
        return self._own.get(partition) == ballot

    def end_own(self) -> None:
        """End all own ballots. The next ones are above them."""
        self._own.clear()

    def give_up(self, partition: int, above: bytes) -> None:
        """Another coordinator has this higher ballot. The next own one is above it."""
        self.promised[partition] = max(self.promised.get(partition, b""), above)
