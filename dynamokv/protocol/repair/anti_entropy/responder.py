"""Anti-entropy, answering side: serves a member that compares its Merkle tree with this one's.

The peer descends from the root (``CompareRoot``) to the leaves (``CompareLeaves``), which are
answered at once from the tree in memory. It then asks about the keys under the leaves that differ
(``CompareKeys``). That takes a *listing*, a scan of the store, which the scheduler advances in
bounded pieces by calling ``step``.

No state is kept between questions. If one is dropped or its answer is lost, the peer repeats it.
"""

from __future__ import annotations

import math
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.merkle import messages as merkle
from dynamokv.merkle.exchange import Listing, answer
from dynamokv.merkle.tree import BRANCH_BYTES, FAN_OUT
from dynamokv.protocol.base.effects import Effect, Send, refuse
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.anti_entropy.exchange import PartitionReader
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.damage import UNREADABLE
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import RefusedReason
from dynamokv.wire.stored import record as records

ALL_DIFFER: Final = b"\xff" * BRANCH_BYTES

_TASK: Final = "exchanges of peers"


class _Job(NamedTuple):
    """A listing in progress."""

    listing: Listing
    reading: PartitionReader


class ExchangeResponder:
    """Answers the exchange questions that reach one node.

    Attributes:
        due: when ``step`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.due = math.inf
        self._jobs: dict[tuple[bytes, int], _Job] = {}

    def on_question(self, peer: bytes, question: merkle.Question) -> list[Effect]:
        """Answer a question about hashes at once; queue a listing of keys."""
        state = self.state
        trees, partition = state.trees, question.partition
        tree, damaged = trees.tree(partition), partition in trees.unreadable
        known = damaged or tree is not None
        if type(question) is merkle.CompareRoot and damaged:
            # A damaged partition has no tree. Answer only a peer whose copy is damaged too, which
            # it shows by this special root. From any other, this node fetches in its own exchange.
            known = question.root == UNREADABLE
        # After a refusal for lack of a tree, this node starts the comparison itself once it has
        # one.
        if not known or not state.ring.is_member(peer):
            return refuse(
                peer,
                question.id,
                RefusedReason.NOT_READY,
                "this member has not built the partition's Merkle tree yet",
            )
        try:
            if not isinstance(question, merkle.CompareKeys):
                found = _all_differs(question) if tree is None else answer(tree, question)
                return [Send(peer, found)]
            listing = Listing(question, trees.seed, records.digest)
        except ValueError:
            state.counters["poison_questions"] += 1
            return []
        if len(self._jobs) < limits.EXCHANGE_LISTINGS_MAX:
            job = _Job(listing, PartitionReader(state, _TASK, partition, damaged=damaged))
            self._jobs.setdefault((peer, question.id), job)
            self.due = min(self.due, state.clock.monotonic())
        return []

    def on_roots(self, peer: bytes, question: merkle.CompareRoots) -> list[Effect]:
        """Tell a member which of many partitions have equal roots. Those in which this node may
        have lost acknowledged writes are left out: to equal such a copy proves nothing."""
        state, trees = self.state, self.state.trees
        if not self.state.ring.is_member(peer):
            return []
        pairs = zip(question.partitions, question.roots, strict=False)
        equal = (p for p, root in pairs if trees.root(p) == root)
        same = [p for p in equal if not state.health.why_not(eligibility.COMPARE, (p,))]
        return [Send(peer, merkle.SameRoots(question.id, same))]

    def forget(self, peer: bytes) -> None:
        """Drop the listings for a peer that no longer waits for them."""
        self._jobs = {at: job for at, job in self._jobs.items() if at[0] != peer}

    def step(self, now: float) -> list[Effect]:
        """Read the next rows for the listings, the oldest one first."""
        effects, left = list[Effect](), limits.TREE_STEP_ROWS
        rate = self.state.load.background_rate
        while left > 0 and self._jobs and not rate.is_resting(now, _TASK):
            left -= limits.TREE_BEGIN_ROWS
            (peer, id), (listing, reading) = at, _ = next(iter(self._jobs.items()))
            try:
                rows, following = reading.piece(listing.start, max(1, left))
                found = listing.on_rows(rows, following)
            except StorageError as error:
                self.state.health.on_failed_read([reading.partition])
                del self._jobs[at]
                return effects + refuse(peer, id, RefusedReason.STORAGE, str(error))
            left -= reading.cost
            if found is not None:
                del self._jobs[at]
                effects.append(Send(peer, found))
        if not self._jobs:
            self.due = math.inf
        return effects


def _all_differs(
    question: merkle.CompareRoot | merkle.CompareLeaves,
) -> merkle.Branches | merkle.Differing:
    """The answer if neither side can read its whole partition: everything differs, so that both
    sides list the rows that they can read."""
    if isinstance(question, merkle.CompareRoot):
        return merkle.Branches(question.id, ALL_DIFFER)
    firsts = (branch * FAN_OUT for branch in question.branches)
    return merkle.Differing(
        question.id, [leaf for first in firsts for leaf in range(first, first + FAN_OUT)]
    )
