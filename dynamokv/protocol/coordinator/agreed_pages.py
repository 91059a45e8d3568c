"""Reads a page of a key listing or a backup from a single replica, after checking that a quorum of
the replicas agrees. This is a digest read (as in Cassandra), whose digests are the roots of Merkle
trees.

One owner may have missed writes, so a listing needs a quorum. But if each owner of the quorum sends
its rows, every row is read twice and has to be merged. Comparing Merkle roots is much cheaper. If a
quorum of a partition's owners has the same root, each of them has every write that was acknowledged
at a quorum before the comparison began. So one of them can list the partition alone.

A *fingerprint* is a keyed hash of a root. A backup stores it with the partition's rows, and the
next backup skips the partition if its fingerprint is the same.

The coordinator of a scan (``scan.py``) gets its own roots from ``roots_of``, and asks the other
owners through a ``Comparison``. It then calls ``read`` for the leading partitions, up to the first
partition whose roots differ.

An *atomic* key is one whose writes Paxos decides. Its row may hold a proposal that is never chosen,
so such keys need more care (``Comparison._is_outdated``).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.merkle.messages import CompareRoots, SameRoots
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.listings import read_partitions
from dynamokv.records.keys import atomic_name, partition_range, prefix_range, row_key
from dynamokv.types import NodeId
from dynamokv.wire.messages import Scan, Scanned
from dynamokv.wire.messages.pages import UNKNOWN, Content, fingerprint_of

PAGES_AT_ONCE: Final = 4
"""A page from one replica is up to this many times as large as one that is merged from several:
some 4 ms of work. It shrinks when background work is throttled."""


def roots_of(state: NodeState, partitions: Iterable[int]) -> dict[int, bytes]:
    """The local Merkle roots of these partitions. The result stops before the first partition that
    this node does not replicate, or has no tree for."""
    roots = {}
    for partition in partitions:
        root = state.trees.root(partition)
        if root is None or state.node_id not in state.ring.replicas(partition):
            break
        roots[partition] = root
    return roots


class Comparison:
    """The roots of consecutive partitions, and what other owners have said about them."""

    def __init__(self, state: NodeState, roots: dict[int, bytes]) -> None:
        self._state = state
        self._roots = roots
        self._asked: dict[NodeId, list[int]] = {}  # by peer, the partitions that it compares
        self._differing: set[int] = set()

    def question(self, peer: NodeId, id: int) -> CompareRoots:
        """The question for an owner of some of the partitions."""
        state = self._state
        asked = self._asked[peer] = [it for it in self._roots if peer in state.ring.replicas(it)]
        return CompareRoots(
            id=id,
            version=state.ring.version,
            partitions=asked,
            roots=[self._roots[it] for it in asked],
        )

    def on_answer(self, peer: NodeId, answer: SameRoots) -> None:
        # A partition counts as equal only if every asked owner lists it in its answer. An owner
        # that has no tree for a partition does not list it.
        self._differing |= {*self._asked[peer]}.difference(answer.partitions)

    def end(self, prefix: bytes) -> int:
        """The first partition in which this node cannot list the names with this prefix alone,
        because another owner's root differs, or the comparison is outdated."""
        end = min(self._differing, default=max(self._roots) + 1)
        # Only the partitions that have keys with this prefix will be read.
        filled = self._state.trees.with_prefix(range(min(self._roots), end), prefix)
        return next((it for it in filled if self._is_outdated(it, prefix)), end)

    def _is_outdated(self, partition: int, prefix: bytes) -> bool:
        """Whether the comparison of this partition is no longer valid: the local tree has been
        dropped since, or an atomic key may have changed.

        It does no harm if a page shows a later write of an ordinary key. But a later write of an
        atomic key may be a Paxos proposal that is never chosen, so the page must show what the
        quorum has agreed on."""
        reader = self._state.reader
        trees = self._state.trees
        if partition not in trees.by_partition:
            return True
        first, end = prefix_range(partition, prefix)
        # Atomic keys sort last, so this leaves only their part of the range.
        first = max(first, row_key(partition, atomic_name(b"", b"")))
        # The range has no atomic keys, or this node alone is the quorum.
        if first >= end or not self._asked:
            return False
        # A write that is under way may already show in the rows, although the root has not changed
        # yet.
        if reader.is_changing(first, end):
            return True
        if trees.root(partition) == self._roots[partition]:
            return False
        # Something was written since. That matters only if there are atomic keys. Within
        # ``attempt``, a cold row raises ``WouldBlock`` in place of waiting for the disk.
        try:
            return reader.working_set.attempt(lambda: any(reader.scan_heads(first, end)))
        except StorageError:
            return True

    def fingerprints(self) -> list[bytes]:
        """For each partition, the fingerprint on which the owners agree, or else ``UNKNOWN``."""
        return [
            UNKNOWN if partition in self._differing else _fingerprint(self._state, root)
            for partition, root in self._roots.items()
        ]


def read(state: NodeState, scan: Scan, content: int | None) -> tuple[Scanned, int]:
    """The first rows of partitions that have a tree, and the number of deleted rows that were left
    out. ``content`` is ``RECORDS`` if a backup wants the values too, and None for a listing of
    keys. Raises ``StorageError``."""
    filled = filter(state.trees.rows, scan.partitions)  # A tree knows if its partition is empty.
    pages = state.load.background_rate.part_of(PAGES_AT_ONCE)  # fewer while it is throttled
    with_values = content == Content.RECORDS
    # A listing can leave out tombstones, because it is not merged with another copy whose older
    # values they would have to hide. But expired keys stay in the listing. Otherwise a member whose
    # clock is ahead would hide live keys from ``clear()``.
    return read_partitions(
        state, scan, filled, pages, with_values=with_values, skips_deleted=content is None
    )


def fingerprints_of(state: NodeState, scan: Scan, rows: Scanned) -> list[bytes]:
    """The fingerprints of the partitions that ``read`` has just shown, wholly or in part. They
    describe what was read, which may be newer than what was compared."""
    # The next page begins at the key ``following``.
    shown = [it for it in scan.partitions if partition_range(it)[0] < rows.following]
    # A write in progress may be in the rows before it is in the tree. The fingerprint would then
    # not describe the rows, and a later backup could skip the partition wrongly.
    return [
        UNKNOWN if state.reader.is_changing(*partition_range(it)) else _fingerprint(state, root)
        for it, root in roots_of(state, shown).items()
    ]


def _fingerprint(state: NodeState, root: bytes) -> bytes:
    # A ``clear()`` in progress deletes keys without changing a root.
    return UNKNOWN if state.ring.clears else fingerprint_of(root, state.ring.record.context_key)
