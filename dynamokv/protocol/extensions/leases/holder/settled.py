"""Which records of a lease holder's store may be shown without a quorum: those of *settled* keys.

A read lease lets its holder answer reads alone, but only for keys whose latest write it is known to
have. A list of those keys would grow with the store. So this file keeps two bits for each *branch*
of a partition's Merkle tree (a 32nd of its keys), and lists only the exceptions, as Hermes lists
its invalid keys (Katsarakis and others, ASPLOS 2020).

The holder asks ``key in settled`` before each local read. Comparisons of Merkle trees with the
other owners report to ``on_compared``. The holder enters the exceptions itself, in ``unsettled``,
``missed`` and ``was_cached``, as writes are missed, or are *staged* (on their way to the disk).

Rules:
    - A branch is *current* if it was found equal to the same branch at each other owner, and the
      leases have had no gap since. The holder then has every acknowledged write in the branch, or
      knows that it has *missed* that write.
    - A branch is *decided* if no value of an atomic key in it can be lost to another Paxos
      proposal, and no process can read an older value. That stays true under later leases.
    - An ordinary key is settled if its branch is current. An atomic key is settled if its branch is
      current and decided. The exceptions are the keys that a missed write or a proposal has
      *unsettled*.
    - An ordinary key that was in the read table (the holder's cache) until a write of it was staged
      is settled even if its branch is not current. This helps hot keys, whose branches may never be
      found equal, because some write is always under way. The rule does not apply in a damaged
      partition, where repair may replace the cached record with an older one.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from dynamokv.merkle.tree import FAN_OUT, branch_of
from dynamokv.records.keys import END_OF_DATA, is_atomic_row, is_lock_row, partition_of
from dynamokv.util.classes import NamedTuple

ALL_BRANCHES: Final = (1 << FAN_OUT) - 1

UNSETTLED_MAX: Final = 16_384
"""The most keys in ``unsettled``. If there are more, the holder forgets these keys, and with them
all that it has proved of their partitions."""


class ComparedBranches(NamedTuple):
    """The result of comparing one partition with the other owners, with a bit for each branch."""

    equal: int
    decided: int  # a subset of ``equal``


class SettledKeys:
    """What one holder knows of its store.

    Attributes:
        seed: the hash seed of the Merkle trees that were compared.
        current, decided: for each partition, a bit mask of its current branches, and a bit mask of
            its decided branches.
        unsettled: maps each unsettled key to the time when it became unsettled, in the clock's
            monotonic seconds.
        missed: the unsettled keys of which a write may have been answered without this holder.
        was_cached: keys that have left the read table only because a write of them was staged.
        damaged: partitions in which a read has failed, and no branch has been found equal since.
        losses: how often ``distrust`` or ``forget`` was called, or partitions have got new leases.
            A comparison that began under a lower count proves nothing.
    """

    def __init__(self) -> None:
        self.seed = self.losses = 0
        self.current: dict[int, int] = {}
        self.decided: dict[int, int] = {}
        self.unsettled: dict[bytes, float] = {}
        self.missed: set[bytes] = set()
        self.was_cached: set[bytes] = set()
        self.damaged: set[int] = set()

    def __contains__(self, key: bytes) -> bool:
        """Whether the key of this row is settled. A lock never is."""
        if key in self.unsettled:
            return False
        partition = partition_of(key)
        branches = self.current.get(partition, 0)
        if is_atomic_row(key):
            branches &= 0 if is_lock_row(key) else self.decided.get(partition, 0)
        elif key in self.was_cached:
            return True
        if not branches:
            return False
        return branches == ALL_BRANCHES or bool(branches >> branch_of(key, self.seed) & 1)

    def has_every_write(self, prefix: bytes) -> bool:
        """Whether the store has all acknowledged writes of the rows with this prefix."""
        is_current = self.current.get(partition_of(prefix)) == ALL_BRANCHES
        return is_current and not any(key.startswith(prefix) for key in self.missed)

    def knows(self, partition: int) -> bool:
        """Whether there is anything to ``forget``."""
        return bool(self.current.get(partition) or self.decided.get(partition))

    def is_complete(self, partition: int) -> bool:
        """Whether all branches of a partition are current and decided."""
        return self.current.get(partition) == self.decided.get(partition) == ALL_BRANCHES

    def settle(self, key: bytes) -> None:
        self.unsettled.pop(key, None)
        self.missed.discard(key)

    def on_compared(self, began: float, found: dict[int, ComparedBranches]) -> None:
        """Take in the results of a comparison, by partition. ``began`` is when it began."""
        for partition, (equal, decided) in found.items():
            self.current[partition] = self.current.get(partition, 0) | equal
            self.decided[partition] = self.decided.get(partition, 0) | decided
            if equal:
                self.damaged.discard(partition)
        # Settle each key whose branch is proved, unless the key was unsettled after the comparison
        # began.
        for key, since in [*self.unsettled.items()]:
            if since < began and partition_of(key) in found:
                equal, decided = found[partition_of(key)]
                proved = decided if is_atomic_row(key) else equal
                if proved >> branch_of(key, self.seed) & 1:
                    self.settle(key)

    def distrust(self) -> None:
        """Treat no branch as current, because writes may have been answered without this holder."""
        self.current.clear()
        self.was_cached.clear()
        self.losses += 1

    def forget(self, partitions: Collection[int]) -> None:
        """Forget what is known of these partitions, because their rows may have changed
        unnoticed."""
        self.losses += 1
        self.was_cached.clear()
        for partition in partitions:
            self.current.pop(partition, None)
            self.decided.pop(partition, None)
        for key in [key for key in self.unsettled if partition_of(key) in partitions]:
            self.settle(key)

    def prune(self) -> None:
        """Drop the unsettled keys that are never read locally, and enforce ``UNSETTLED_MAX``."""
        # Locks are never read locally. Nor are the member's internal rows, whose keys are not below
        # ``END_OF_DATA``.
        for key in [key for key in self.unsettled if key >= END_OF_DATA or is_lock_row(key)]:
            self.settle(key)
        if len(self.unsettled) > UNSETTLED_MAX:
            self.forget({*map(partition_of, self.unsettled)})
