"""A quorum read of a range of keys: the first step of reading a page of an ordered bucket.

In such a bucket, the *items* under one partition key have the same owners, and are ordered by their
*sort keys*. The coordinator asks R owners for the sort keys in a range, and replies with their
union. If an owner has missed a delete, the union has a key that no longer exists. So the caller
then reads the listed keys (``api/ordered/ranges.py``). That read merges the copies and repairs
them, so the listing does neither.

Each answer has ``sort_keys``, a ``cursor`` after which the range goes on (empty at its end), and
the ``doubtful`` keys, whose existence only a read can tell.

Rules:
    - Owners are chosen, hedged and counted as for a get, and the classes here extend those of
      ``get.py`` and ``read_set.py``. But no fallback member stands in for an owner, because it
      cannot know which keys it lacks.
    - The result ends where the shortest answer ends. Beyond that point, fewer than R owners have
      listed their keys, so items could be missed.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, Origin, answer
from dynamokv.protocol.coordinator.get import REPAIR, GetOp
from dynamokv.protocol.coordinator.quorum import Quorum, quorum_of
from dynamokv.protocol.coordinator.read_set import ReadSet
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.ranges import read_range
from dynamokv.records.keys import is_atomic_row
from dynamokv.types import Consistency, NodeId
from dynamokv.wire.messages import FailedCode, Message
from dynamokv.wire.messages.ranges import (
    DIGEST_BYTES,
    FetchRange,
    ListRange,
    RangeFetched,
    RangeListed,
)


class RangeAnswers(ReadSet):
    """The answers to one attempt of a listing. ``keys`` has one entry: the prefix of the items'
    rows. The answers hold no records, so none is repaired."""

    def __init__(self, keys: list[bytes], quorum: Quorum, request: ListRange) -> None:
        super().__init__(keys, quorum, is_split=False)
        self._request = request
        self._pages: list[RangeFetched] = []

    def read_local(self, state: NodeState) -> bool:
        """Count this node's own answer; False if its store cannot be read."""
        try:
            self.add(state, state.node_id, read_range(state, self.keys[0], self._request))
        except StorageError as error:
            self._quorum.fail(state.node_id, str(error)[: limits.TEXT_BYTES_MAX])
            return False
        return True

    def question(self, id: int, version: int, budget_ms: int) -> Message:
        """The message that asks another owner for its keys."""
        request = self._request
        return FetchRange(
            id=id,
            version=version,
            budget_ms=budget_ms,
            keys=self.keys,
            start=request.start,
            stop=request.stop,
            reverse=request.reverse,
            limit=request.limit,
            wall_ms=request.wall_ms,
        )

    def add(self, state: NodeState, owner: NodeId, message: Message) -> str | None:
        """Count an owner's answer, or return why it cannot be used."""
        if type(message) is not RangeFetched:
            return "sent an unexpected reply"
        self._pages.append(message)
        self._quorum.add(owner)
        return None

    def union(self, id: int) -> RangeListed:
        """The keys of all answers, up to the point where the shortest answer ends, and at most as
        many as were wanted."""
        reverse = self._request.reverse
        limit = self._request.limit
        listed = {key for page in self._pages for key in page.sort_keys}
        if is_atomic_row(self.keys[0]):
            # For atomic items, an owner's ``doubtful`` are its deleted rows, each as its sort key
            # and a digest. If only some owners have a delete, Paxos may not have chosen it, so the
            # key may still exist, and is listed.
            deletes = [{*page.doubtful} for page in self._pages]
            chosen = set.intersection(*deletes)
            listed |= {it[:-DIGEST_BYTES] for it in set.union(*deletes) - chosen}
        keys = sorted(listed, reverse=reverse)
        # The page ends at the nearest cursor, or at its ``limit``-th key if that comes first.
        cursors = [page.cursor for page in self._pages if page.cursor]
        ends = cursors + keys[limit - 1 : limit]
        end = max(ends, default=b"") if reverse else min(ends, default=b"")
        if end:
            keys = [it for it in keys if (it >= end if reverse else it <= end)]
        # A key certainly exists if every owner has listed it without a doubt.
        certain = set.intersection(*[{*it.sort_keys} - {*it.doubtful} for it in self._pages])
        return RangeListed(id, keys, cursor=end, doubtful=[it for it in keys if it not in certain])


class RangeOp(GetOp):
    """One ``ListRange``: a get that collects ``RangeAnswers``, and needs no read repair."""

    request: ListRange  # type: ignore[assignment]
    reads: RangeAnswers

    def _new_reads(self, keys: list[bytes], quorum: Quorum, *, is_split: bool) -> ReadSet:
        """Called by ``GetOp.start`` for each attempt. ``is_split`` says that the keys have
        different owners, which cannot be with one key."""
        return RangeAnswers(keys, quorum, self.request)

    def _lose(self, state: NodeState, code: FailedCode, detail: str) -> list[Effect]:
        """R is out of reach. The error suggests a lower level, if an owner is left to serve it."""
        owners = state.ring.locate(self.request.names[0])[1]
        lowest = quorum_of(state, Consistency.ONE, owners, is_read=True)
        left = {*self.quorum.owners}.difference(self.quorum.failed)
        # Would ``ONE`` succeed without the owners that have failed?
        if code is FailedCode.UNAVAILABLE and lowest.can_spare({*lowest.owners} - left):
            detail += "; a range can be read at the level ANY or ONE, but may then miss writes"
        return super()._lose(state, code, detail)

    def _reply(self, state: NodeState) -> list[Effect]:
        """R owners have answered."""
        # ``REPAIR`` is the stage of a get that has replied. With ``done``, no repair follows.
        self.stage = REPAIR
        self.replied = True
        self.done = True
        return [answer(self.origin, self.reads.union(self.origin.id))]


def list_alone(
    state: NodeState,
    origin: Origin,
    request: ListRange,
    leased: Callable[[Origin, list[bytes]], list[bytes]],
) -> list[Effect]:
    """Answer from the own copy, which the caller knows to be current, as under a read lease.
    Returns no effects if that copy cannot be read. The function ``leased`` takes a list of row
    keys, and returns their records in order, stopping at the first key that it cannot serve."""
    prefix = state.ring.locate(request.names[0])[0]
    try:
        page = read_range(state, prefix, request)
    except StorageError:
        return []
    # For atomic items, the doubtful keys are the deleted ones. In a current copy, Paxos has chosen
    # those deletes, so no doubt is left.
    doubtful = [] if is_atomic_row(prefix) else page.doubtful
    found = leased(origin, [prefix + it for it in page.sort_keys]) if request.with_records else []
    return [answer(origin, RangeListed(origin.id, page.sort_keys, page.cursor, doubtful, found))]
