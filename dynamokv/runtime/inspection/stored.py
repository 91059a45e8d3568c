"""Answers the questions of ``explain``, ``buckets`` and ``estimated_count`` from a member's own
store: what it holds of one key, the sizes of a page of rows, and the numbers of a bucket's keys.

Each question is an ``Inspect`` with a *topic*, and its answer is a document of plain data. A row
holds one of these:

- an ordinary value with its siblings. Its first bytes show whether it is a set, or may be evicted;
- a counter, whose siblings are its *parts*;
- an atomic value, the *register*. A transaction may *hold* it by storing an *intent*, the write
  that it plans. The row of a large value only names the value's *parts*, which are other rows. An
  *item* is an atomic key of an ordered bucket.

Rules:
    - Rows are read directly from the store, without the coordinator or the cache of local reads.
      So nothing is repaired, and no key counts as used for eviction.
    - No value is sent, and only intents and the parts of counters are decoded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.causality.vector_clock import FLOOR, Version
from dynamokv.errors import StorageError
from dynamokv.limits import TEXT_BYTES_MAX, MiB
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.cleared import has_cleared_value
from dynamokv.protocol.base.effects import Effect, Observe, answer
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.hint_store import StoredHint
from dynamokv.records import evictable
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records.counters import BASE, RESET, SHARE, CounterParts
from dynamokv.records.intents import intent_in
from dynamokv.records.key_kinds import ITEMS, KeyKind, kind_of
from dynamokv.records.part_names import HEAD_KINDS, PART_BYTES, parts_beside, parts_of
from dynamokv.records.registers import latest
from dynamokv.records.set_values import SET_HEADER
from dynamokv.ring.record import JointOwners, replicas_of
from dynamokv.runtime.reports.local_reads import local_read_of
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages.inspection import Inspect, InspectTopic, RowKind

PAGE_ROWS: Final = 128
PAGE_BYTES: Final = MiB // 2
"""The most rows and bytes in one page. Reading a page keeps the event loop busy for about a
millisecond."""

ITEM_PAGE_ROWS: Final = 4 * PAGE_ROWS
"""Pages of ordered items are larger, because their sizes cannot be estimated from a sample, so all
of them have to be read."""

_COUNTER_PARTS: Final = {SHARE: "share", BASE: "base", RESET: "reset"}

type Topics = Mapping[int, Callable[[Inspect], dict[str, Any]]]


def topics(core: MemberNode) -> Topics:
    """The questions that need only the core, so that a simulated member answers them too."""
    return {
        InspectTopic.KEY: partial(_describe_key, core),
        InspectTopic.SIZES: partial(_sizes, core.state),
        InspectTopic.ITEM_SIZES: partial(_sizes, core.state),
        InspectTopic.ROW_COUNTS: partial(_row_counts, core.state),
        InspectTopic.LIVE_KEYS: partial(_live_keys, core.state),
    }


def serve(
    state: NodeState, known: Topics, asked: Observe, perform: Callable[[list[Effect]], None]
) -> None:
    """Answer a question, now or when its rows have been fetched. ``asked`` has the question and its
    sender, ``known`` the function for each topic, and ``perform`` sends the answer."""
    origin, request = asked
    try:
        # Within ``attempt``, a row that is not in memory raises, and does not block the loop.
        reply = state.reader.working_set.attempt(reply_to, state, known, origin.id, request)
    except WouldBlock as miss:
        fetch = miss.args[0]  # the read of the missing row; None if too many are under way
        if fetch is not None and state.node_id not in state.peers.stalled:
            fetch.waiters.append(partial(serve, state, known, asked, perform))
            return
        reply = m.Failed.because(origin.id, m.FailedCode.READ_FAILED, "has a stalled disk")
    # ``paced`` holds the answer back while background reads have to rest.
    perform(state.read_budget.paced(request.topic, [answer(origin, reply)]))


def reply_to(state: NodeState, known: Topics, id: int, request: Inspect) -> m.Message:
    """The answer to a question, or why there is none."""
    if request.topic not in known:
        return m.Failed.because(id, m.FailedCode.UNSUPPORTED, "does not know this question")
    if state.ring.topology is None or request.member != state.node_id:
        return m.Failed.because(id, m.FailedCode.READ_FAILED, "is not in the ring")
    try:
        document = known[request.topic](request) | {"epoch": state.ring.epoch}
    except (StorageError, ValueError) as error:
        return m.Failed.because(id, m.FailedCode.READ_FAILED, str(error)[: TEXT_BYTES_MAX // 2])
    document["level"] = state.ring.topology.level  # the ring's protocol version
    if request.known_epoch < state.ring.epoch:
        document["members"] = {
            member.node_id: member.address for member in state.ring.topology.members
        }
    return m.StatusReply(id, codec.encode(document))


def _describe_key(core: MemberNode, request: Inspect) -> dict[str, Any]:
    """This member's copy of the key that is the request's ``subject``, and whether it is read
    locally."""
    if not row_keys.is_any_name(request.subject):
        raise ValueError("the question names no key")
    state = core.state
    key, owners = state.ring.locate(request.subject)
    partition = row_keys.partition_of(key)
    record = state.reader.visible(key) or b""
    versions = _versions(state, key, record) if record else []
    # ``why_not`` gives the reason, if any, for which this copy may not count in a quorum.
    unfit = state.health.why_not(eligibility.COUNT, (partition,))
    read = local_read_of(core, request.subject)
    copy_state = versions[0]["state"] if versions else "missing"
    if versions and _key_kind(key) is KeyKind.COUNTER:
        copy_state = _counter_state(record, state.clock.wall_ms())
    if copy_state in ("expired", "cleared") and row_keys.is_atomic_row(key) and len(owners) > 1:
        read = {"local": False, "why": "a majority has to decide that the value has ended"}
    if copy_state == "held":
        read = {"local": False, "why": "it waits for the transaction that holds the key"}
    clock = records.context_of(record) if record else {}
    return {
        "partition": partition,
        "owners": [*dict.fromkeys((*state.ring.owners[partition], *replicas_of(owners)))],
        "digest": records.digest(record),
        "hints": _hints(state, key),
        "hinted": [*state.hints.by_target],  # the members for which hints of any key wait here
        "copy": {
            "state": copy_state,
            "vector_clock": {
                "floor" if actor == FLOOR else actor.hex(): time for actor, time in clock.items()
            },
            "versions": versions,
            "warning": unfit or "",
            "read": read,
        },
    }


def _versions(state: NodeState, key: bytes, record: bytes) -> list[dict[str, Any]]:
    """The siblings of a record, newest first. For an atomic key, only the latest version is
    returned."""
    versions = records.newest_first(record)
    now_ms = state.clock.wall_ms()
    if _key_kind(key) is KeyKind.COUNTER:
        return [
            _described(part, now_ms) | {"part": _COUNTER_PARTS.get(part.value[:2], "other")}
            for part in versions
        ]
    register = latest(record) if row_keys.is_atomic_row(key) else None
    if register is None:
        return [_described(version, now_ms) for version in versions]
    content = register.content
    dot = versions[0].dot
    # The version is the time of the change. It stays if a coordinator writes the value again.
    dot = dot._replace(time=register.version or dot.time)
    # The content is a byte for its kind, and then the value. A deleted key has none.
    version = Version(dot, content[1:], tombstone=not content, expires_ms=register.expires_ms)
    description = _described(version, now_ms)
    if intent := intent_in(content):
        held = {"state": "held", "written": intent.began_ms / 1000}
        return [description | held | {"evictable": False, "primary": intent.primary}]
    description["evictable"] = content.startswith(evictable.KINDS)
    description["bytes"] += _bytes_of_parts(record)
    is_cleared = has_cleared_value(state.ring.clears, key, record)
    return [description | {"state": "cleared"} if is_cleared else description]


def _counter_state(record: bytes, now_ms: int) -> str:
    """The ``state`` of a whole counter. Its parts do not show that directly: a deleted counter may
    still have a live part, which records the reset."""
    parts = CounterParts.of(record)
    if parts.count(now_ms):
        return "value"
    # ``sums`` has the totals that no reset has removed, including those that have expired.
    return "expired" if parts.sums(parts.shares) else "deleted"


def _described(version: Version, now_ms: int) -> dict[str, Any]:
    is_alive = version.alive(now_ms)
    is_deleted = version.tombstone
    return {
        "state": "value" if is_alive else "deleted" if is_deleted else "expired",
        "written": wall_ms_of(version.dot.time) / 1000,
        "expires": version.expires_ms / 1000 if version.expires_ms and not is_deleted else None,
        "bytes": len(version.value),
        "evictable": version.value.startswith(evictable.HEADER),
    }


def _hints(state: NodeState, key: bytes) -> dict[bytes, float]:
    """For each member that has missed a write of this key, the time since which a hint waits for it
    here."""
    rows = (row_keys.hint_row(target, key) for target in state.hints.by_target)
    hints = [StoredHint.read(at, row) for at in rows if (row := state.reader.visible(at))]
    return {hint.target: hint.since_ms / 1000 for hint in hints}


def _sizes(state: NodeState, request: Inspect) -> dict[str, Any]:
    """The name, the bytes and the ``RowKind`` of each row of a page, and as ``following``, the row
    key at which the next page begins."""
    partition = int.from_bytes(request.subject[:2])  # the subject is the row key to begin at
    first, end = row_keys.partition_range(min(partition, len(state.ring.owners)))
    if not state.ring.is_owner_of(partition):
        raise ValueError("does not own the partition any more")
    if unfit := state.health.why_not(eligibility.LIST, (partition,)):
        raise ValueError(unfit)
    rows = list[tuple[bytes, int, int]]()
    now_ms = state.clock.wall_ms()
    start = max(first, request.subject)
    items_only = request.topic == InspectTopic.ITEM_SIZES
    scan = _item_rows(state, start) if items_only else _rows_of_range(state, start, end)
    count = ITEM_PAGE_ROWS if items_only else PAGE_ROWS
    page = state.read_budget.page(InspectTopic(request.topic), scan, count, PAGE_BYTES)
    for key, record in page.rows:
        if not record or (items_only and _key_kind(key) is not KeyKind.ITEM):
            continue
        kind, in_parts = _row_kind(state, key, record, now_ms)
        size = len(key) + records.size_of(record) + in_parts
        rows.append((key[row_keys.ROW_PREFIX_BYTES :], size, int(kind)))
    return {"rows": rows, "following": page.following}


def _rows_of_range(state: NodeState, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a range. One that the engine has deleted may come with an empty record."""
    for key, row in state.reader.walk_heads(start, end, reverse=False):
        if row and len(row) < records.size_of(row) and not _shows_its_kind(key, row):
            row = state.reader.visible(key)
        yield key, row or b""


