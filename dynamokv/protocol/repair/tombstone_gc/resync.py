"""Removes deleted values from a replica that has missed the collection of their tombstones.

A partition's *horizon* is the time below which its owners have agreed on all writes, and may have
dropped the tombstones. A member's horizon is behind if it was down, was restored from a backup, or
has lost the stored horizon. The member may then hold deleted values, which an ordinary merge would
bring back to life. So it checks its rows against a peer with a newer horizon, one page of one
partition at a time::

    Fetch   ->   the peer's records of the keys that have versions below its horizon here
    HOLD    ->   does the peer still have that horizon? If so, ``Agreed`` lists the partition
    delete the versions below the horizon that the peer does not know; merge the others as usual

``HOLD`` is only a question, and changes nothing at the peer. A resync only deletes and updates
local rows. Anti-entropy and hints bring the missing rows. When both members have the same records,
the horizon is adopted (``horizon_gossip``). Metrics call a resync a *rebuild*, and its limits are
named ``CATCH_UP_...``.
"""

from __future__ import annotations

import math
from functools import partial

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Row
from dynamokv.protocol.base.effects import Effect, Write
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.protocol.replica.store import ClockDrift
from dynamokv.records import horizon_rules
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.types import NodeId
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages import DigestMatch, Fetch, Fetched
from dynamokv.wire.messages.rounds import Agreed, Round, RoundStep

ANSWER_SECONDS = limits.CATCH_UP_SECONDS + limits.ANSWER_BYTES_MAX / limits.LINK_BYTES_PER_SECOND
BUDGET_MS = round(ANSWER_SECONDS * 1000)


