"""The messages by which a backup reads the atomic keys of a ring as they were at one instant.

The backup sends a request for each member, with that member's id. The core only routes the request
to that member, where ``runtime/commits/snapshots.py`` answers it. If the member is down, the backup
gets a ``Failed``.

::

    PAUSE all ──> RESUME all ──> FINGERPRINTS, HEADS and RECORDS ──> END
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

from dynamokv import limits
from dynamokv.records.keys import SNAPSHOT_ID_BYTES, is_atomic_row
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import (
    DISTINCT,
    Cursor,
    Duration,
    Label,
    MemberId,
    PartitionNumber,
    RowKeys,
)

PAUSE_MS_MAX: Final = 1000
"""The longest time for which backups can hold up the writes of a member."""

IDLE_SECONDS: Final = 300.0
"""A snapshot ends after this time without a request: its backup is taken for dead."""


class SnapshotStep(IntEnum):
    """What a backup asks of a member. Append only."""

    PAUSE = 1
    """Open a snapshot, and begin no batch of writes until ``RESUME``. If that does not come within
    ``pause_ms``, the snapshot is lost."""
    RESUME = 2
    """Let the writes go on. It may be repeated, to keep the snapshot open."""
    END = 3
    FINGERPRINTS = 4
    """For each partition of the ring, a hash of its contents; empty where the member has none."""
    HEADS = 5
    """The next atomic rows of the ``listed`` partitions, from the key ``start`` on, without their
    values. A page may be empty. The next begins at ``following``, which is empty after the last."""
    RECORDS = 6
    """The records of ``keys``. The answer may cover only the first few keys, but covers at least
    one. The record of a missing row is empty."""


class SnapshotLoss(IntEnum):
    """Why a member has no part in a snapshot. Append only."""

    NONE = 0
    NOT_OPEN = 1
    """The member does not know the id: it has restarted, or the snapshot has ended."""
    PAUSE_RAN_OUT = 2
    ABANDONED = 3
    """The snapshot has had no request during ``IDLE_SECONDS``, or had to make way for later
    snapshots."""
    UNFIT = 4
    """The member may lack writes, has damaged rows, or has just started or is closing."""
    RANGE_CHANGED = 5
    """A range with rows of the snapshot was dropped, streamed in or repaired."""
    NO_ROOM = 6
    DISK_ERROR = 7


_Step = Annotated[int, Bounds(min(SnapshotStep).value, max(SnapshotStep).value)]
_Id = Annotated[bytes, Bounds(most=SNAPSHOT_ID_BYTES, is_data=False)]
_AtomicRow = Annotated[bytes, Bounds(test=is_atomic_row)]


@message(176, Trait.ANY_CALL | Trait.OPEN_TO_CLIENTS | Trait.RATE_LIMITED)
class SnapshotRequest(NamedTuple):
    """One ``SnapshotStep`` for the member with the id ``member``. ``known_epoch`` is that of the
    caller's topology. ``snapshot`` is the id from the member's answer to ``PAUSE``. Each step says
    which of the other fields it uses; the rest are 0 or empty. Rate limits count only ``HEADS`` and
    ``RECORDS``."""

    id: int
    version: int
    budget_ms: Duration
    member: MemberId
    known_epoch: int
    step: _Step
    snapshot: _Id
    pause_ms: Annotated[int, Bounds(most=PAUSE_MS_MAX)]
    listed: Annotated[list[PartitionNumber], Bounds(most=limits.PARTITIONS_MAX)]
    start: Cursor
    keys: Annotated[list[_AtomicRow], DISTINCT]

    @property
    def names(self) -> tuple[bytes, ...]:
        """Empty, because this request must not count as the use of a key."""
        return ()

    def validate(self) -> None:
        if self.listed != sorted({*self.listed}):
            raise ValueError("the partition numbers must ascend")


@message(177, Trait.CALL_ANSWER)
class SnapshotReply(NamedTuple):
    """The answer to any step.

    Attributes:
        loss: a ``SnapshotLoss``. If it is not 0, the other fields say nothing.
        snapshot: the id by which later requests name this snapshot.
        ring_version: the version of the member's ring at the pause.
        busy: the member has throttled its background work, because gets and puts are slow.
        fingerprints: for ``FINGERPRINTS``, a hash of each partition's contents; empty for an
            unknown one.
        following: for ``HEADS``, the ``start`` of the next page; empty after the last.
        keys, records: for ``HEADS`` and ``RECORDS``, the row keys and the record of each.
    """

    id: int
    loss: int
    snapshot: _Id
    ring_version: int
    busy: bool
    fingerprints: list[Label]
    following: Cursor
    keys: RowKeys
    records: Parallel[list[bytes]]

    @property
    def epoch(self) -> int:
        """The member's topology has at least this epoch. A caller with an older topology then asks
        for the newer one."""
        return self.ring_version
