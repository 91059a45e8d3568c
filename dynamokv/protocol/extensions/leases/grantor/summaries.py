"""Summaries of an owner's partitions, which the holder of a read lease compares with its own.

A holder may read a branch of a Merkle tree from its own store once all owners have the same hash
for it. For atomic keys, it also has to know that no Paxos proposal under way can replace them. So
a summary has these fields, each a list with one entry for each partition:

    branches    the hash of each branch; empty if this owner's data cannot be trusted now
    busy        a bit for each branch whose hash proves nothing, because a key of it is changing
    decided     a bit for each branch whose atomic values this owner knows to be chosen
    ballots     the Paxos ballot that this owner has promised; empty for none
    promised    how firmly: ``IN_MEMORY``, ``DURABLE``, or ``IN_USE`` (durable, and this owner
                proposes under it)

If the owners have promised different ballots, the holder asks the partition's coordinator to make
them all promise the same ballot (``take_ballots``). Only the coordinator, which proposes the
partition's writes anyway, takes a ballot. So a comparison never interrupts a proposer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from dynamokv.merkle.tree import branch_of
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.extensions.leases.holder.settled import ALL_BRANCHES, SettledKeys
from dynamokv.protocol.extensions.paxos.acceptor import Acceptor
from dynamokv.protocol.extensions.paxos.proposer import Proposer
from dynamokv.protocol.replica.trees import MerkleTrees
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages.read_leases import PromiseBallots, Promised, StoreSummary, TakeBallots

_NO_BALLOT: Final = b"", Promised.IN_USE
"""What an owner reports if it has promised no ballot. It counts as ``IN_USE``, so that the
comparison succeeds if no owner has a ballot. That is safe, because nothing can be proposed then."""


class Summaries:
    """Makes the summaries of one owner.

    Args:
        settled: what this owner has found out by its own comparisons, if it is a holder too.
    """

    def __init__(
        self,
        ring: RingMap,
        trees: MerkleTrees,
        acceptor: Acceptor,
        proposer: Proposer,
        settled: SettledKeys,
    ) -> None:
        self._ring = ring
        self._trees = trees
        self._acceptor = acceptor
        self._proposer = proposer
        self._settled = settled

    def summary_of(
        self,
        id: int,
        partitions: list[int],
        *,
        changing_keys: Iterable[bytes],
        proves_nothing: Callable[[int], object],
    ) -> StoreSummary:
        """The answer to the question with this id.

        Args:
            changing_keys: the rows that are being written, or recalled from borrowers.
            proves_nothing: true for a partition of which this owner's copy cannot be trusted now.
        """
        summary = StoreSummary(id=id, branches=[], busy=[], decided=[], ballots=[], promised=[])
        busy = self._branches_with(changing_keys, partitions)
        # A key in ``unsettled`` may have a newer Paxos proposal, so its branch is not reported as
        # decided.
        unsettled = self._branches_with(self._settled.unsettled, partitions)
        for partition in partitions:
            tree = self._trees.tree(partition)
            if proves_nothing(partition):
                tree = None
            ballot, promised = self._promise(partition)
            summary.branches.append(b"" if tree is None else tree.branches())
            summary.busy.append(ALL_BRANCHES if tree is None else busy[partition])
            summary.decided.append(self._settled.decided.get(partition, 0) & ~unsettled[partition])
            summary.ballots.append(ballot)
            summary.promised.append(promised)
        return summary

    def _branches_with(self, keys: Iterable[bytes], partitions: Iterable[int]) -> dict[int, int]:
        """For each of these partitions, a bit for each branch that has one of the keys."""
        found = dict.fromkeys(partitions, 0)
        for key in keys:
            if (partition := partition_of(key)) in found:
                found[partition] |= 1 << branch_of(key, self._trees.seed)
        return found

    def _promise(self, partition: int) -> tuple[bytes, int]:
        """The promised ballot, and how firmly it is promised."""
        ballot = self._acceptor.promised(partition)
        # A ballot begins with the version of its partition, in 8 bytes. A ballot of an earlier
        # version counts as no ballot, because requests with it are refused anyway.
        if ballot[:8] < self._ring.record.versions[partition].to_bytes(8):
            return _NO_BALLOT
        if ballot != self._acceptor.durable.get(partition):
            return ballot, Promised.IN_MEMORY
        is_in_use = self._proposer.is_using(partition, ballot)
        return ballot, Promised.IN_USE if is_in_use else Promised.DURABLE

    def take_ballots(self, message: TakeBallots) -> list[Effect]:
        """As the coordinator of the message's partitions, have all their owners promise a ballot
        of this member. The holder sees the result in later summaries."""
        own = dict[int, bytes]()
        by_owner = dict[NodeId, dict[int, bytes]]()
        for partition, highest in zip(message.partitions, message.ballots, strict=True):
            self._proposer.on_rival(partition, highest)  # so the own ballot is not below it
            own[partition] = self._proposer.ballot(partition)
            for owner in self._ring.other_owners(partition):
                by_owner.setdefault(owner, {})[partition] = own[partition]
        requests = [
            Send(owner, PromiseBallots(self._ring.epoch, [*ballots], [*ballots.values()]))
            for owner, ballots in by_owner.items()
        ]
        return self._acceptor.promise_all(own.items()) + requests
