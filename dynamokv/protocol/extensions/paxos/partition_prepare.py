"""PartitionPrepares: how a coordinator learns that it has missed nothing, so that writes need no
claim.

A coordinator's record of a key, or the lack of one, proves nothing: it may have missed a write of
an earlier ballot. A claim finds that out for one key. A *survey* finds it out once for all keys of
a partition, as the first phase of Multi-Paxos does. It runs in the background, after the first
claim of a ballot for a key without a record, or for any key if the claim had to wait for a far
owner. It asks the owners that promised the ballot for that claim, a majority::

    coordinator              each of these owners
    Scan             ->      list the atomic keys of the partition, page by page, without values
    PrepareAll, ballot T ->      is T still the promise, and has nothing been lost?

The coordinator notes the keys of which an owner has a version that it lacks itself. Its copy of any
other key is *complete*, and a write of that key is proposed at once.

Why that is safe: a claim of such a key, answered by this majority, would have added nothing to the
coordinator's own record.
    - *Earlier ballots.* An owner lists its keys after its promise is durable, and so after all that
      it has accepted under lower ballots. A decided value is on a majority, and so in one of the
      lists. A value in none of them was not decided, and never will be. It loses against the new
      value, which has a higher ballot, unless the coordinator holds it and builds on it.
    - *This ballot.* Only the coordinator writes under it, and stores what it proposes. If its disk
      refuses or loses that, or it restarts, the ballot ends. A survey counts for its own ballot
      only.
    - *Later ballots.* The coordinator may not know of them. Then a majority refuses its proposal,
      as for any key, and the request begins again with a claim. What it has stored has a lower
      ballot than their values. No request is answered without a claim or a proposal, and a record
      of a later ballot is never built upon.
    - *Lost data.* An owner that has lost something refuses the ballot, or awaits repair. So it is
      asked again after its last page. What it loses afterwards is in its list already.
    - *Moves.* A ballot belongs to one version of the partition. While that has two sets of owners,
      the claim had a majority of each, and so has the survey.
    - *Collection.* A record that was there during the survey may be collected later. So versions
      are compared, not only keys: the coordinator's tombstone may be older than another owner's
      value. If it covers all that was listed, its collection means that the key has no value.
    - *Retries and late attempts.* A request that was applied has left a record with its token. If
      that was decided, the coordinator holds it or claims the key. If not, it loses or is built
      upon, and the request counts once.
    - *Batches* apply the same rule to each key. One key that needs a claim makes the batch claim.
    - *Earlier releases* know all these messages, and get an ordinary proposal.

A survey that fails, or gets no answer, changes nothing. Writes go on with claims, and one of them
begins another survey.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.causality.vector_clock import dominates
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.rpc import (
    Rpc,
    RpcCaller,
    RpcResult,
)
from dynamokv.protocol.coordinator.scan import PAGE_BYTES
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages import DigestMatch, Scan, Scanned
from dynamokv.wire.messages.atomic import PrepareAll
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import atomic_name, partition_of, partition_range, row_key
from dynamokv.wire.stored.registers import Register

RETRY_SECONDS: Final = 2.0
"""How long after its last question a failed survey may be replaced by another one."""

MISSED_MAX: Final = 256
"""Keys of a partition that the coordinator may have missed. With more, the survey fails, and a
later one finds them repaired."""

ROW_BYTES: Final = limits.BACKGROUND_ROW_BYTES // 2
"""What a listed key costs of the background rate. Both sides read it, and neither writes."""

BUDGET_MS: Final = round(RETRY_SECONDS * 1000)

_FIRST_NAME: Final = atomic_name(b"", b"")
"""Atomic keys sort after this name, and ordinary keys before it."""

_UNUSED_NAME: Final = atomic_name(b"dynamokv.survey", b"-")


def unused_key(partition: int) -> bytes:
    """A key that is never written, for a claim that concerns only the ballot of its partition."""
    return row_key(partition, _UNUSED_NAME)


class _Survey:
    """Of one partition, under one ballot.

    Attributes:
        owners: those that have yet to confirm their lists; the first one is being asked.
        start: where its next page begins.
        missed: keys of which an owner has a version that this node lacks.
        retry_at: when another survey may replace it, in monotonic seconds.
    """

    __slots__ = ("ballot", "missed", "owners", "partition", "retry_at", "start")

    def __init__(self, partition: int, ballot: bytes, owners: list[NodeId]) -> None:
        self.partition = partition
        self.ballot = ballot
        self.owners = owners
        self.start = row_key(partition, _FIRST_NAME)
        self.missed: set[bytes] = set()
        self.retry_at = inf


class PartitionPrepares:
    """The latest survey of each partition that this node has coordinated."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._latest: dict[int, _Survey] = {}
        # Those whose next page waits for the background rate, by partition, oldest first.
        self._queued: dict[int, _Survey] = {}
        self._calls = RpcCaller(state.calls, self._on_outcome)

    def knows(self, key: bytes, ballot: bytes, record: bytes, register: Register | None) -> bool:
        """Whether a key with this record here can be written under this ballot without a claim."""
        if register is None:
            return not record and self.is_complete(key, ballot)
        return register.ballot == ballot or (
            register.ballot < ballot and self.is_complete(key, ballot)
        )

    def is_complete(self, key: bytes, ballot: bytes) -> bool:
        """Whether this node has missed nothing of a key that earlier ballots have decided."""
        survey = self._latest.get(partition_of(key))
        if survey is None or survey.ballot != ballot or survey.owners:
            return False
        return key not in survey.missed

    def is_due(self, partition: int, ballot: bytes) -> bool:
        """Whether no survey of a partition under this ballot is done or in progress."""
        last = self._latest.get(partition)
        return (
            last is None or last.ballot < ballot or last.retry_at <= self._state.clock.monotonic()
        )

    def begin(self, key: bytes, ballot: bytes, majority: Iterable[NodeId]) -> list[Effect]:
        """Survey the partition of a key, unless that is done or in progress. ``majority``: owners
        that have durably promised the ballot, this node among them."""
        state, partition = self._state, partition_of(key)
        if self.is_due(partition, ballot):
            self._calls.cancel(partition)
            self._queued.pop(partition, None)
            others = [owner for owner in majority if owner != state.node_id]
            survey = self._latest[partition] = _Survey(partition, ballot, others)
            if others:
                self._queued[partition] = survey
        return self._ask_for_pages()

    def _ask_for_pages(self) -> list[Effect]:
        """Go on with as many surveys as the background rate allows. The next answer or claim comes
        back for the others."""
        state, effects = self._state, list[Effect]()
        while self._queued and state.load.background_rate.take(state.clock.monotonic(), PAGE_BYTES):
            survey = self._queued.pop(next(iter(self._queued)))
            head = state.new_id(), state.ring.version, BUDGET_MS
            scan = Scan(*head, True, survey.start, survey.partition + 1, b"")
            effects += self._ask(survey, scan)
        return effects

    def _ask(self, survey: _Survey, request: Scan | PrepareAll) -> list[Effect]:
        survey.retry_at = inf
        return self._calls.send(survey.partition, survey.owners[0], request, RETRY_SECONDS)

    def _on_outcome(self, call: Rpc[int], answer: RpcResult) -> list[Effect]:
        survey = self._latest[call.subject]
        # It has failed, unless the handler goes on with it.
        survey.retry_at = call.deadline
        handler = self._on_page if type(call.request) is Scan else self._on_confirmation
        return handler(survey, answer) + self._ask_for_pages()

    def _on_page(self, survey: _Survey, page: RpcResult) -> list[Effect]:
        """Compare a page with this node's records. After the last one, have the list confirmed."""
        state = self._state
        if type(page) is not Scanned or page.following <= survey.start:
            return []
        # The page was paid for before its size was known.
        cost = len(page.keys) * ROW_BYTES
        state.load.background_rate.spend(state.clock.monotonic(), cost - PAGE_BYTES)
        for key, record in zip(page.keys, page.records, strict=True):
            if not self._covers(key, record):
                survey.missed.add(key)
        if len(survey.missed) > MISSED_MAX:
            return []
        if page.following < partition_range(survey.partition)[1]:
            self._queue(survey, page.following)
            return []
        head = state.new_id(), state.ring.version, BUDGET_MS
        unused = unused_key(survey.partition)
        return self._ask(survey, PrepareAll(*head, [survey.ballot], [unused], [0]))

    def _on_confirmation(self, survey: _Survey, message: RpcResult) -> list[Effect]:
        if type(message) is DigestMatch:
            del survey.owners[0]
            survey.retry_at = inf
            if survey.owners:
                self._queue(survey, row_key(survey.partition, _FIRST_NAME))
        return []

    def _queue(self, survey: _Survey, start: bytes) -> None:
        survey.start, survey.retry_at = start, inf
        self._queued[survey.partition] = survey

    def _covers(self, key: bytes, listed: bytes) -> bool:
        """Whether this node durably holds all versions of a listed record, or their successors."""
        try:
            own = self._state.reader.visible(key)
            return own is not None and dominates(records.context_of(own), records.check(listed))
        except (StorageError, ValueError):
            return False
