"""The replica's side of key listings and backups: reads one page of its rows for a ``Scan``.

A listing may cover millions of rows, and requests wait while the event loop reads. So a page ends
at a number of rows, of bytes or of seconds, whichever comes first. It also ends at a *cold* row:
one that is not in memory, and is then fetched in the background. The answer names the key at which
the next page begins (``following``).

``serve_scan`` answers another member. The coordinator of a listing reads its own rows with
``read_rows`` or ``read_partitions``. Only durable (*visible*) rows are shown. Partitions that are
known to have no key of the listed bucket are not read at all (``trees.with_prefix``).

A listing of keys needs no values, so it reads only each record's *head*: its versions and their
vector clock. Such a read returns a small record whole, and the first ``ROW_HEAD_BYTES`` of a large
one. Two kinds of atomic (Paxos) keys would look alive without their values, so their records are
rewritten for the answer: a deleted key appears as a tombstone, and a key of a cleared cache as
expired.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from math import inf
from operator import itemgetter
from typing import Final

from dynamokv import limits
from dynamokv.causality.vector_clock import KeyState, Version
from dynamokv.errors import StorageError
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.cleared import as_listed, is_marked
from dynamokv.protocol.base.effects import Effect, Send, refuse
from dynamokv.protocol.base.read_budget import STEP_SECONDS
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, is_atomic_row, partition_range, prefix_range
from dynamokv.records.record import is_passing, last_expiry_ms
from dynamokv.records.registers import EMPTIED_BYTES_MAX, is_emptied
from dynamokv.wire.messages import RefusedReason, Scan, Scanned

LISTINGS: Final = "listings"
"""The name, in the read budget, of the listings that this member coordinates. The *read budget*
limits the share of the time in which such reads may make the event loop wait for the disk."""

PARTITIONS_AHEAD: Final = 8
"""How many of the following partitions a listing fetches ahead when it meets a cold one."""

BEGIN_ROWS: Final = 4
"""To begin the scan of a partition takes about as long as to send this many rows."""

SKIPPED_PER_ROW: Final = 4
"""To leave out this many dead rows of a listing takes about as long as to send one row."""


def serve_scan(state: NodeState, peer: bytes, message: Scan) -> list[Effect]:
    """Answer with one page of a listing: the rows whose names begin with the scan's ``prefix``,
    from the key ``start`` on, in the partitions below ``until``."""
    # Refuse while a cache bucket has been cleared, and the holder of a read lease may still serve
    # values from before the clearing.
    if state.ring.clears and state.has_outdated_caches():
        text = "a holder of a read lease may still show keys that were cleared"
        return refuse(peer, message.id, RefusedReason.NOT_READY, text)
    if may_miss_proposals(state, message, message.version):
        text = "proposals from before the present topology are still on their way to the disk"
        return refuse(peer, message.id, RefusedReason.NOT_READY, text)
    try:
        # ``attempt`` calls ``read_rows`` so that a cold row raises ``WouldBlock`` instead of
        # waiting for the disk.
        page = state.reader.working_set.attempt(read_rows, state, message, "listings of peers")
        # If the reads have waited for the disk, the answer is delayed, which slows the peer down.
        return state.read_budget.paced("listings of peers", [Send(peer, page)])
    except StorageError as error:
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))


def may_miss_proposals(state: NodeState, scan: Scan, version: int) -> bool:
    """Whether a scan of an atomic bucket may lack a Paxos proposal that this member has accepted
    before the ring had this version. The build of an index must see each such proposal, but a scan
    shows only durable rows. The topology reaches the disk after all earlier writes, so nothing is
    missing once this version is stored."""
    # The names of atomic keys sort after all others, from ``atomic_name(b"", b"")`` on.
    if state.ring.stored_epoch >= version or scan.prefix < atomic_name(b"", b""):
        return False
    return any(state.reader.is_changing(*prefix_range(it, scan.prefix)) for it in scan.partitions)


def read_rows(
    state: NodeState, message: Scan, task: str = LISTINGS, *, with_values: bool = False
) -> Scanned:
    """One page of the requested rows that this node has a copy of, by default without their values:
    as many as it reads in a millisecond or two.

    Raises:
        StorageError: a partition cannot be read.
    """
    held = (it for it in message.partitions if state.node_id in state.ring.replicas(it))
    return read_partitions(state, message, held, pages=1, with_values=with_values, task=task)[0]


def read_partitions(
    state: NodeState,
    message: Scan,
    partitions: Iterable[int],
    pages: int,
    *,
    with_values: bool = False,
    skips_deleted: bool = False,
    task: str = LISTINGS,
) -> tuple[Scanned, int]:
    """Read rows of these partitions, in key order. Returns the answer, which has the rows and the
    key at which the listing goes on, and the number of rows that ``skips_deleted`` has left out.

    Args:
        pages: how much to read, in pages of the usual size.
        skips_deleted: leave out the rows that count as deleted on every reader's clock.
        task: who is charged in the read budget.
    """
    clears = state.ring.clears  # the cleared caches, whose older keys are listed as expired
    monotonic = state.clock.monotonic
    scan = state.reader.scan_visible if with_values else state.reader.scan_heads
    shown = bytes if with_values else records.without_values
    rows_left = rows_max = 2 * pages * state.settings.scan_page_items
    bytes_left = bytes_max = pages * limits.SCAN_PAGE_BYTES
    keys, found = list[bytes](), list[bytes]()
    # ``ReadBudget.page``, inlined: this loop sets the speed of listings and backups.
    began, ends_at = state.read_budget.begin(), inf  # ``inf`` until a row or partition is done
    skipped = 0
    following = b""  # the key at which the next page begins; empty until this page ends
    seconds = STEP_SECONDS * max(1, pages / 2)
    for partition in (later := iter(state.trees.with_prefix(partitions, message.prefix))):
        if following or rows_left <= 0 or bytes_left < 0 or monotonic() >= ends_at:
            following = following or partition_range(partition)[0]
            break
        rows_left -= BEGIN_ROWS
        first, end = prefix_range(partition, message.prefix)
        key = first = max(first, message.start)
        try:
            for key, record in filter(itemgetter(1), scan(first, end)):  # an empty row is no record
                if not (keys or skipped):  # the time counts from the first row
                    ends_at = monotonic() + seconds
                elif rows_left <= 0 or bytes_left < 0 or monotonic() >= ends_at:
                    following = key
                    break
                bytes_left -= len(record)
                if len(record) == limits.ROW_HEAD_BYTES:
                    # A large record's values count too: ``items()`` reads a page's values at once.
                    bytes_left -= records.size_of(record)
                    record = _enough_of(state, key, record)
                if is_passing(record):  # a tombstone, or values that expire
                    record = _with_tombstone(key, record)
                    if skips_deleted and last_expiry_ms(record) <= records.LONG_AGO_MS:
                        skipped += 1
                        rows_left -= 1 if skipped % SKIPPED_PER_ROW == 0 else 0
                        continue
                rows_left -= 1
                keys.append(key)
                found.append(shown(as_listed(clears, key, record) if clears else record))
        except WouldBlock:
            _read_ahead(scan, later if key == first else (), message.prefix)
            if not (keys or skipped) and (ends_at == inf or key == message.start):
                raise  # No row or partition is done, so the listing would not advance.
            # End at the cold row: after ``key`` if it was listed, or skipped as the page's start.
            following = key + b"\0" if key in (*keys[-1:], message.start) else key
        except StorageError:
            state.health.on_failed_read([partition])
            raise
        ends_at = min(ends_at, monotonic() + seconds)  # an empty partition is progress too
    state.read_budget.charge(task, began, rows_max - rows_left + skipped, bytes_max - bytes_left)
    return Scanned(message.id, following or partition_range(message.until)[0], keys, found), skipped


def _enough_of(state: NodeState, key: bytes, head: bytes) -> bytes:
    """What a listing needs of a large record: its head, or the whole record if only the value tells
    whether an atomic key is deleted or cleared."""
    # A deleted atomic key has a short value that has expired.
    is_short = records.size_of(head) - records.head_bytes(head) <= EMPTIED_BYTES_MAX
    # ``is_marked``: the key belongs to a cache that was cleared, perhaps before the key's write.
    if is_atomic_row(key) and (
        is_marked(state.ring.clears, key) or (is_short and is_passing(head))
    ):
        return state.reader.visible(key) or records.without_values(head)
    return head


def _read_ahead(
    scan: Callable[[bytes, bytes], Iterable[object]], partitions: Iterable[int], prefix: bytes
) -> None:
    """Have the first rows of the next partitions fetched, after a partition was cold from its
    start. Otherwise each cold partition would end a page of its own."""
    for partition in islice(partitions, PARTITIONS_AHEAD):
        with suppress(StorageError, WouldBlock):
            any(scan(*prefix_range(partition, prefix)))


def _with_tombstone(key: bytes, record: bytes) -> bytes:
    """Turn the record of a deleted atomic (Paxos) key into a tombstone, and leave others alone.

    Such a key is stored as an empty value that expired when it was deleted. A listing omits values,
    so a reader whose clock is behind would otherwise take the key for live.
    """
    is_whole_register = is_atomic_row(key) and len(record) == records.size_of(record)
    if not is_whole_register or not is_emptied(records.only_value(record) or b""):
        return record
    (version,), context = records.decode(record)
    return records.encode(KeyState((Version(version.dot, value=b"", tombstone=True),), context))
