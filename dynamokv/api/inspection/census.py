"""A census of the buckets: one owner of each partition lists the sizes of its rows.

Rules:
    - Keys are spread evenly, so the partitions that were read are a random sample. If they are not
      all, the sums are scaled up, and are estimates.
    - An owner for which hints wait has missed writes, so the other owners are asked first.
    - One page is under way at a time, and a pause follows it. So a busy ring is asked less often.
    - Prefixes are hierarchical heavy hitters: one is shown if it has a large share of its bucket
      beyond that of the longer prefixes that are shown.
"""

from __future__ import annotations

import heapq
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import Any, Final

from dynamokv.api.calls import Call
from dynamokv.api.handles import BaseStore
from dynamokv.api.inspection.questions import Inquiry
from dynamokv.api.replies import shown
from dynamokv.ports import Clock
from dynamokv.wire.messages.inspection import InspectTopic, RowKind
from dynamokv.wire.stored import keys as row_keys
from dynamokv.wire.stored.part_names import PARTS_BUCKET

SAMPLE_ROWS: Final = 100_000
"""The default size of a sample. A bucket with 2 % of the keys is then off by about 2 %."""

PAUSE_FACTOR: Final = 3
PAUSE_SECONDS_MAX: Final = 0.1
"""The pause after a page, as a multiple of the time that the page took, and at most."""

RATE_LIMIT_SECONDS: Final = 30.0
"""The longest wait of a page for a rate limit, which other callers may use up all the time."""

ROW_BYTES: Final = 4096
SMALL_PAGE_BYTES: Final = 16 * ROW_BYTES
"""A row costs as much as this many bytes. A small page is like a get, and needs no pause."""

PREFIXES_MAX: Final = 20_000
PREFIX_DEPTH_MAX: Final = 10
PREFIX_SHARE_MIN: Final = 0.02
"""The prefixes that are counted for a bucket and for a key, and the share that one needs."""

_SEGMENT: Final = re.compile(rb"[^:./|_-]*[:./|_-]")
_KINDS: Final = {row_keys.LEASE_BUCKET.encode(): "locks", PARTS_BUCKET.encode(): "parts"}