def _shows_its_kind(key: bytes, head: bytes) -> bool:
    """Whether the beginning of a record is enough for ``_row_kind``. It is if the record has a
    single ordinary value, and the beginning includes the bytes that show the value's type."""
    start = records.only_value(head) or b""
    has_tag = len(start) >= max(len(SET_HEADER), len(evictable.HEADER))
    return has_tag and not row_keys.is_atomic_row(key) and _key_kind(key) is not KeyKind.COUNTER


def _item_rows(state: NodeState, start: bytes) -> Iterator[tuple[bytes, bytes]]:
    """A skip scan of the rest of a partition: the first row of each bucket, and then its items.
    That first row counts towards the page, so that a page of many buckets is bounded too."""
    _, end = row_keys.partition_range(row_keys.partition_of(start))
    rows = _rows_of_range(state, min(start, end), end)
    while row := next(rows, None):
        yield row
        key, _ = row
        items_start = row_keys.bucket_prefix(key) + ITEMS
        if key < items_start:
            rows = _rows_of_range(state, items_start, end)


def _row_counts(state: NodeState, _: Inspect) -> dict[str, Any]:
    trees = state.trees.by_partition.items()
    return {
        "rows": [
            (partition, tree.rows) for partition, tree in trees if state.ring.is_owner_of(partition)
        ]
    }


