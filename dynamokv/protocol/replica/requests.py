"""The replica side of reads and writes: serves one coordinator's ``Replicate`` or ``Fetch`` in one
step.

Rules:
    - Requests of an older epoch are refused with the newer topology. Those of a newer epoch wait
      for it (``node.py``).
    - Only durable writes are acknowledged, and only durable records are returned. Otherwise a crash
      could revoke what a client has seen.
    - If a write does not cover everything that this replica holds, the acknowledgement carries the
      context of the rest (``Siblings``). A put without a context must replace that as well, and its
      coordinator did not know of it.
    - If a later write has replaced all of that, the coordinator gets this write ahead of the
      acknowledgement. Reissuing the put would erase a write that had seen it.
    - A call's write over a damaged record is stored, but not acknowledged: this replica cannot say
      what the write has to replace.
    - A call's write below the floor of the key is refused, as one below the horizon is. Its
      coordinator has lost its watermark, and the merge would take the write for a replaced one.
    - If one record is malformed, or is stamped too far in the future, the whole message is refused
      and changes nothing.
    - What is new in the repair from another region is passed on in this one (``nearby``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import repeat
from operator import attrgetter
from typing import Any, Final

from dynamokv import limits
from dynamokv.causality.hlc import COUNTER_BITS, wall_ms_of
from dynamokv.causality.vector_clock import FLOOR, Context, KeyState, Version, dominates
from dynamokv.errors import StorageError
from dynamokv.protocol.base.cleared import as_listed
from dynamokv.protocol.base.effects import Effect, Send, Write, Written, refuse
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.memory import any_grows, atomic_grows, put_grows
from dynamokv.protocol.repair.nearby import pass_on
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.horizons import KeptOut
from dynamokv.protocol.replica.store import ClockDrift
from dynamokv.wire.messages import (
    REPAIR,
    DigestMatch,
    Fetch,
    Fetched,
    Purpose,
    PutRequest,
    Refused,
    RefusedReason,
    Replicate,
    Replicated,
    Scan,
    Scanned,
    Siblings,
)
from dynamokv.wire.messages.atomic import Accept, AcceptAll
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_atomic_row, partition_of, partition_range, prefix_range
from dynamokv.wire.stored.record import is_passing, last_expiry_ms, time_over
from dynamokv.wire.stored.registers import is_emptied

_new: Final = tuple.__new__
_STORAGE: Final = RefusedReason.STORAGE

DISK_REFUSED = "the disk refused the write"

SKIPPED_PER_ROW: Final = 4
"""To leave out this many dead rows of a listing takes about as long as to send one row."""


def serve_replicate(state: NodeState, peer: bytes, message: Replicate) -> list[Effect]:
    """Merge the records into the store, and acknowledge them once they are durable."""
    if (full := state.health.memory_full) and grows(state, message):
        state.counters[full.counter] += 1
        return refuse(peer, message.id, RefusedReason.STORAGE, full.text, no_room=True)
    id, _, _, keys, found, purpose = message
    return (id and supersede(state, peer, id, keys, found, purpose)) or _join(state, peer, message)


def grows(state: NodeState, message: Any) -> bool:
    """Whether this is a new write that adds data to this member's store, as its coordinator or as
    a replica. Repair may use the reserve of a full store."""
    if isinstance(message, (Replicate, Accept, AcceptAll)):
        is_new = not isinstance(message, Replicate) or message.purpose is not REPAIR
        return is_new and any_grows(message.keys, message.records, state.store.peek)
    if state.ring.topology is None or not state.ring.owns(message.names[0]):
        return False
    keys = state.ring.locate_all(message.names)[0]
    if type(message) is PutRequest:
        return put_grows(message, keys, state.store.peek, state.ring.topology.context_key)
    return atomic_grows(message, keys, state.store.peek)


def supersede(
    state: NodeState, peer: bytes, id: int, keys: list[bytes], found: list[bytes], purpose: Purpose
) -> list[Effect] | None:
    """The usual write, which needs no merge: each record is one write of another actor, over
    exactly what this node holds. ``None`` for other records."""
    reader, wall_ms = state.reader, state.clock.wall_ms()
    try:
        times = sorted(map(time_over, found, map(reader.newest, keys), repeat(state.dots.actor)))
        earliest, latest = times[0], times[-1]
    except (StorageError, IndexError):
        return None
    if not (earliest and state.horizons.let_in(earliest) and state.hybrid.observe(latest, wall_ms)):
        return None
    if purpose is not REPAIR:
        state.store.lags_ms.append((wall_ms, wall_ms - (latest >> COUNTER_BITS)))
    elif peer in state.ring.abroad:
        return None
    is_own = peer == state.node_id  # another owner has proposed this member's write
    done = _new(Written, (id,)) if is_own else _new(Send, (peer, _new(Replicated, (id,))))
    refused = _new(Send, (peer, _new(Refused, (id, _STORAGE, DISK_REFUSED, True))))
    return [_new(Write, (reader.stage(zip(keys, found, strict=True)), done, refused, False))]


def _join(state: NodeState, peer: bytes, message: Replicate) -> list[Effect]:
    ring, store = state.ring, state.store
    rows: list[tuple[bytes, bytes]] = []
    kept_out: set[KeptOut] = set()
    siblings: dict[int, bytes] = {}
    later: list[Effect] = []
    try:
        for at, (key, incoming) in enumerate(zip(message.keys, message.records, strict=True)):
            theirs = store.validate(incoming)
            joined = store.merge_valid(key, incoming, theirs)
            if isinstance(joined, KeptOut):
                kept_out.add(joined)
                continue
            if joined is not None and message.purpose is not REPAIR:
                _note_lag(state, key, theirs)
            if joined is not incoming and message.id:
                held = joined or store.read_for_write(key)
                if held and message.purpose is not REPAIR and _is_below_floor(held, incoming):
                    kept_out.add(KeptOut.OUTDATED)
                elif held and (context := records.beside(incoming, held)):
                    siblings[at] = context
                elif held and _has_replaced(held, incoming, message) and _keeps(state, peer, key):
                    later.append(Send(peer, Replicate(0, ring.version, 0, [key], [held], REPAIR)))
            if joined is None and message.id:
                joined = store.unsynced(key)
            if joined is not None:
                rows.append((key, joined))
    except ClockDrift as error:
        return refuse(peer, message.id, RefusedReason.CLOCK_DRIFT, str(error))
    except ValueError as error:
        state.counters["poison_records"] += 1
        return refuse(peer, message.id, RefusedReason.STORAGE, f"damaged record: {error}")
    if message.purpose is REPAIR and peer in ring.abroad:
        later += pass_on(state, message.keys, message.records, rows)
    if message.id == 0:
        return [*later, Write(state.reader.stage(rows))] if rows else []
    if KeptOut.FENCED in kept_out:
        # The record may turn out to be deleted and is not stored, so the coordinator must not count
        # this replica.
        return refuse(peer, message.id, RefusedReason.NOT_READY, KeptOut.FENCED.value)
    # A record without news may still await its fsync. Then it is written once more. In any case the
    # acknowledgement goes through the log.
    done = Send(peer, Replicated(message.id))
    if siblings:
        contexts = [siblings.get(at, b"") for at in range(len(message.keys))]
        done = Send(peer, Siblings(message.id, contexts))
    if kept_out:
        # The other records of the message are durable by then, too.
        done = Send(peer, Refused(message.id, RefusedReason.OUTDATED, KeptOut.OUTDATED.value))
    partitions = map(partition_of, message.keys)
    if message.purpose is not REPAIR and state.health.why_not(eligibility.COUNT, partitions):
        done = Send(peer, Refused(message.id, RefusedReason.NOT_READY, NotAsked.IN_DOUBT.value))
    failed = Send(peer, Refused(message.id, RefusedReason.STORAGE, DISK_REFUSED, no_room=True))
    return [*later, Write(state.reader.stage(rows), done, failed)]


def _note_lag(state: NodeState, key: bytes, theirs: Context) -> None:
    """Note the age of a write that is new here. ``extend`` sends an old write once more, with a
    later expiry, and its age is no lag."""
    held, wall_ms = state.store.read_for_write(key), state.clock.wall_ms()
    if not held or not dominates(records.context_of(held), theirs):
        state.store.lags_ms.append((wall_ms, wall_ms - wall_ms_of(max(theirs.values(), default=0))))


def _is_below_floor(held: bytes, incoming: bytes) -> bool:
    """Whether ``held`` lacks the newest write in ``incoming``, and its floor covers that."""
    floor, kept = records.context_of(held).get(FLOOR, 0), records.dots_of(held)
    newest = max(records.dots_of(incoming), key=attrgetter("time"), default=None)
    return newest is not None and newest.time <= floor and newest not in kept


def _keeps(state: NodeState, peer: bytes, key: bytes) -> bool:
    """Whether a peer has a copy of a key. A fallback replica that delivers a hint has none, and
    nothing would ever delete a record that it is sent."""
    return peer in state.ring.replicas(partition_of(key))


def _has_replaced(held: bytes, incoming: bytes, message: Replicate) -> bool:
    """Whether ``incoming`` is a coordinator's new write, which ``held`` has already replaced."""
    dots = records.dots_of(incoming)
    is_new = message.purpose is not REPAIR
    return is_new and len(dots) == 1 and dots[0] not in records.dots_of(held)


