"""A holder of read leases compares its store with the other owners', so that it may read it.

A lease only says that the holder misses no write from now on. So with each new lease, it asks its
grantors for a *summary* of their Merkle trees, with a hash for each *branch* (a 32nd of a
partition). One round trip compares many partitions, and reads no row. A *pass* compares all that
are in doubt. It ends under any load, because a branch that differs is left to a later pass. Until
then, quorums read its keys.

A summary has, for each partition asked, the hashes of its ``branches``, bit masks of the ``busy``
ones (being written) and the ``decided`` ones, and the promised Paxos ballot. ``have_one_ballot``
says that all owners have durably promised the same one, and that its proposer still uses it. No
other proposal can then succeed. ``TakeBallots`` asks an owner to bring that about, with a ballot
that is not below the given one; a later pass finds the result.

The results go to ``settled``, the holder's knowledge of its store, by ``on_compared``. A partition
``is_complete`` there if all its branches are current and decided; "in doubt" here only means that
they are not. ``settled.unsettled`` has the single keys that cannot be read locally, each with the
time since when, and ``prune`` keeps their number bounded. ``settled.losses`` rises whenever the
holder loses knowledge, which voids the pass.

Rules:
    - A branch that equals that of each grantor is *current*: it has every acknowledged write. That
      holds only if the holder has lost no knowledge since it asked, such as by a gap in its leases.
    - Atomic keys also need it to be *decided*: no Paxos proposal under way can replace its values.
      That is so if a grantor knows it, or if all owners take part and have promised the same
      ballot. Otherwise the partition's first owner is asked to make them promise one.
    - Passes also settle single keys: those of missed writes, and atomic ones of which the holder
      was never told that their write has ended. If nothing is in doubt, they send nothing.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from dynamokv.merkle.tree import differing
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.extensions.leases.grantor.summaries import (
    have_one_ballot,
    summary_of,
    take_ballots,
)
from dynamokv.protocol.extensions.leases.holder.settled import ALL_BRANCHES, UNSETTLED_MAX
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.messages.read_leases import AskSummary, StoreSummary, TakeBallots

PARTITIONS_AT_ONCE: Final = 64
"""Of one question. Their summary takes about a millisecond."""

QUESTIONS_AT_ONCE: Final = 4
"""Of one step, for an only owner, which waits for nobody."""

PAUSE_LEASES: Final = (1 / 8, 16)
"""The least and the most lease times between two passes. The pause doubles with each, until
knowledge is lost."""


class _OpenQuestion(NamedTuple):
    """An ``AskSummary`` under way. ``summaries`` has the answers so far, and the own one."""

    id: int
    began: float
    partitions: list[int]
    grantors: frozenset[NodeId]
    summaries: dict[bytes, StoreSummary]


class Comparisons:
    """The comparisons of one holder, one at a time."""

    def __init__(self, state: ExtendedState) -> None:
        self._state = state
        self._settled = state.leases.copies.settled
        self._queue: deque[tuple[frozenset[NodeId], list[int]]] = deque()
        self._question: _OpenQuestion | None = None
        self._losses = -1
        self._pause = self._next_pass = 0.0

    def tick(self, now: float) -> list[Effect]:
        """Begin a pass, or go on with one. Call it with each renewal."""
        settled = self._settled
        lease_seconds = self._state.settings.read_lease
        if len(settled.unsettled) > UNSETTLED_MAX:
            settled.prune()
        if self._losses != settled.losses:
            self._losses = settled.losses
            self._question = None
            self._pause = PAUSE_LEASES[0]
            self._next_pass = now
            self._queue.clear()
        if self._question is not None and now < self._question.began + lease_seconds:
            return []
        if not self._queue and now >= self._next_pass and self._state.leases.leased:
            self._next_pass = now + self._pause * lease_seconds
            self._pause = min(2 * self._pause, PAUSE_LEASES[1])
            self._plan(now - lease_seconds)
        return self._ask(now)

    def _plan(self, overdue: float) -> None:
        """Queue the partitions with a branch in doubt, or a key in doubt since before that time."""
        state = self._state
        settled = self._settled
        settled.prune()
        lingering = {partition_of(key) for key, it in settled.unsettled.items() if it < overdue}
        # ``copies.partitions`` have their leases, though perhaps ``without`` some absent owners.
        absent = {state.node_id, *state.leases.copies.without}
        groups: dict[frozenset[NodeId], list[int]] = {}
        for partition in sorted(state.leases.copies.partitions):
            if partition in lingering or not settled.is_complete(partition):
                present = frozenset(state.ring.owners[partition]) - absent
                groups.setdefault(present, []).append(partition)
        for grantors, partitions in groups.items():
            if all(state.features.supports(it, Feature.SUMMARIES) for it in grantors):
                for at in range(0, len(partitions), PARTITIONS_AT_ONCE):
                    self._queue.append((grantors, partitions[at : at + PARTITIONS_AT_ONCE]))

    def _ask(self, now: float) -> list[Effect]:
        """Send the next question. Partitions without other owners are concluded at once."""
        state = self._state
        self._question = None
        for _ in range(min(len(self._queue), QUESTIONS_AT_ONCE)):
            (grantors, partitions) = self._queue.popleft()
            id = state.new_id()
            own = summary_of(state, id, partitions)
            question = _OpenQuestion(id, now, partitions, grantors, {state.node_id: own})
            if grantors:
                self._question = question
                ask = AskSummary(id, state.ring.epoch, partitions)
                return [Send(it, ask) for it in sorted(grantors)]
            self._conclude(question)
        return []

    def on_summary(self, peer: bytes, summary: StoreSummary) -> list[Effect]:
        question = self._question
        if question is None or summary.id != question.id or self._losses != self._settled.losses:
            return []
        if peer in question.grantors and len(summary.branches) == len(question.partitions):
            question.summaries[peer] = summary
        # Wait for all grantors. The own summary is one more.
        if len(question.summaries) <= len(question.grantors):
            return []
        return self._conclude(question) + self._ask(self._state.clock.monotonic())

    def _conclude(self, question: _OpenQuestion) -> list[Effect]:
        """Note the current and the decided branches, as bit masks, and ask for missing ballots."""
        state = self._state
        summaries = [*question.summaries.values()]
        found = dict[int, tuple[int, int]]()
        wanted = dict[NodeId, dict[int, bytes]]()
        for at, partition in enumerate(question.partitions):
            owners = state.ring.owners[partition]
            equal = _equal(summaries, at)
            decided = 0
            for summary in summaries:
                decided |= summary.decided[at]
            # All owners have answered, and some equal branch is not known to be decided.
            if len(summaries) == len(owners) and equal & ~decided:
                if len(owners) == 1 or have_one_ballot(summaries, at):
                    decided = ALL_BRANCHES
                else:  # the first owner that is not full coordinates the atomic keys
                    first = min(owners, key=state.peers.full.__contains__)
                    wanted.setdefault(first, {})[partition] = max(
                        it.ballots[at] for it in summaries
                    )
            found[partition] = equal, equal & decided
        self._settled.on_compared(question.began, found)
        effects: list[Effect] = []
        for first, ballots in wanted.items():
            message = TakeBallots(state.ring.epoch, [*ballots], [*ballots.values()])
            is_own = first == state.node_id
            effects += take_ballots(state, first, message) if is_own else [Send(first, message)]
        return effects


def _equal(summaries: list[StoreSummary], at: int) -> int:
    """A bit for each branch that is the same in all summaries, and is being written in none."""
    equal = ALL_BRANCHES
    own = summaries[0].branches[at]
    for summary in summaries:
        equal &= ~summary.busy[at]
        if len(summary.branches[at]) != len(own):
            return 0
        if summary.branches[at] != own:
            equal &= ~sum(1 << branch for branch in differing(own, summary.branches[at]))
    return equal
