"""Marks the atomic keys in a listing whose state Paxos may not have chosen.

An *atomic* key is written by Paxos, so a write takes effect only if a majority of the key's owners
(replicas) accepts it.

The coordinator of a key listing or a backup (``scan.py``) merges the rows of a quorum of owners,
and calls ``marked`` before it replies. For an atomic key, such a merge shows the latest proposal,
which may be on one owner only and never take effect. So a row on which the owners differ gets a
further, made-up sibling: the *mark*. The caller makes a Paxos read of each atomic key that is
listed with siblings, and that read settles the key's value (``api/listings/listing.py``). A key
with real siblings needs the same read, because Paxos ballots decide which sibling counts, and a
listing shows no ballots.

Rules:
    - A caller that lists keys only to delete them makes no Paxos read. So in a listing of keys, the
      mark is the oldest sibling and has expired. It then neither makes a deleted key appear nor
      hides a live key.
    - For a backup, the mark has not expired, so that the key is listed and read. The mark carries
      the present time. Otherwise the next backup could take the row for unchanged after another
      proposal has won.
    - Owners do not count as differing if one has a tombstone, and another has no row. Otherwise the
      caller's read could write back a tombstone that some owners have already garbage-collected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import record as records
from dynamokv.records.keys import is_atomic_row, partition_of
from dynamokv.types import ACTOR_BYTES, Actor, NodeId
from dynamokv.wire.messages import Scanned

_NOBODY: Final = Actor(bytes(ACTOR_BYTES))
"""The actor id of the mark in the vector clock. It sorts before the ids of all real writers."""


def marked(
    state: NodeState,
    merged: Mapping[bytes, bytes],
    answers: Mapping[NodeId, Scanned],
    *,
    for_backup: bool,
) -> dict[bytes, bytes]:
    """The atomic rows of a merged page for which some owner's copy differs from the merge, each
    with the mark added. ``merged`` has the page's records by key, and ``answers`` what each member
    sent."""
    atomic = [*filter(is_atomic_row, merged)]
    undecided = set[bytes]()
    for member, answer in answers.items():
        copies = dict(zip(answer.keys, answer.records, strict=True))
        undecided.update(
            key
            for key in atomic
            if _differ(merged[key], copies.get(key, records.ABSENT))
            and member in state.ring.owners_of(partition_of(key))
        )
    # In a listing, the time 1 makes the mark the oldest sibling. An expiry of 0 means never.
    time = state.clock.wall_ms() if for_backup else 1
    expires_ms = 0 if for_backup else records.LONG_AGO_MS
    mark = Version(Dot(_NOBODY, time), b"", tombstone=False, expires_ms=expires_ms)
    return {key: _beside(mark, merged[key]) for key in undecided}


def _differ(one: bytes, other: bytes) -> bool:
    """Whether two records differ, and at least one has more than tombstones."""
    return one != other and (records.has_value(one) or records.has_value(other))


def _beside(mark: Version, record: bytes) -> bytes:
    versions, context = records.decode(record)
    return records.encode(KeyState((mark, *versions), {**context, _NOBODY: mark.dot.time}))
