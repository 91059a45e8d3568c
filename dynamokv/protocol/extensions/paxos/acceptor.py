"""The Paxos acceptor of atomic keys: the ballots that this member has promised.

An atomic key is a register that its *owners* (replicas) decide by Paxos. A promise covers all keys
of a partition, and is stored in one row. Accepted values are not kept here: they are ordinary
records, which ``acceptor_requests.py`` reads and writes.

A ballot is (version of the partition, counter, proposer), encoded so that ballots compare as bytes.
The version rises when the owners of the partition change.

Paxos assumes that an acceptor forgets nothing. A member that may have lost a promise or an accepted
value therefore refuses all ballots that may have been used so far. That forces every proposer to
take a new ballot and to run Prepare again, which finds what was chosen.
"""

from __future__ import annotations

from collections.abc import Iterable

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.protocol.base.effects import Effect, PromisesStored, Write
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.records.keys import BALLOTS, END_OF_BALLOTS, ballot_row, partition_of
from dynamokv.wire.messages.atomic import highest_ballot


class Acceptor:
    """The promises of one member.

    Attributes:
        durable: for each partition, the highest promised ballot that is on the disk.
        refused_counter: after a possible loss of data, all ballots up to this counter are refused.
            It is 0 if no loss is suspected.
    """

    def __init__(self, reader: Reader, ring: RingMap) -> None:
        self._reader = reader
        self._ring = ring
        self._promised: dict[int, bytes] = {}
        self.durable: dict[int, bytes] = {}
        self.refused_counter = 0

    def load(self, unused_counter: int, *, is_intact: bool) -> None:
        """At startup, read the stored promises. ``is_intact`` says that the store has lost nothing.
        If the store may have lost data, this calls ``on_data_loss(unused_counter)``."""
        rows = self._reader.scan(BALLOTS, END_OF_BALLOTS)
        try:
            for key, ballot in rows:
                self._promised[partition_of(key.removeprefix(BALLOTS))] = ballot
        except StorageError:
            is_intact = False
        self.durable = dict(self._promised)
        if not is_intact:
            self.on_data_loss(unused_counter)

    def on_data_loss(self, unused_counter: int) -> None:
        """Refuse every ballot that may have been used so far. ``unused_counter`` has to be above
        all their counters. Callers pass a timestamp of the hybrid logical clock."""
        self.refused_counter = max(self.refused_counter, unused_counter)

    def promised(self, partition: int) -> bytes:
        """The ballot below which requests for a partition are refused; ``b""`` if none is."""
        promised = self._promised.get(partition, b"")
        if not self.refused_counter:
            return promised
        version = self._ring.record.versions[partition]
        return max(promised, highest_ballot(version, self.refused_counter))

    def promise(self, partition: int, ballot: bytes) -> list[Row]:
        """Refuse lower ballots from now on. Returns the row that has to be durable before the
        proposer gets the promise. The list is empty if the promise is durable already."""
        self._promised[partition] = max(ballot, self._promised.get(partition, b""))
        return [] if self.durable.get(partition) == ballot else [(ballot_row(partition), ballot)]

    def promise_all(self, ballots: Iterable[tuple[int, bytes]]) -> list[Effect]:
        """Promise and store the ballots of several partitions, except those that are too low.
        Unlike a Prepare, this sends no answer. Its caller, the read-lease mechanism, looks at
        ``durable`` later."""
        new = {it: ballot for it, ballot in ballots if ballot >= self.promised(it)}
        rows = [row for it, ballot in new.items() for row in self.promise(it, ballot)]
        return [Write(self._reader.stage(rows), PromisesStored(new))] if rows else []

    def on_stored(self, ballots: dict[int, bytes]) -> list[Effect]:
        """Note that the promises of these ballots, by partition, have reached the disk."""
        self.durable.update(ballots)
        return []

    def rows(self) -> list[Row]:
        """The promise of each partition, as rows for the caller to store. The rows include the
        effect of ``refused_counter``, so the ballots that it refuses stay refused after a clean
        restart."""
        return [(ballot_row(it), self.promised(it) or None) for it in range(len(self._ring.owners))]