class _BucketTally:
    """The rows of one bucket so far. ``limit``: of its largest keys and prefixes."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._rows, self._bytes = Counter[int](), Counter[int]()
        self._largest: list[tuple[int, bytes]] = []
        self._prefix_keys, self._prefix_bytes = Counter[bytes](), Counter[bytes]()

    def add(self, key: bytes, size: int, kind: int) -> None:
        self._rows[kind] += 1
        self._bytes[kind] += size
        if kind == RowKind.DEAD:
            return
        push = heapq.heappush if len(self._largest) < self._limit else heapq.heappushpop
        push(self._largest, (size, key))
        for prefix in accumulate(_SEGMENT.findall(key + b":")[:-1][:PREFIX_DEPTH_MAX]):
            self._prefix_keys[prefix] += 1
            self._prefix_bytes[prefix] += size
        if len(self._prefix_bytes) > PREFIXES_MAX:
            for prefix, _ in self._prefix_bytes.most_common()[PREFIXES_MAX // 2 :]:
                del self._prefix_bytes[prefix], self._prefix_keys[prefix]

    def summary(self, bucket: bytes, is_atomic: bool, scale: float) -> dict[str, Any]:
        size = self._bytes.total() - self._bytes[RowKind.DEAD]
        ordinary = "sets" if self._rows[RowKind.SET] else "ordinary"
        return {
            "bucket": shown(bucket),
            "atomic": is_atomic,
            "kind": _KINDS.get(bucket, "atomic") if is_atomic else ordinary,
            "keys": round((self._rows.total() - self._rows[RowKind.DEAD]) * scale),
            "keys_with_siblings": round(self._rows[RowKind.SIBLINGS] * scale),
            "bytes": round(size * scale),
            "evictable_share": self._bytes[RowKind.EVICTABLE] / (size or 1),
            "dead_bytes": round(self._bytes[RowKind.DEAD] * scale),
            "largest_keys": [
                {"key": shown(key), "bytes": it} for it, key in sorted(self._largest, reverse=True)
            ],
            "largest_prefixes": [
                {
                    "prefix": shown(it),
                    "keys": round(self._prefix_keys[it] * scale),
                    "bytes": round(self._prefix_bytes[it] * scale),
                }
                for it in self._heavy_prefixes(size)
            ],
        }

    def _heavy_prefixes(self, total: int) -> list[bytes]:
        least = total * PREFIX_SHARE_MIN
        sizes, own = self._prefix_bytes, Counter[bytes]()
        heavy = [it for it in sizes if sizes[it] >= least and self._prefix_keys[it] > 1]
        for prefix in sorted(heavy, key=len, reverse=True):
            rest = sizes[prefix] - sum(size for it, size in own.items() if it.startswith(prefix))
            # One that all keys have, such as Django's version, adds nothing to longer ones.
            if rest >= least and not (own and sizes[prefix] == total):
                own[prefix] = rest
        return sorted(own, key=sizes.__getitem__, reverse=True)[: self._limit]


def census(
    store: BaseStore, sample_rows: float, limit: int, on_progress: Callable[[float, int], None]
) -> Call[dict[str, Any]]:
    """The buckets, largest first. It ends with the partition in which it reaches ``sample_rows``.
    ``on_progress`` gets the share that is done, and the rows so far."""
    state = store._session.running().state
    inquiry, partitions = Inquiry(state, patience=RATE_LIMIT_SECONDS), len(state.ring.owners)
    tallies = defaultdict[tuple[bytes, bool], _BucketTally](lambda: _BucketTally(limit))
    # Any question finds the absent members, with one wait for all of them.
    answers = yield from inquiry.ask_all(InspectTopic.KEY, row_keys.name_of(b"", b"-"))
    absent = set(inquiry.failures)
    behind = {member for it in answers.values() for member in it["hinted"]}
    rows = read = 0
    for partition in range(partitions):
        if rows >= sample_rows:
            break
        owners = [it for it in state.ring.owners[partition] if it not in absent]
        owners.sort(key=behind.__contains__)
        if (found := (yield from _rows_of(inquiry, partition, owners, state.clock))) is None:
            continue
        for name, size, kind in found:
            bucket, key = row_keys.split_name(name)
            tallies[bucket, row_keys.is_atomic_name(name)].add(key, size, kind)
        rows, read = rows + len(found), read + 1
        on_progress(min(1, max((partition + 1) / partitions, rows / sample_rows)), rows)
    if not read:
        raise inquiry.error()
    buckets = [tally.summary(*bucket, partitions / read) for bucket, tally in tallies.items()]
    return {
        "buckets": sorted(buckets, key=lambda it: -it["bytes"]),
        "estimate": read < partitions,
        "partitions": partitions,
        "partitions_read": read,
        "unanswered": inquiry.unanswered(),
    }


def _rows_of(
    inquiry: Inquiry, partition: int, owners: Iterable[bytes], clock: Clock
) -> Call[list[Any] | None]:
    """The rows of a partition; None if no owner lists them. One that has failed is asked last."""
    rows = []
    position = row_keys.partition_range(partition)[0]
    for owner in sorted(owners, key=inquiry.failures.__contains__):
        while True:
            began = clock.monotonic()
            page = (yield from inquiry.ask([owner], InspectTopic.SIZES, position)).get(owner)
            if page is None:
                break
            rows += page["rows"]
            if sum(size + ROW_BYTES for _, size, _ in page["rows"]) > SMALL_PAGE_BYTES:
                yield min((clock.monotonic() - began) * PAUSE_FACTOR, PAUSE_SECONDS_MAX)
            if not (position := page["following"]):
                return rows
    return None