def serve_fetch(state: NodeState, peer: bytes, message: Fetch) -> list[Effect]:
    """Return the records, or ``DigestMatch`` if they match the coordinator's digests."""
    try:
        found = [*map(state.reader.visible, message.keys)]
    except StorageError as error:
        state.health.on_failed_read(map(partition_of, message.keys))
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))
    if message.digests and [*map(records.digest, found)] == message.digests:
        return [_new(Send, (peer, _new(DigestMatch, (message.id,))))]
    shown = records.fitting([record or records.ABSENT for record in found])
    return [Send(peer, Fetched(message.id, shown))]


def serve_scan(state: NodeState, peer: bytes, message: Scan) -> list[Effect]:
    """Return the first of the rows."""
    if state.ring.clears and state.leases.has_outdated_copies:
        text = "a holder of a read lease may still show keys that were cleared"
        return refuse(peer, message.id, RefusedReason.NOT_READY, text)
    try:
        return [Send(peer, read_rows(state, message))]
    except StorageError as error:
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))


def read_rows(state: NodeState, message: Scan) -> Scanned:
    """The first of the rows that this node has a copy of: as many as it reads in a millisecond or
    two.

    Raises:
        StorageError: a partition cannot be read.
    """
    held = (it for it in message.partitions if state.node_id in state.ring.replicas(it))
    return read_partitions(state, message, held, 1, records.without_values)[0]


