"""The replica's side of a range query: lists the sort keys that have a value in its copy.

In an ordered bucket, the items of one partition key share a row key prefix, and the rest of each
row key is the item's *sort key*. A coordinator sends ``FetchRange`` to the owners, and merges their
answers. Each answer has the sort keys, a *cursor* after which the range goes on (empty at its end),
and the ``doubtful`` keys, of which the answer cannot say for certain whether they exist. An
ordinary item is doubtful if it has siblings.

Rules:
    - Deleted and expired rows count towards the limits on the work for one answer, and the answer's
      cursor is the last row examined. Otherwise a run of tombstones, as at the head of a queue,
      would block the member, or never be passed.
    - A deleted *atomic* key, one that is written by Paxos, is not simply left out, because a delete
      that one owner has accepted may never be chosen. The key goes into ``doubtful`` instead, with
      the digest of its record. If a majority reports the same digest, the delete was chosen, and
      the key needs no read.
"""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.effects import Effect, Send, refuse
from dynamokv.protocol.base.read_budget import STEP_BYTES
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import end_of_prefix, is_atomic_row, partition_of
from dynamokv.records.record import (
    ONE_VERSION,
    VERSION_COUNT,
    digest,
    is_passing,
    last_expiry_ms,
    size_of,
)
from dynamokv.wire.messages import RefusedReason
from dynamokv.wire.messages.ranges import DIGEST_BYTES, FetchRange, ListRange, RangeFetched

STEP_SECONDS: Final = 0.001
"""How long a member may read rows for one answer. The time is short, because a get may have to wait
this long at each member that it passes."""


def serve_range(state: NodeState, peer: bytes, message: FetchRange) -> list[Effect]:
    """Answer a coordinator. The message's only key is the prefix of the items' row keys."""
    try:
        return [Send(peer, read_range(state, message.keys[0], message))]
    except StorageError as error:
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))


def read_range(state: NodeState, prefix: bytes, wanted: FetchRange | ListRange) -> RangeFetched:
    """One answer, from the rows with this prefix. It lists at most ``wanted.limit`` sort keys, with
    start <= sort key < stop. An empty bound leaves the range open at that end.

    Raises:
        StorageError: a row cannot be read.
        WouldBlock: the first row has to be fetched from the disk.
    """
    # No item has an empty sort key, and an empty cursor would mean the end of the range.
    start = prefix + (wanted.start or b"\0")
    end = prefix + wanted.stop if wanted.stop else end_of_prefix(prefix)
    found: list[bytes] = []  # the sort keys that have a value
    doubtful: list[bytes] = []
    monotonic = state.clock.monotonic
    is_atomic = is_atomic_row(prefix)
    prefix_bytes = len(prefix)
    rows_left = limits.RANGE_ROWS_MAX
    bytes_left = STEP_BYTES
    ends_at = inf
    try:
        # Only the *head* of each record is read: its versions, without their values.
        for key, record in state.reader.walk_heads(start, end, reverse=wanted.reverse):
            if ends_at == inf:
                # The time limit begins after the first row, because finding that row has read whole
                # blocks of the store.
                ends_at = monotonic() + STEP_SECONDS
            rows_left -= 1
            sort_key = key[prefix_bytes:]
            # The walk may also yield a key without a record, which only advances the cursor.
            if record:
                bytes_left -= size_of(record)  # The caller may read all that is listed at once.
                # ``is_passing``: each version is a tombstone, or has an expiry.
                # ``is_accepted_delete``: the key is deleted, and this member has promised no
                # ballot above that of the delete.
                if is_atomic and is_passing(record) and state.is_accepted_delete(key, record):
                    doubtful.append(sort_key + digest(record).to_bytes(DIGEST_BYTES))
                elif is_atomic:
                    found.append(sort_key)
                # An ordinary item is listed if it has a value at the coordinator's time.
                elif not is_passing(record) or last_expiry_ms(record) > wanted.wall_ms:
                    found.append(sort_key)
                    if record[VERSION_COUNT] > ONE_VERSION:  # It has siblings.
                        doubtful.append(sort_key)
            is_full = len(found) == wanted.limit or not rows_left or bytes_left <= 0
            if is_full or monotonic() >= ends_at:
                return RangeFetched(wanted.id, found, cursor=sort_key, doubtful=doubtful)
    except WouldBlock:
        # A row has to be fetched from the disk. Unless it is the first, the answer ends before it.
        if ends_at == inf:
            raise
        return RangeFetched(wanted.id, found, cursor=sort_key, doubtful=doubtful)
    except StorageError:
        state.health.on_failed_read([partition_of(prefix)])
        raise
    return RangeFetched(wanted.id, found, cursor=b"", doubtful=doubtful)
