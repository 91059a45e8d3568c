"""Computes a Merkle root that owners can compare while a partition is being written.

To drop tombstones below a time C, the owners have to prove that they hold the same writes below C.
Under constant writes their present roots never agree. So in a *busy round* of tombstone collection,
each owner's tree keeps *notes*: the keys that change, each with its record before the first change.
The leader of the round names the keys that have changed in its own copy, the *busy keys*.

Each owner calls ``begin`` early in the round, and ``roots_below`` once it has the busy keys. The
*root below C* is the root at the start of the notes, in which the record of each busy key is
replaced by the part of its present record that is older than C.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.merkle.tree import root_after
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import record as records
from dynamokv.records.horizon_rules import gains_below, part_below
from dynamokv.records.keys import partition_of


class ChangeNotes:
    """The notes of one member."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        # By partition: its root when the notes began, and their expiry in monotonic seconds.
        self._begun: dict[int, tuple[bytes, float]] = {}

    def begin(self, partitions: Iterable[int]) -> None:
        """Note the changes from now on, in those of these partitions whose tree is known."""
        until = self._state.clock.monotonic() + limits.FENCE_SECONDS
        for partition in partitions:
            tree = self._state.trees.tree(partition)
            if tree is not None:
                self._begun[partition] = tree.begin_notes(), until

    def changed(self, partition: int) -> Collection[bytes]:
        """The keys that have changed since the notes began; none without notes."""
        tree = self._state.trees.tree(partition)
        return (tree.notes() or ()) if tree is not None else ()

    def roots_below(
        self, time: int, partitions: Iterable[int], busy: Iterable[bytes]
    ) -> dict[int, bytes]:
        """End the notes of these partitions. Returns the root below this time of each partition for
        which it can be computed, given the busy keys."""
        keys = defaultdict[int, set[bytes]](set)
        for key in busy:
            keys[partition_of(key)].add(key)
        roots = {}
        for partition in partitions:
            try:
                if root := self._root_below(time, partition, keys[partition]):
                    roots[partition] = root
            except StorageError:
                self._state.health.on_failed_read([partition])
            self._end(partition)
        return roots

    def expire(self, now: float) -> None:
        """End the notes that are older than ``FENCE_SECONDS``. Their rounds count as failed."""
        for partition in [p for p, (_, until) in self._begun.items() if until <= now]:
            self._end(partition)

    def _root_below(self, time: int, partition: int, busy: set[bytes]) -> bytes | None:
        tree = self._state.trees.tree(partition)
        durable_head = self._state.reader.visible_head
        # The notes are lost if the tree was dropped or replaced, as after a damaged row.
        if tree is None or (noted := tree.notes()) is None:
            return None
        # Give up if a record would have to be fetched from the disk.
        if not self._state.reader.working_set.has([*noted, *sorted(busy)], heads=True):
            return None  # rare, because these records have just been written
        # ``noted`` has each changed key with the *head* (the record without its values) that it had
        # when the notes began.
        for key, earlier in noted.items():
            # The root has the earlier record of a key that is not busy. So it proves nothing if
            # that key has since gained a version below C, or if the expiry of an expired version
            # has been extended.
            if key not in busy and gains_below(earlier, durable_head(key), time):
                return None
        # For each busy key: the digest to take out of the first root, and the one to put in.
        changes = []
        for key in sorted(busy):
            held = durable_head(key)
            counted = records.digest(noted.get(key, held))
            changes.append((key, counted, records.digest(part_below(held, time))))
        return root_after(self._begun[partition][0], tree.seed, changes)

    def _end(self, partition: int) -> None:
        self._begun.pop(partition, None)
        tree = self._state.trees.tree(partition)
        if tree is not None:
            tree.end_notes()