def read_partitions(
    state: NodeState,
    message: Scan,
    partitions: Iterable[int],
    pages: int,
    shown: Callable[[bytes], bytes],
    *,
    skips_deleted: bool = False,
) -> tuple[Scanned, int]:
    """``read_rows`` of only these partitions, for as many rows as ``pages`` of its answers have.
    ``shown`` returns the part of a record that is sent. ``skips_deleted`` leaves out the rows
    that have no value by any clock. Also returns their number."""
    ring = state.ring
    left, room = 2 * pages * state.settings.scan_page_items, pages * limits.SCAN_PAGE_BYTES
    keys, found = list[bytes](), list[bytes]()
    skipped = 0
    for partition in partitions:
        if left <= 0 or room < 0:
            return Scanned(message.id, partition_range(partition)[0], keys, found), skipped
        left -= limits.TREE_BEGIN_ROWS
        first, end = prefix_range(partition, message.prefix)
        try:
            for key, record in state.reader.scan_visible(max(first, message.start), end):
                if (left <= 0 or room < 0) and (keys or skipped):
                    return Scanned(message.id, key, keys, found), skipped
                room -= len(record)
                if is_passing(record):
                    record = _with_tombstone(key, record)
                    if skips_deleted and last_expiry_ms(record) <= records.LONG_AGO_MS:
                        skipped += 1
                        left -= not skipped % SKIPPED_PER_ROW
                        continue
                left -= 1
                keys.append(key)
                found.append(shown(as_listed(ring.clears, key, record) if ring.clears else record))
        except StorageError:
            state.health.on_failed_read([partition])
            raise
    return Scanned(message.id, partition_range(message.until)[0], keys, found), skipped


def _with_tombstone(key: bytes, record: bytes) -> bytes:
    """A record for a listing. A deleted atomic key is stored as a value that expired when it was
    deleted. Without its register, only a tombstone can show that no clock makes it live."""
    if not is_atomic_row(key) or not is_emptied(records.only_value(record) or b""):
        return record
    (version,), context = records.decode(record)
    return records.encode(KeyState((Version(version.dot, b"", True, 0),), context))
