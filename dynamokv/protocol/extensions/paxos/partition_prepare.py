"""The partition-wide Prepare: phase 1 of Multi-Paxos, after which writes need only an Accept.

A proposer's own record of a key proves nothing, because it may have missed a write of an earlier
ballot. An ordinary Prepare fetches what the proposer has missed of one key. This module looks for
missed writes among all keys of a partition, in the background. It asks a majority of the *owners*
(the replicas, which are the acceptors) that has promised the ballot::

    proposer                     each of these owners in turn
    Scan                   ->    list the partition's atomic keys and their versions, page by page
    PrepareAll, ballot B   ->    is B still the promise, and has nothing been lost?

The proposer notes the keys of which an owner has a version that it lacks. Its copy of any other key
is *complete*: a Prepare answered by this majority would have added nothing to it. So a write of
such a key can safely skip its Prepare:

    - *Earlier ballots.* An owner lists its keys after its promise is durable, so its list includes
      all that it will ever accept under lower ballots. A chosen value is on a majority, and so in
      one of the lists, with the request ids that keep a retry from being applied twice. A value
      that was not chosen loses against the new write, unless the proposer holds it and builds on
      it.
    - *This ballot.* Only the proposer writes under it, and stores what it proposes. If its disk
      refuses or loses a proposal, or if it restarts, the ballot ends, and the lists no longer
      count.
    - *Later ballots.* A majority refuses the Accept, and the request begins again with a Prepare.
      What the proposer has stored meanwhile has a lower ballot than the values that a later
      proposer writes.
    - *Moves.* A ballot belongs to one version of the partition. While the old and the new owners of
      a moving partition serve together, the promises come from a majority of each.

If the partition-wide Prepare fails, writes go on with their own Prepares, and one of them begins it
again.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.causality.vector_clock import dominates
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.coordinator.scan import PAGE_BYTES
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of, partition_range, row_key
from dynamokv.records.registers import Register
from dynamokv.types import NodeId
from dynamokv.wire.messages import DigestMatch, Scan, Scanned
from dynamokv.wire.messages.atomic import PrepareAll

RETRY_SECONDS: Final = 2.0
"""An attempt to prepare a partition counts as failed if it has made no progress for this long after
its last request to an owner. A new attempt may then replace it.
"""

MISSED_MAX: Final = 256
"""The most keys of one partition that the proposer notes as missed. With more, the attempt fails. A
later attempt can succeed once repair has brought the proposer those keys.
"""

ROW_BYTES: Final = limits.BACKGROUND_ROW_BYTES // 2
"""The bytes charged for a listed key to the *background rate*, which limits background work. It is
half the usual charge, because both sides only read the key."""

BUDGET_MS: Final = round(RETRY_SECONDS * 1000)
"""The time that an owner is given for each request."""

_FIRST_NAME: Final = atomic_name(b"", b"")
"""Atomic keys sort after this name, and ordinary keys before it."""

_UNUSED_NAME: Final = atomic_name(b"dynamokv.survey", b"-")


def unused_key(partition: int) -> bytes:
    """A key that is never written, for a Prepare that concerns only the ballot of its partition."""
    return row_key(partition, _UNUSED_NAME)


@dataclass(slots=True)
class _PrepareProgress:
    """The Prepare of one partition, under one ballot.

    Attributes:
        owners: the owners that have yet to list their keys and confirm their promise; the first one
            is being asked.
        missed: keys of which an owner has a version that this member lacks.
        start: the key at which the next page begins.
        retry_at: the monotonic time from which a new attempt may replace this one. It is infinite
            while this attempt is queued, and after it has succeeded.
    """

    partition: int
    ballot: bytes
    owners: list[NodeId]
    missed: set[bytes]
    start: bytes = b""
    retry_at: float = inf


class PartitionPrepares:
    """The latest partition-wide Prepare of each partition that this member has led."""

    def __init__(self, state: ExtendedState) -> None:
        self._state = state
        self._latest: dict[int, _PrepareProgress] = {}
        # The Prepares whose next page waits for the limit on background work, by partition, oldest
        # first.
        self._queued: dict[int, _PrepareProgress] = {}
        self._calls = RpcCaller(state.calls, self._on_outcome, require=self._require)

    def is_prepared(
        self, key: bytes, ballot: bytes, record: bytes, register: Register | None
    ) -> bool:
        """Whether a write of a key may skip its Prepare. ``record`` is this member's copy, and
        ``register`` the register in it."""
        if register is None:
            return not record and self.is_complete(key, ballot)
        # A value of this ballot is the proposer's own last write. If a rival has changed the key
        # since, the Accept fails. A value of a later ballot is never built upon.
        return register.ballot == ballot or (
            register.ballot < ballot and self.is_complete(key, ballot)
        )

    def is_complete(self, key: bytes, ballot: bytes) -> bool:
        """Whether this node is known to have every write of the key that was chosen under an
        earlier ballot.
        """
        progress = self._latest.get(partition_of(key))
        if progress is None or progress.ballot != ballot or progress.owners:
            return False
        return key not in progress.missed

    def is_due(self, partition: int, ballot: bytes) -> bool:
        """Whether no Prepare of a partition under this ballot is done or in progress."""
        last = self._latest.get(partition)
        now = self._state.clock.monotonic()
        return last is None or last.ballot < ballot or last.retry_at <= now

    def begin(self, key: bytes, ballot: bytes, majority: Iterable[NodeId]) -> list[Effect]:
        """Prepare the partition of a key, unless that is done or in progress. ``majority``: owners
        that have durably promised the ballot, this node among them."""
        partition = partition_of(key)
        if self.is_due(partition, ballot):
            self._calls.cancel(partition)
            self._queued.pop(partition, None)
            others = [owner for owner in majority if owner != self._state.node_id]
            progress = self._latest[partition] = _PrepareProgress(partition, ballot, others, set())
            self._next_owner(progress)
        return self._ask_for_pages()

    def _ask_for_pages(self) -> list[Effect]:
        """Go on with as many partitions as the background rate allows. There is no timer: the
        other partitions stay queued until the next answer, or the next call of ``begin``."""
        state = self._state
        effects = list[Effect]()
        while self._queued and state.load.background_rate.take(state.clock.monotonic(), PAGE_BYTES):
            progress = self._queued.pop(next(iter(self._queued)))
            scan = Scan(
                id=state.new_id(),
                version=state.ring.version,
                budget_ms=BUDGET_MS,
                own=True,  # the owner lists its own copies, and asks no quorum
                start=progress.start,
                until=progress.partition + 1,
                prefix=b"",
            )
            effects += self._ask(progress, scan)
        return effects

    def _ask(self, progress: _PrepareProgress, request: Scan | PrepareAll) -> list[Effect]:
        # The call has no timeout: on a slow link, the pages of many partitions queue up. A late
        # answer counts until another attempt replaces this one.
        progress.retry_at = self._state.clock.monotonic() + RETRY_SECONDS
        sends = self._calls.send(progress.partition, progress.owners[0], request)
        # ``paced`` holds the message back while the background task "prepares" has to pause, to
        # leave time for other work.
        return self._state.read_budget.paced("prepares", sends)

    def _require(self, _: Rpc[int], answer: RpcResult) -> None:
        """Before a page is handled, have this member's rows of its keys fetched from the disk.
        Their *heads*, the versions without the values, are enough to compare them."""
        if type(answer) is Scanned:
            self._state.reader.working_set.require(answer.keys, heads=True)

    def _on_outcome(self, call: Rpc[int], answer: RpcResult) -> list[Effect]:
        progress = self._latest[call.subject]
        handler = self._on_page if type(call.request) is Scan else self._on_confirmation
        return handler(progress, answer) + self._ask_for_pages()

    def _on_page(self, progress: _PrepareProgress, page: RpcResult) -> list[Effect]:
        """Compare a page with this node's records. After the last one, have the list confirmed."""
        state = self._state
        # ``following`` is the key at which the next page begins.
        if type(page) is not Scanned or page.following <= progress.start:
            return []
        # ``PAGE_BYTES`` were charged in advance. Correct that by the real size.
        cost = len(page.keys) * ROW_BYTES
        state.load.background_rate.spend(state.clock.monotonic(), cost - PAGE_BYTES)
        # ``own`` has this member's record of each listed key, or only of the first ones if the step
        # runs out of time.
        own = state.read_budget.look_up("prepares", self._durable, page.keys).rows
        for (key, record), listed in zip(own, page.records, strict=False):
            if not _covers(record, listed):
                progress.missed.add(key)
        if len(progress.missed) > MISSED_MAX:
            return []
        # The keys that this step had no time to compare are listed again.
        following = min([page.following, *page.keys[len(own) :]])
        if following < partition_range(progress.partition)[1]:
            self._queue(progress, following)
            return []
        # Ask whether the ballot is still promised. An owner that has lost data may have listed too
        # little, so it answers no. A loss after its answer does no harm, because its list is
        # complete by then. The message needs a key and its digest, so it names an unused key, with
        # the digest of an absent record (0).
        question = PrepareAll(
            id=state.new_id(),
            version=state.ring.version,
            budget_ms=BUDGET_MS,
            ballots=[progress.ballot],
            keys=[unused_key(progress.partition)],
            digests=[0],
        )
        return self._ask(progress, question)

    def _on_confirmation(self, progress: _PrepareProgress, message: RpcResult) -> list[Effect]:
        # ``PrepareAll`` only checks an existing promise. Its "yes" is ``DigestMatch``.
        if type(message) is DigestMatch:
            del progress.owners[0]
            self._next_owner(progress)
        return []

    def _next_owner(self, progress: _PrepareProgress) -> None:
        progress.retry_at = inf
        if progress.owners:
            self._queue(progress, row_key(progress.partition, _FIRST_NAME))

    def _queue(self, progress: _PrepareProgress, start: bytes) -> None:
        progress.start = start
        progress.retry_at = inf
        self._queued[progress.partition] = progress

    def _durable(self, key: bytes) -> bytes | None:
        try:
            return self._state.reader.visible_head(key)
        except StorageError:
            return None


def _covers(own: bytes, listed: bytes) -> bool:
    """Whether this node's record has all versions of a listed record, or their successors.

    Having the key is not enough: the own record may be a tombstone that is older than the listed
    value. A tombstone that is newer is safe even if it is collected later, because the key then
    really has no value.
    """
    try:
        # Both functions return a record's vector clock. ``check`` first validates the peer's bytes.
        return bool(own) and dominates(records.context_of(own), records.check(listed))
    except ValueError:
        return False
