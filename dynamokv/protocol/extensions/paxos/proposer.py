"""The Paxos proposer of atomic keys: which member coordinates a partition, and this member's
ballots.

As in Multi-Paxos, a proposer keeps one ballot for all keys of a partition, and for as long as it
can. While it does, it knows every value of that ballot, because it stores what it proposes. The
messages of each request are sent by a ``PaxosRound`` (``round.py``).

A ballot is (version of the partition, counter, proposer), in 8 bytes each, and compares as bytes.
The version rises when the partition's *owners* change: its replicas, which are the acceptors.
"""

from __future__ import annotations

from dynamokv.protocol.base.peers import Peers
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.extensions.paxos.acceptor import Acceptor
from dynamokv.protocol.replica.dots import DotSource
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages.atomic import next_ballot


class Proposer:
    """The ballots under which one member proposes. ``acceptor`` is the same member's Paxos
    acceptor, and ``dots.actor`` is the id that makes its ballots unique.
    """

    def __init__(self, acceptor: Acceptor, ring: RingMap, peers: Peers, dots: DotSource) -> None:
        self._acceptor = acceptor
        self._ring = ring
        self._peers = peers
        self._dots = dots
        self._ballots: dict[int, bytes] = {}

    def coordinator(self, partition: int) -> NodeId | None:
        """The distinguished proposer: the first owner that is up. Owners with a full disk come
        last. Requests go to the coordinator, so that proposers seldom compete. Safety does not
        depend on members agreeing on who that is.
        """
        owners = sorted(self._ring.owners[partition], key=self._peers.full.__contains__)
        return next(filter(self._peers.up.__contains__, owners), None)

    def coordinator_of(self, name: bytes) -> NodeId | None:
        """The coordinator of the partition of a key."""
        return self.coordinator(partition_of(self._ring.locate(name)[0]))

    def ballot(self, partition: int) -> bytes:
        """The ballot to propose under. Takes a new one if this member has promised a higher one, or
        the partition has another version."""
        assert self._ring.topology is not None
        version = self._ring.topology.versions[partition]
        ballot = self._ballots.get(partition, b"")
        promised = self._acceptor.promised(partition)
        if ballot < promised or ballot[:8] != version.to_bytes(8):
            ballot = self._ballots[partition] = next_ballot(version, promised, self._dots.actor)
        return ballot

    def is_using(self, partition: int, ballot: bytes) -> bool:
        """Whether this member has taken this ballot, and has neither replaced nor retired it."""
        return self._ballots.get(partition) == ballot

    def on_rival(self, partition: int, ballot: bytes) -> None:
        """Learn of another proposer's ballot, usually by a Nack. This member's next ballot will be
        higher.
        """
        # ``ballot()`` stays above what the local acceptor has promised. Nobody is told of this
        # promise, so it need not be stored.
        self._acceptor.promise(partition, ballot)

    def retire_ballots(self) -> None:
        """Stop using all ballots, because the disk has refused a write. Other owners may hold a
        proposal that this member lacks, and only a Prepare under a new ballot finds it."""
        self._ballots.clear()
