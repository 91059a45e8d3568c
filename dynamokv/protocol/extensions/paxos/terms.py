"""Terms, the Paxos ballots of atomic keys: those that this node has promised, and those under which
it coordinates.

::

    term row = the promised term, 24 bytes           one row for each partition

Rules:
    - A node that may have lost a promise, or a record that it has accepted, refuses all terms that
      may have been used so far. A later term begins with claims, which find what was decided.
    - A node whose disk refuses a write ends its own terms. Other owners may hold a proposal that it
      lacks.
"""

from __future__ import annotations

from collections.abc import Sequence

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.types import Actor
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored import keys as row_keys


class NodeTerms:
    """The terms of one node.

    Attributes:
        promised: by partition, the highest promised term.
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
        rows = self._reader.scan(row_keys.TERMS, row_keys.END_OF_TERMS)
        try:
            for key, term in rows:
                self.promised[row_keys.partition_of(key[len(row_keys.TERMS) :])] = term
        except StorageError:
            self._unknown = bound
        self.stored = dict(self.promised)

    def promised_in(self, partition: int, version: int) -> bytes:
        """The term below which this node refuses requests of a partition, in this version of it."""
        promised = self.promised.get(partition, b"")
        if self._unknown:
            return max(promised, atomic.highest_term(version, self._unknown))
        return promised

    def doubt(self, bound: int) -> None:
        """This node has lost something that it may have accepted."""
        self._unknown = max(self._unknown, bound)

    @property
    def has_lost_promises(self) -> bool:
        """Whether only ``rows`` keeps a later run from accepting a term that this one refuses."""
        return bool(self._unknown)

    def promise(self, partition: int, term: bytes) -> list[Row]:
        """Promise a term that is not below the last one. Returns the row to write before that is
        answered; none if it is durable already."""
        self.promised[partition] = term
        if self.stored.get(partition) == term:
            return []
        return [(row_keys.term_row(partition), term)]

    def rows(self, versions: Sequence[int]) -> list[Row]:
        """The rows of all partitions, which have these versions. They also cover lost promises."""
        return [
            (row_keys.term_row(partition), self.promised_in(partition, version) or None)
            for partition, version in enumerate(versions)
        ]

    def own(self, partition: int, version: int, actor: Actor) -> bytes:
        """The term under which this node coordinates requests of a partition. A new one begins if
        this node has promised a higher one."""
        own, promised = self._own.get(partition, b""), self.promised_in(partition, version)
        if own < promised or own[:8] != version.to_bytes(8):
            own = self._own[partition] = atomic.next_term(version, promised, actor)
        return own

    def is_own(self, partition: int, term: bytes) -> bool:
        """Whether this node still coordinates under a term."""
        return self._own.get(partition) == term

    def end_own(self) -> None:
        """End all own terms. The next ones are above them."""
        self._own.clear()

    def give_up(self, partition: int, above: bytes) -> None:
        """Another coordinator has this higher term. The next own one is above it."""
        self.promised[partition] = max(self.promised.get(partition, b""), above)
