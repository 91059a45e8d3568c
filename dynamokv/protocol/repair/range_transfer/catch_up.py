"""Catch-up after a bulk copy: fetches the rows that were written while a partition was streamed.

A partition moves in two phases. First its future owner copies it from one *source*, which notes the
keys that change meanwhile. Then the move becomes *joint*: writes go to the old and the new owners.
At that point this module fetches the noted rows from the source, page by page.

The catch-up only saves work. Anti-entropy verifies the copy afterwards, and would find these rows
too, but by reading the whole partition on both sides. After a catch-up it mostly finds equal Merkle
roots.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from contextlib import suppress

from dynamokv import limits
from dynamokv.protocol.base.effects import ChangesStored, Effect, Write
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.range_transfer.incoming_partitions import PartitionCopy
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages.blocks import ChangesFetched, FetchChanges


class CatchUp(Mechanism):
    """The partitions of one node that catch up. It calls ``on_ended`` after each page, because
    anti-entropy waits for partitions to leave ``behind``.

    Args:
        incoming: the copies of the partitions that move to this member, each with its phase.

    Attributes:
        sources: for each partition whose bulk copy has ended, the owner that sent its last block.
            ``StreamReceiver`` enters them.
        behind: the entries of ``sources`` for the joint partitions that have yet to catch up.
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self, state: NodeState, incoming: Mapping[int, PartitionCopy], on_ended: Callable[[], None]
    ) -> None:
        self.state = state
        self.sources: dict[int, NodeId] = {}
        self.behind: dict[int, NodeId] = {}
        self.due = math.inf
        self._on_ended = on_ended
        self._incoming = incoming
        self._calls = RpcCaller(state.calls, self._on_outcome, require=self._require)
        # The page that is being fetched or stored. The next one waits until it is durable.
        self._page: FetchChanges | None = None
        # The key at which the next page begins, if the last one ended inside a partition.
        self._start = b""
        self.events = {ChangesStored: lambda stored: self._end_page(stored.following)}

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Put into ``behind`` the copied partitions whose moves have become joint."""
        for partition in sorted(changed):
            self.behind.pop(partition, None)
            source = self.sources.pop(partition, None)
            copy = self._incoming.get(partition)
            if source is not None and copy is not None and copy.joint:
                self.behind[partition] = source
                self.due = min(self.due, self.state.clock.monotonic())

    def tick(self, now: float) -> list[Effect]:
        return self._ask(now) if now >= self.due else []

    def _ask(self, now: float) -> list[Effect]:
        """Ask one source for its next page, if the rate limit of background work allows it."""
        state = self.state
        rate = state.load.background_rate
        self.due = math.inf
        if self._page is not None or not self.behind:
            return []
        if not rate.turn(now, "catch up"):
            self.due = now + rate.pause(now)
            return []
        source = next(iter(self.behind.values()))
        partitions = sorted(p for p, owner in self.behind.items() if owner == source)
        # A row key begins with the two bytes of its partition.
        start = self._start if self._start.startswith(partitions[0].to_bytes(2)) else b""
        self._page = FetchChanges(
            id=state.new_id(), version=state.ring.version, partitions=partitions, start=start
        )
        return self._calls.send(source, source, self._page, limits.EXCHANGE_RETRY_SECONDS)

    def _require(self, _: Rpc[NodeId], message: RpcResult) -> None:
        """Before ``_on_outcome``: read the local records of the fetched keys, without their values.
        If they have to be fetched from the disk, this raises ``WouldBlock``, and the answer comes
        again."""
        if type(message) is ChangesFetched:
            self.state.reader.working_set.require(message.keys, heads=True)

    def _on_outcome(self, _: Rpc[NodeId], message: RpcResult) -> list[Effect]:
        """The request has its answer, or has timed out. Merge the fetched records, like any others
        from a peer."""
        state = self.state
        now = state.clock.monotonic()
        if type(message) is not ChangesFetched:
            # No retry is needed: anti-entropy finds the same rows.
            return self._end_page(b"")
        state.load.background_rate.spend(now, message_bytes(message), len(message.keys))
        rows = []
        for key, record in zip(message.keys, message.records, strict=True):
            # A record whose merge would wait for the disk is left to anti-entropy.
            is_wanted = partition_of(key) in self.behind and state.store.can_merge(key, record)
            with suppress(ValueError):  # anti-entropy meets a bad record again, and counts it
                if is_wanted and (joined := state.store.merge(key, record)):
                    rows.append((key, joined))
        state.counters["repaired_by_exchange_fetched"] += len(rows)
        # ``following`` is the row key at which the source's next page begins; empty after its last.
        stored = ChangesStored(message.id, message.following)
        # Both events lead to ``_end_page``. After a failed write, ``following`` is empty, so the
        # catch-up of these partitions is given up.
        return [
            Write(state.reader.stage(rows), then=stored, otherwise=stored._replace(following=b""))
        ]

    def _end_page(self, following: bytes) -> list[Effect]:
        """End the catch-up of the partitions before the key ``following``, and ask for the next
        page. ``b""`` ends it for all partitions of the request: they are done, or it has failed."""
        assert self._page is not None
        request = self._page
        self._page = None
        self._start = following
        is_over = following <= request.start  # also if the source makes no progress
        for partition in request.partitions:
            # A row key begins with the two bytes of its partition.
            if is_over or partition.to_bytes(2) < following[:2]:
                self.behind.pop(partition, None)
        self._on_ended()
        return self._ask(self.state.clock.monotonic())
