"""Counts the keys of a bucket without listing them, from the row counts that members keep.

Each member tells for each of its partitions how many keys the bucket has there, with a hash of
their names (``records/bucket_counts.py``). If a majority of a partition's owners says the same,
then a listing at a quorum would show these keys. A partition still has to be listed in three cases:
its owners differ, one of its keys has an expiry, or too few of its owners answer.

In an answer, ``live`` has one integer for each partition, which holds both the count and the hash,
or None if the member cannot tell. ``keys_in`` adds up the counts in such integers.
``estimated_count`` runs ``tallied``, a generator that yields requests and receives their replies.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Any, Final

from dynamokv.api.listings.read_ahead import Span
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.records.bucket_counts import keys_in
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.types import NodeId
from dynamokv.wire import codec
from dynamokv.wire.messages import StatusReply
from dynamokv.wire.messages.inspection import Inspect, InspectTopic

ANSWER_MS: Final = 500
"""The wait for a member that hangs. The others' answers are usually enough."""

SPANS_MAX: Final = 16
"""Partitions that have to be listed are joined into at most this many *spans* (ranges of
partitions), since each span costs a request."""


def tallied(state: ProcessState, scope: Scope) -> Call[tuple[int, list[Span]]]:
    """Returns a count of keys and ordered items, and the spans of partitions that the count leaves
    out, which the caller has to list. A span is a pair: the first row key of its first partition,
    and the number of the partition after its last."""
    ring = state.ring
    up = state.peers.up
    # This member is asked first, and the members that are down last.
    members = sorted(ring.member_ids, key=lambda it: (it != state.node_id, it not in up))
    answers: list[dict[str, Any]] = []
    # In a ring whose members own all partitions, a majority of them is usually enough.
    majority = len(ring.owners[0]) // 2 + 1
    for asked in members[:majority], members[majority:]:
        if asked:
            answers += yield from _answers(state, scope, asked)
        agreed = _agreed(answers) or [None] * len(ring.owners)
        if None not in agreed:
            return keys_in(agreed), []
    spans = _spans([partition for partition, it in enumerate(agreed) if it is None], len(agreed))
    # A span may also cover agreed partitions. The caller lists those too, so do not count them.
    for start, until in spans:
        agreed[partition_of(start) : until] = [None] * (until - partition_of(start))
    return keys_in(agreed), spans


def _answers(state: ProcessState, scope: Scope, members: list[NodeId]) -> Call[list[Any]]:
    replies = yield [
        Inspect(
            id=0,
            version=0,
            budget_ms=min(ANSWER_MS, scope.budget_ms),
            member=member,
            known_epoch=state.ring.epoch,
            topic=int(InspectTopic.LIVE_KEYS),
            subject=scope.prefix + b"-",  # any key of the bucket will do
            since_ms=0,
            until_ms=0,
        )
        for member in members
    ]
    # Failures are ignored, and only leave more partitions to be listed. The listing raises if it
    # meets the same trouble.
    return [codec.decode(it.document) for it in replies if type(it) is StatusReply]


def _agreed(answers: list[dict[str, Any]]) -> list[int | None]:
    """For each partition, what a majority of its owners says, or None. Only the members that know
    the newest version (``epoch``) of the ring record count, because the others may be former
    owners."""
    if not answers:
        return []
    newest = max(answers, key=lambda it: it["epoch"])
    lists = [it["live"] for it in answers if it["epoch"] == newest["epoch"]]
    majority = newest["majority"]
    if lists.count(newest["live"]) >= majority and None not in newest["live"]:
        return [*newest["live"]]  # the usual case in a ring whose members own all partitions
    return [_said_by(majority, said) for said in zip(*lists, strict=True)]


def _said_by(majority: int, said: Sequence[int | None]) -> int | None:
    for tally in said:
        if tally is not None and said.count(tally) >= majority:
            return tally
    return None


def _spans(partitions: list[int], total: int) -> list[Span]:
    """At most ``SPANS_MAX`` spans that cover these partitions, of ``total`` in the ring."""
    spans: list[Span] = []
    for _, near in groupby(partitions, lambda it: it * SPANS_MAX // total):
        first, *others = near
        start = partition_range(first)[0]
        if spans and spans[-1][1] == first:
            start, _ = spans.pop()
        spans.append((start, max(others, default=first) + 1))
    return spans