class Resync(BackgroundTask):
    """The resynchronization of one member, one partition at a time.

    It is a background task: each step reads one page of rows, and asks the peer about it. The task
    then sleeps until ``_on_outcome`` gets the answer, or a timeout. The base class has ``due``,
    the time of the next ``step``: ``wake`` sets it to now, and ``sleep`` to infinity. Its
    ``has_turn`` asks the rate limit of background work, and its ``scan`` reads a page.
    """

    name = "resync"

    def __init__(self, state: NodeState) -> None:
        super().__init__(state)
        self._calls = RpcCaller(state.calls, self._on_outcome, require=self._require)
        # The queue: by partition, the peer to ask, and that peer's horizon.
        self._waiting: dict[int, tuple[bytes, int]] = {}
        # The partition in progress, with its peer and that peer's horizon.
        self._partition = 0
        self._peer = b""
        self._horizon = 0
        self._cursor = b""  # the first key of the next page; empty after the last page
        # The keys of the page in progress, and the peer's records of them: ``b""`` for none, and
        # ``records.SAME`` for one that equals this member's.
        self._keys: list[bytes] = []
        self._found: list[bytes] = []

    @property
    def is_busy(self) -> bool:
        """Whether a partition is in progress."""
        return self.due < math.inf or bool(self._calls.open)

    def begin(self, peer: bytes, partition: int, horizon: int) -> None:
        """Queue a partition for which this peer has a newer horizon and other records; start if
        idle."""
        # If the partition is in progress already, it is queued behind the others, so that they get
        # their turn.
        self._waiting[partition] = peer, horizon
        if not self.is_busy:
            self._next()

    def _next(self) -> None:
        self._partition = partition = next(iter(self._waiting))
        self._peer, self._horizon = self._waiting.pop(partition)
        self._cursor = row_keys.partition_range(partition)[0]
        self.wake()
        self.state.counters["rebuilds"] += 1

    def step(self, now: float) -> list[Effect]:
        """Ask the peer about the next rows that have versions below the horizon."""
        if not self._cursor:
            return self._end()
        state = self.state
        partition = self._partition
        rows = partial(state.reader.scan, self._cursor, row_keys.partition_range(partition)[1])
        # The rate limit may say no, or the rows may not be in memory yet. A later step tries again.
        if not self.has_turn(now) or not (page := self.scan(partition, rows, limits.CATCH_UP_ROWS)):
            return []
        self._cursor = page.following
        # An empty vector clock knows nothing, so this finds any version below the horizon.
        old = [
            (key, record)
            for key, record in page.rows
            if horizon_rules.unknown_below(record, {}, self._horizon)
        ]
        if not old:
            return [] if self._cursor else self._end()
        self._keys = [key for key, _ in old]
        digests = [records.digest(record) for _, record in old]
        return self._ask(
            Fetch(
                id=state.new_id(),
                version=state.ring.version,
                budget_ms=BUDGET_MS,
                keys=self._keys,
                digests=digests,
            )
        )

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        return super().on_damage(partition, error) + self._end()

    def _ask(self, message: Fetch | Round) -> list[Effect]:
        self.sleep()
        return self._calls.send(self._partition, NodeId(self._peer), message, ANSWER_SECONDS)

    def _end(self) -> list[Effect]:
        """End this partition, and start the next one in the queue."""
        self._calls.cancel_all()
        self.sleep()
        if self._waiting:
            self._next()
        return []

    def is_open(self, partition: int) -> bool:
        """Whether a partition is queued or in progress."""
        return partition in self._waiting or (self.is_busy and partition == self._partition)

    def cancel_all(self) -> None:
        """Drop all partitions, because their owners may have changed."""
        self._waiting.clear()
        self._end()

    def on_peer_down(self, peer: bytes) -> None:
        """Drop the queued partitions that this peer was to answer for."""
        self._waiting = {
            partition: (asked, horizon)
            for partition, (asked, horizon) in self._waiting.items()
            if asked != peer
        }

    def _require(self, _: Rpc[int], message: RpcResult) -> None:
        """Before ``_on_outcome``: read the rows that ``_on_outcome`` will update. If they have to
        be fetched from the disk, this raises ``WouldBlock``, and the answer comes again."""
        if type(message) is Agreed:
            self.state.reader.working_set.require(self._keys)

    def _on_outcome(self, _: Rpc[int], message: RpcResult) -> list[Effect]:
        now = self.state.clock.monotonic()
        match message:
            case DigestMatch():  # the peer has the same records: go on with the next page
                self.wake()
            case Fetched(records=found) if 0 < len(found) <= len(self._keys):
                self._found = found
                self.state.load.background_rate.spend(now, message_bytes(message), len(found))
                if len(found) < len(self._keys):
                    # The answer had no room for all records. The next page begins with the rest.
                    self._cursor = self._keys[len(found)]
                # Ask whether the peer still has its horizon. A peer that has lost data meanwhile
                # has dropped the horizon, and a version that it lacks may then be lost rather than
                # deleted.
                return self._ask(
                    Round(
                        id=self.state.new_id(),
                        epoch=self.state.ring.epoch,
                        step=RoundStep.HOLD,
                        time=self._horizon,
                        partitions=[self._partition],
                        roots=[],  # this step compares no Merkle roots
                    )
                )
            case Agreed(partitions=[_]):  # the peer still has the horizon
                self.wake()
                return self._rebuild()
            case _:
                # Any failure ends the resync of this partition. It begins again when a peer next
                # reports a newer horizon.
                return self._end()
        return []

    def _rebuild(self) -> list[Effect]:
        """Update the rows of this page as the peer's answers require."""
        rows: list[Row] = []
        for key, theirs in zip(self._keys, self._found, strict=False):
            try:
                row = None if theirs == records.SAME else self._row(key, theirs)
            except ClockDrift:  # the peer's record has a time too far ahead, so the row stays
                continue
            except ValueError:  # the peer's record is malformed
                self.state.counters["poison_records"] += 1
                continue
            rows += [row] if row else []
        self.state.counters["rebuilt_rows"] += len(rows)
        return [Write(self.state.reader.stage(rows))] if rows else []

    def _row(self, key: bytes, theirs: bytes) -> Row | None:
        """The new value of a row, or ``None`` if it does not change. Raises what
        ``ReplicaStore.merge`` raises."""
        state = self.state
        # ``merge`` stores nothing. It returns the merged record, or ``None`` for no change.
        # ``read_for_write`` returns the local record, or ``None`` if it is missing or damaged.
        joined = state.store.merge(key, theirs) if theirs else None
        held = state.store.read_for_write(key)
        if held is None:
            return (key, joined) if joined is not None else None
        known = records.context_of(theirs) if theirs else {}
        # Keep the versions from the horizon on, and older ones that the peer's vector clock covers.
        # If nothing is left, the row's value is ``None``, which deletes it.
        left = horizon_rules.admit(joined or held, known, self._horizon)
        return None if left == held else (key, left or None)
