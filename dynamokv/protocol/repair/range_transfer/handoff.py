"""Ownership handoff: a former owner sends the present owners the rows that they may lack.

A member cannot simply delete a partition that has moved away. A move ends even if one of the old
owners is down or cut off, and it is only sure to carry over the writes that a quorum has. The
absent owner may have acknowledged writes at ``ONE`` or ``ANY`` that no other member has. That
member therefore *owes* these partitions to their new owners, and keeps their rows until it has
handed them off.

The rows go to all owners that are up, one page at a time. A *receipt* is one owner's answer that it
has stored a page, or knows that the page's records were deleted. After the receipt for its last
page, a partition is *released*: its rows may be deleted.

A page is sent as an ordinary repair message, so owners need no further handler for it.

Source: Riak's ownership handoff, after which a virtual node deletes its data.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.protocol.replica.custody import Custody, is_receipt
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages.blocks import SourceCopied

RETRY_SECONDS: Final = 1.0
"""A partition whose rows no owner has taken is tried again after this time."""

FAILURES_LOGGED: Final = 10
"""Consecutive failures of one partition after which a warning is logged."""


@dataclass(slots=True)
class _Shipment:
    """The rows that are on their way.

    Attributes:
        following: for each partition with rows on their way, the key at which its next page begins.
        receivers: for each of these partitions, the owners that were sent its rows.
        receipts: the owners that have taken their part.
        refusal: the last reason that an owner has given.
    """

    following: dict[int, bytes] = field(default_factory=dict)
    receivers: dict[int, list[NodeId]] = field(default_factory=dict)
    receipts: set[NodeId] = field(default_factory=set)
    refusal: str = "no answer in time"


class OwnershipHandoff(BackgroundTask):
    """The handoff of one member: a background task, which sends one page in a step.

    The base class calls ``step`` at the time ``due``, which ``sleep`` puts off and ``wake`` brings
    forward. ``has_turn`` says whether the rate limit of background work allows a read. ``back_off``
    enters a partition in ``failed``, and returns its failures in a row. The partition is then left
    alone until ``retry_at``.

    Args:
        custody: knows the partitions that are owed, and which of their rows the owners may lack.
        on_released: called when a partition's rows may be deleted.
    """

    name = "handoff"
    retry_seconds = (RETRY_SECONDS, RETRY_SECONDS)  # the first and the longest pause

    def __init__(self, state: NodeState, custody: Custody, on_released: Callable[[], None]) -> None:
        super().__init__(state)
        self._custody = custody
        self._rate = state.load.background_rate
        self._on_released = on_released
        self.handlers = {SourceCopied: self._on_copied}
        # The requests for the page under way, by owner. Any answer or timeout ends one.
        self._calls: RpcCaller[NodeId] = RpcCaller(state.calls, self._on_outcome, ignores=())
        self._page = _Shipment()

    def _on_copied(self, peer: bytes, message: SourceCopied) -> list[Effect]:
        """A new owner has copied these partitions from this member, so that only later writes are
        left to send."""
        for partition, version in zip(message.partitions, message.versions, strict=True):
            self._custody.on_copied(NodeId(peer), partition, version)
        return []

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Receipts count only from present owners, so the page under way is sent again."""
        if not changed.isdisjoint(self._page.following) or self.state.ring.topology is None:
            self._calls.cancel_all()
            self._page = _Shipment()
        # A partition with other owners or moves is tried again at once.
        self.failed = {p: it for p, it in self.failed.items() if p not in changed}
        self.wake()

    def step(self, now: float) -> list[Effect]:
        """Send the next page, once the last one has its answers."""
        state = self.state
        owed = self._custody.owed() if state.ring.topology is not None else []
        if not owed or self._calls.open:
            return self.sleep()
        due = [p for p in owed if self.retry_at(p) <= now]
        # ``health.refusal`` is set if this member has no place in the ring, and so must send
        # nothing.
        if not due or state.health.refusal:
            return self.sleep(now + RETRY_SECONDS)
        if not all(map(self._has_all_rows, due)) or not self.has_turn(now):
            pause = self._rate.pause(now) if state.health.writable else RETRY_SECONDS
            return self.sleep(now + pause)
        # An owner refuses a page as a whole. So a partition that has failed before is sent in a
        # page of its own, where it cannot hold up other partitions.
        fresh = [p for p in due if p not in self.failed]
        effects = self._send(fresh or [min(due, key=self.retry_at)], now)
        self.due = math.inf if self._calls.open else now + self._rate.pause(now)
        return effects

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        """Try again later. Meanwhile the store gives up the damaged rows, because the partition has
        moved away. The partition's other rows can then be read."""
        self.state.counters["damaged_reads"] += 1
        return self._fail(partition, str(error))

    def _has_all_rows(self, partition: int) -> bool:
        """Whether all writes that were accepted under earlier topologies have reached the store.
        That is so once the present topology is stored. A full disk cannot store the topology, so in
        that case it is enough that no write of the partition is under way."""
        state = self.state
        rows = row_keys.partition_range(partition)
        is_stored = state.ring.stored_epoch >= state.ring.epoch
        is_full = state.node_id in state.peers.full
        return is_stored or (is_full and not state.reader.is_changing(*rows))

    def _send(self, partitions: list[int], now: float) -> list[Effect]:
        """Read a page from the first of these partitions, and send each owner its part."""
        effects = list[Effect]()
        self._page = page = _Shipment()
        parts: dict[NodeId, dict[bytes, bytes]] = {}
        rows_left = limits.COLLECT_STEP_ROWS
        bytes_left = limits.HINT_PAGE_BYTES
        for partition in partitions:
            if rows_left <= 0 or bytes_left <= 0:
                break
            # The rows that the owners may lack, beginning after the last page that has a receipt.
            # ``scan`` returns ``None`` while they are fetched from the disk, or after
            # ``on_damage``.
            rows = partial(self._custody.unproved_rows, partition)
            if not (read := self.scan(partition, rows, rows_left, bytes_left)):
                # Beginning a scan costs as much as reading this many rows.
                rows_left -= limits.TREE_BEGIN_ROWS
                continue
            rows_left -= read.cost + 1  # ``cost`` is the time of the read, as a number of rows
            bytes_left -= sum(len(record) for _, record in read.rows)
            # Records that cannot be decoded are not sent. A page without any other is done at once.
            if not (sound := {key: it for key, it in read.rows if _is_sound(it)}):
                self._advance(partition, read.following)
            elif receivers := self._receivers(partition):
                page.following[partition] = read.following
                page.receivers[partition] = receivers
                for owner in receivers:
                    parts.setdefault(owner, {}).update(sound)
            else:
                effects += self._fail(partition, "none is up")
        for owner, part in parts.items():
            effects += self._ask(owner, part, now)
        return effects

    def _receivers(self, partition: int) -> list[NodeId]:
        """The owners in this region that are up; if there are none, those of other regions."""
        up = [it for it in self.state.ring.owners[partition] if it in self.state.member_ids_up()]
        return [it for it in up if it not in self.state.ring.abroad] or up

    def _ask(self, owner: NodeId, rows: dict[bytes, bytes], now: float) -> list[Effect]:
        state = self.state
        message = m.Replicate(
            id=state.new_id(),
            version=state.ring.version,
            budget_ms=0,  # set below, from the message's size
            keys=[*rows],
            records=[*rows.values()],
            purpose=m.REPAIR,
        )
        size = message_bytes(message)
        seconds = limits.HINT_ANSWER_SECONDS + size / limits.LINK_BYTES_PER_SECOND
        self._rate.spend(now, size, len(rows))
        state.counters["rows_handed_off"] += len(rows)
        message = message._replace(budget_ms=round(seconds * 1000))
        # The owner is both the key of the call in ``open`` and its recipient.
        return self._calls.send(owner, owner, message, seconds)

    def _on_outcome(self, call: Rpc[NodeId], answer: RpcResult) -> list[Effect]:
        """An owner has answered, or failed to. Once all owners have done so, each partition goes on
        to its next page if it has a receipt from any of its receivers."""
        page = self._page
        effects = list[Effect]()
        # From an owner, a refusal as outdated is a receipt too: the records were deleted.
        if is_receipt(answer, of_owner=True):
            page.receipts.add(call.peer)
        elif type(answer) is m.Refused:
            page.refusal = answer.detail
        if self._calls.open:
            return []
        for partition, receivers in page.receivers.items():
            if page.receipts.isdisjoint(receivers):
                effects += self._fail(partition, page.refusal)
            else:
                self._advance(partition, page.following[partition])
        self._page = _Shipment()
        self.due = self.state.clock.monotonic()
        return effects

    def _advance(self, partition: int, following: bytes) -> None:
        """Note that a partition's page has a receipt, or had no rows to send. ``following`` is the
        first key of the next page, and is empty if the partition is done."""
        self.failed.pop(partition, None)
        self._custody.on_receipt(partition, following)
        if not following:
            self._on_released()

    def _fail(self, partition: int, why: str) -> list[Effect]:
        """Postpone a partition. Of those that keep failing, only the first is logged."""
        is_news = all(retry.failures < FAILURES_LOGGED for retry in self.failed.values())
        if self.back_off(partition) < FAILURES_LOGGED or not is_news:
            return []
        text = (
            f"partition {partition} has moved away, but this member keeps its rows, and cannot "
            f"leave, until one of the owners has taken them: {why}"
        )
        return [Report("ring", "WARNING", text)]


def _is_sound(record: bytes) -> bool:
    """Whether a record can be decoded. An owner would refuse the whole page if one of its records
    could not be decoded."""
    try:
        records.check(record)
    except ValueError:
        return False
    return True
