"""Change notes: an owner notes which keys change during a busy round (``busy_round``), so that it
can compute a Merkle root that writes at or above the round's time C do not change.

The *root below C* is the root at the start of the notes, in which each busy key counts with the
present part of its record below C (``horizon_rules.part_below``), instead of its record.

Rules:
    - There is no such root if any other key has gained a version below C since, or a dead version
      lives longer. The fence would have refused that, and the compared root does not show it.
    - Notes belong to the tree. If it is dropped or replaced, as after a damaged row, they end.
    - Notes end when they are used, or after ``FENCE_SECONDS``, so a failed round leaves none.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.merkle.tree import root_after
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.horizon_rules import gains_below, part_below
from dynamokv.wire.stored.keys import partition_of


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
        """End the notes of these partitions. Returns the root below this time of each that has
        one, given the busy keys."""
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
        """End the notes of rounds that have failed."""
        for partition in [p for p, (_, until) in self._begun.items() if until <= now]:
            self._end(partition)

    def _root_below(self, time: int, partition: int, busy: set[bytes]) -> bytes | None:
        tree, visible = self._state.trees.tree(partition), self._state.reader.visible
        if tree is None or (noted := tree.notes()) is None:
            return None
        for key, earlier in noted.items():
            if key not in busy and gains_below(earlier, visible(key), time):
                return None
        changes = []
        for key in sorted(busy):
            held = visible(key)
            counted = records.digest(noted.get(key, held))
            changes.append((key, counted, records.digest(part_below(held, time))))
        return root_after(self._begun[partition][0], tree.seed, changes)

    def _end(self, partition: int) -> None:
        self._begun.pop(partition, None)
        tree = self._state.trees.tree(partition)
        if tree is not None:
            tree.end_notes()
