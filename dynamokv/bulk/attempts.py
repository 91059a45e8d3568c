"""Retries a backup or an export whose snapshot is lost, or lets it go on without a snapshot.

A snapshot shows the atomic keys at one instant. To take it, all members pause their writes briefly
(see ``snapshot.py``). A snapshot is *lost* if it cannot be taken, or ends before all keys are read.

Rules:
    - A member ends a snapshot at any trouble, such as a disk error. The *task*, which is the backup
      or the export, then begins again with a new snapshot. Later attempts allow a longer pause,
      because the first may have been too short for a distant member.
    - If no snapshot lasts, the task fails, unless its caller accepts that each key is read at a
      different moment.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import closing
from math import inf
from typing import Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_rows import RingRows
from dynamokv.bulk.snapshot import RingSnapshot, SnapshotLost
from dynamokv.bulk.snapshot_rows import SnapshotRows
from dynamokv.errors import NoSnapshot
from dynamokv.types import NodeId
from dynamokv.util.backoff import Backoff
from dynamokv.util.logs import get_logger

PAUSES_MS: Final = (250, 500, 1000, 1000, 1000, 1000, 1000, 1000)
"""For each attempt, the longest time for which members pause their writes. A pause lasts that long
only if this process fails to end it."""

FIRST_WAIT_SECONDS: Final = 0.25
"""The wait before the second attempt. Each later wait is twice as long, so all waits together
outlast a member's restart."""

QUIET_ATTEMPTS: Final = 2
"""This many attempts begin without a warning, because one lost snapshot is routine. Later attempts
log a warning, because the task would otherwise seem to hang."""

RISK: Final = "it may hold half a transaction, or an index that differs from its items"
"""What can be wrong with a backup or an export that had no snapshot, for messages."""

_log = get_logger("dynamokv.backup")


def read_at_one_instant[T](
    store: BlockingStore,
    pace: Pacer,
    read: Callable[[RingRows], T],
    *,
    task: str,
    required: bool,
) -> T:
    """Call ``read`` with the rows of a snapshot or, if no snapshot lasts, with the live rows.

    Args:
        task: ``"backup"`` or ``"export"``, for messages.
        required: raise ``NoSnapshot`` instead of reading without a snapshot.
    """
    try:
        return read_snapshot(store, pace, read, task)
    except SnapshotLost as lost:
        reason = lost.reason
    if required:
        raise no_snapshot(task, reason)
    result = read(RingRows(store, pace))
    warn_of_no_snapshot(task, reason)
    return result


def no_snapshot(task: str, reason: str, outcome: str = "") -> NoSnapshot:
    """The error for a task without a snapshot. ``outcome`` is a sentence that tells what the failed
    task has left behind."""
    return NoSnapshot(
        f"this {task} has no snapshot ({reason}), so {RISK}: repeat it when `status --check` "
        f"passes, or accept that with --accept-no-snapshot (accept_no_snapshot=True){outcome}"
    )


def warn_of_no_snapshot(task: str, reason: str) -> None:
    """Log that a task had no snapshot, after its caller has accepted the risk."""
    _log.warning("this %s had no snapshot (%s), so %s", task, reason, RISK)


def read_snapshot[T](
    store: BlockingStore, pace: Pacer, read: Callable[[RingRows], T], task: str
) -> T:
    """Call ``read`` with the rows of a snapshot, and again with a new snapshot if that is lost.
    Raises ``SnapshotLost`` after the last attempt."""
    present = RingRows(store, pace)
    # How many snapshots each member has failed to serve. Later attempts prefer other members.
    losses = Counter[NodeId]()
    reason = ""
    backoff = Backoff(FIRST_WAIT_SECONDS, longest=inf)
    for attempt, pause_ms in enumerate(PAUSES_MS):
        if attempt:
            say = _log.info if attempt < QUIET_ATTEMPTS else _log.warning
            text = "this %s has lost its snapshot (%s), and begins attempt %d of %d"
            say(text, task, reason, attempt + 1, len(PAUSES_MS))
            pace.wait(backoff.take())
        # This asks the owners of all partitions for a hash of their rows. The result is not needed:
        # from the answers, an idle client learns the present owners.
        present.confirmed()
        try:
            with closing(RingSnapshot(store, pace, losses)) as snapshot:
                snapshot.take(pause_ms)
                return read(SnapshotRows(store, pace, snapshot))
        except SnapshotLost as lost:
            reason = lost.reason
            if lost.is_final:
                break
    raise SnapshotLost(reason)