def _live_keys(state: NodeState, request: Inspect) -> dict[str, Any]:
    """For each partition, the number of a bucket's live keys and ordered items.
    The number is None if this member's copy of the partition may not be used for a listing. It is
    also None while the partition moves, because a majority of its present owners is then not a
    quorum."""
    ring = state.ring
    # The subject is the name of some key in the bucket. Without the key, it is the bucket's prefix.
    bucket = request.subject.removesuffix(row_keys.split_name(request.subject)[1])
    if any(mark.prefix.startswith(bucket) for mark in ring.clears):
        raise ValueError("the bucket is being cleared")
    # The member has to be as fit as for a read at the consistency level ``ONE``.
    if unfit := state.health.why_not(eligibility.READ_ALONE):
        raise ValueError(unfit)
    items = bucket + ITEMS
    # The distinct sets of owners. ``requested`` has the owners of each partition, and
    # ``shared_owners`` is set if these are the same for all partitions.
    groups = {ring.shared_owners} if ring.shared_owners else set(ring.requested)
    # The sets of owners that this member belongs to. ``JointOwners`` are those of a moving
    # partition.
    own = {group for group in groups if state.node_id in group and type(group) is not JointOwners}
    # All partitions are tested at once, because usually nothing is wrong with any.
    why_not = partial(state.health.why_not, eligibility.LIST)
    are_all_fit = own == groups and not why_not(range(len(ring.owners)))
    live: list[int | None] = [None] * len(ring.owners)
    for partition, tree in state.trees.by_partition.items():
        if are_all_fit or (ring.requested[partition] in own and not why_not((partition,))):
            live[partition] = tree.buckets().live(bucket, items)
    return {"live": live, "majority": max(map(len, groups)) // 2 + 1}


def _key_kind(key: bytes) -> KeyKind:
    return kind_of(key[row_keys.ROW_PREFIX_BYTES :])


def _row_kind(state: NodeState, key: bytes, record: bytes, now_ms: int) -> tuple[RowKind, int]:
    """What a row holds, and the bytes of its parts if it is a large entry."""
    if _key_kind(key) is KeyKind.COUNTER:
        return RowKind.KEPT if CounterParts.of(record).count(now_ms) else RowKind.DEAD, 0
    if not row_keys.is_atomic_row(key):
        if not (values := records.live_values(record, now_ms)):
            return RowKind.DEAD, 0
        if values[0].startswith(SET_HEADER):
            return RowKind.SET, 0
        if values[0].startswith(evictable.HEADER):
            return RowKind.EVICTABLE, 0
        return RowKind.SIBLINGS if len(values) > 1 else RowKind.KEPT, 0
    register = latest(record)
    if register is None or not register.content or 0 < register.expires_ms <= now_ms:
        return RowKind.DEAD, 0
    if state.ring.clears and has_cleared_value(state.ring.clears, key, record):
        return RowKind.DEAD, 0
    kind = RowKind.EVICTABLE if register.content.startswith(evictable.KINDS) else RowKind.KEPT
    return kind, _bytes_of_parts(record) if register.content.startswith(HEAD_KINDS) else 0


def _bytes_of_parts(record: bytes) -> int:
    """The size of the parts of a large value; 0 for any other. It is read from the names of the
    parts, or estimated if the names contain no sizes."""
    parts = parts_of(record)
    # ``parts_beside`` gives the sizes of all parts from the name of one, or else nothing.
    return (sum(parts_beside(parts[0]).values()) or len(parts) * PART_BYTES) if parts else 0
