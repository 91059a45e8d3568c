"""A member's part of a consistent snapshot, by which a backup shows atomic keys at one instant.

Members share no exact clock, so a backup cannot ask each for its rows at an agreed time. Instead,
it pauses the commit queues of all members, and resumes them when all have answered. So the pauses
share an instant, and each member's ``Images`` show its rows as a power cut at that instant would
have left them. To the protocol core, the pause looks like a slow fsync.

An *image* is a copy of a row, which is made before its first change after that instant, the *cut*.

The runtime passes each ``SnapshotRequest`` to ``serve``. All of this file runs on the event loop.
A backup takes these steps:

``PAUSE``, ``RESUME``    open a snapshot, and let the commits go on
``FINGERPRINTS``         a hash of each partition at the cut, by which a backup compares owners
``HEADS``, ``RECORDS``   a page of rows without their values; the whole records of some keys
``END``                  close the snapshot. One that ends for any other reason is *lost*

Rules:
    - A paused member begins no batch of writes. Otherwise a backup could contain a write, but lack
      an earlier write that it depends on.
    - A pause ends by itself, and its snapshot with it. So a dead backup blocks nobody for long, and
      a wrong clock only causes a retry. Pauses that overlap share one limit.
    - The member chooses the snapshot's id. Otherwise a repeated ``PAUSE`` could be mistaken for the
      first one.
    - If this member's copy is not trusted in Paxos, for example because it may have lost writes, it
      does not count for a snapshot either.
    - A snapshot *pins* its partitions: if a partition moves to another member, its rows are deleted
      here only after the snapshot has ended. So no move waits for a backup, and no move ends a
      snapshot. A store that is short of room pins nothing, because the purpose of the move may be
      to free room.
    - The images of a snapshot are deleted when it ends, and images left from before a restart are
      deleted when the member starts.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from math import inf
from pathlib import Path
from typing import Final

from dynamokv.ports import StorageEngine
from dynamokv.protocol.base.effects import Effect, Origin, answer
from dynamokv.protocol.coordinator.agreed_pages import Comparison, roots_of
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.records.keys import END_OF_IMAGES, IMAGES, SNAPSHOT_ID_BYTES, end_of_prefix
from dynamokv.runtime.commits.commit_queue import CommitQueue, lacks_space, log
from dynamokv.runtime.commits.images import Images, PageBudget, rows_in
from dynamokv.wire.messages.pages import UNKNOWN
from dynamokv.wire.messages.snapshots import (
    IDLE_SECONDS,
    PAUSE_MS_MAX,
    SnapshotLoss,
    SnapshotReply,
    SnapshotRequest,
    SnapshotStep,
)

type Later = Callable[[float, Callable[[], None]], None]
"""Runs an action on the loop after some seconds, and then sends messages and commits."""

OPEN_MAX: Final = 4
"""The most snapshots that may be open, because each of them copies every changed row. If one more
is opened, the snapshot that has gone longest without a request is ended: its backup is most likely
dead."""

LOSSES_KEPT: Final = 16
"""For how many ended snapshots the reason is kept, so that their backups can be told."""

REVIEW_SECONDS: Final = 1.0
"""Time between two checks of an open snapshot."""

PINNING_SHARE_MAX: Final = 3 / 4
"""A store pins partitions while it uses at most this share of its room. The rest is kept for
partitions that move to this member meanwhile."""

SWEEP_SECONDS: Final = 0.005
SWEEP_RETRY_SECONDS: Final = 10.0
"""Images are deleted page by page. ``SWEEP_SECONDS`` is the pause between two pages, which leaves
time for writes. ``SWEEP_RETRY_SECONDS`` is the pause after a page has failed."""

_UNFIT_REASONS: Final = (eligibility.JUST_STARTED, eligibility.REFUSING, *eligibility.PROPOSE)
"""The reasons for which this member's copy does not count for a snapshot."""


class Snapshot:
    """One open snapshot.

    Attributes:
        partitions, ring_version: this member's partitions and ring version at the pause.
        images: keeps and reads the rows as they were at the cut. Its ``loss`` is the reason for
            which the snapshot has to end, and is false while there is none.
        fingerprints: by partition, its hash at the cut; ``UNKNOWN`` where there is none.
        has_clears: at the pause, the ring had clear marks, which hide the keys of cleared caches.
            Then no fingerprint is taken.
        asked_at: the monotonic time of the backup's last step.
        paused_until: when its pause runs out; None once it is resumed.
    """

    def __init__(
        self, state: NodeState, engine: StorageEngine, directory: Path | None, paused_until: float
    ) -> None:
        ring = state.ring
        self.id = state.rng.randbytes(SNAPSHOT_ID_BYTES)
        self.ring_version = ring.version
        self.partitions = [
            partition
            for partition in range(len(ring.owners))
            if ring.node_id in ring.replicas(partition)
        ]
        self.images = Images(
            self.id, engine, self.partitions, ring.clears, directory, state.clock.monotonic
        )
        self.fingerprints = [UNKNOWN] * len(ring.owners)
        self.has_clears = bool(ring.clears)
        self.paused_until: float | None = paused_until
        self.asked_at = state.clock.monotonic()


class Snapshots:
    """The snapshots of one member.

    Attributes:
        directory: the store's directory, if it has one.
    """

    def __init__(
        self,
        state: NodeState,
        queue: CommitQueue,
        perform: Callable[[list[Effect]], None],
        later: Later,
    ) -> None:
        self.directory: Path | None = None
        self._state = state
        self._queue = queue
        self._perform = perform
        self._later = later
        self._now = state.clock.monotonic
        self._open: dict[bytes, Snapshot] = {}
        self._losses: dict[bytes, SnapshotLoss] = {}
        self._pauses_end = inf  # the limit of the pauses that overlap now
        self._is_closed = False
        # While it has images, the commit queue calls this before it begins a batch.
        queue.is_paused = self._review_pauses

    def serve(self, origin: Origin, request: SnapshotRequest) -> None:
        """Take a step of a backup, and answer it."""
        if request.step == SnapshotStep.PAUSE:
            self._answer(origin, self._pause(request))
        elif (snapshot := self._open.get(request.snapshot)) is None:
            self._refuse(origin, self._losses.get(request.snapshot, SnapshotLoss.NOT_OPEN))
        elif request.step == SnapshotStep.END:
            self._answer(origin, snapshot)
            self._end(snapshot, SnapshotLoss.NOT_OPEN)
        else:
            snapshot.asked_at = self._now()
            if request.step == SnapshotStep.RESUME:
                snapshot.paused_until = None
                self._answer(origin, snapshot)
            elif snapshot.images.is_cut:
                self._read(origin, snapshot, request)
            else:
                # ``at_rest`` runs it as soon as no batch is at the disk, and so after the cut.
                self._queue.at_rest(partial(self._read, origin, snapshot, request))

    def close(self) -> None:
        """End all snapshots, so that no pause delays the last writes of a member that shuts down.
        Its next start deletes the images."""
        self._is_closed = True
        for snapshot in [*self._open.values()]:
            self._end(snapshot, SnapshotLoss.UNFIT)

    # --- the pause --------------------------------------------------------------------------------

    def _pause(self, request: SnapshotRequest) -> Snapshot:
        state = self._state
        queue = self._queue
        now = self._now()
        if not self._review_pauses():
            self._pauses_end = now + PAUSE_MS_MAX / 1000
        until = min(now + request.pause_ms / 1000, self._pauses_end)
        snapshot = Snapshot(state, queue.engine, self.directory, until)
        self._open[snapshot.id] = snapshot
        # The queue shows each batch to these images first, so that they can copy the old rows.
        queue.images += (snapshot.images,)
        self._pin()
        # ``lose`` only records why the snapshot must end. ``_review`` then ends it.
        if self._is_closed or state.ring.topology is None or request.member != state.node_id:
            snapshot.images.lose(SnapshotLoss.UNFIT)
        if self._review(snapshot):
            if len(self._open) > OPEN_MAX:
                oldest = min(self._open.values(), key=lambda other: other.asked_at)
                self._end(oldest, SnapshotLoss.ABANDONED)
            queue.at_rest(partial(self._cut, snapshot))
            self._later(until - now, partial(self._end_pause, snapshot))
        return snapshot

    def _review_pauses(self) -> bool:
        """End the snapshots whose pause has run out, and return whether any snapshot still pauses
        the commits. It looks at the clock, because timers do not run in a long round of the
        application's loop."""
        is_paused = False
        for snapshot in [*self._open.values()]:
            if snapshot.paused_until is not None and self._now() >= snapshot.paused_until:
                snapshot.images.lose(SnapshotLoss.PAUSE_RAN_OUT)
            if snapshot.images.loss:
                self._end(snapshot, snapshot.images.loss)
            elif snapshot.paused_until is not None or not snapshot.images.is_cut:
                is_paused = True
        return is_paused

    def _cut(self, snapshot: Snapshot) -> None:
        """Mark the cut, and take the fingerprints. No batch is under way now, so the Merkle trees
        describe exactly the rows of the snapshot."""
        state = self._state
        snapshot.images.is_cut = True
        if not (snapshot.images.loss or snapshot.has_clears):
            for partition in snapshot.partitions:
                # This gives one hash of the partition's Merkle root, or none if it has no tree
                # here.
                for fingerprint in Comparison(state, roots_of(state, [partition])).fingerprints():
                    snapshot.fingerprints[partition] = fingerprint

    def _end_pause(self, snapshot: Snapshot) -> None:
        if snapshot.paused_until is not None:
            snapshot.images.lose(SnapshotLoss.PAUSE_RAN_OUT)
        self._watch(snapshot)

    # --- answers ----------------------------------------------------------------------------------

    def _read(self, origin: Origin, snapshot: Snapshot, request: SnapshotRequest) -> None:
        if request.step == SnapshotStep.FINGERPRINTS or snapshot.images.loss:
            self._answer(origin, snapshot, snapshot.fingerprints)
            return
        rows = dict[bytes, bytes]()
        following = b""  # where the next page of heads begins; empty after the last

        def read() -> None:
            nonlocal rows, following
            if request.step == SnapshotStep.HEADS:
                partitions = request.listed
                rows, following = snapshot.images.heads(partitions, request.start)
            else:
                rows = snapshot.images.records(request.keys)

        def on_end(error: str) -> None:
            if error:
                log.warning("cannot read rows for a backup: %s", error)
                snapshot.images.lose(SnapshotLoss.DISK_ERROR)
            self._answer(origin, snapshot, following=following, rows=rows.items())

        # ``read`` may block, so it runs beside the commits. ``on_end`` then runs on the loop.
        self._queue.read_aside(read, on_end)

    def _answer(
        self,
        origin: Origin,
        snapshot: Snapshot,
        fingerprints: Sequence[bytes] = (),
        following: bytes = b"",
        rows: Collection[tuple[bytes, bytes]] = (),
    ) -> None:
        if not self._review(snapshot):
            self._refuse(origin, snapshot.images.loss)
            return
        is_busy = self._state.load.background_rate.share < 1  # it throttles background work
        reply = SnapshotReply(
            id=origin.id,
            loss=0,
            snapshot=snapshot.id,
            ring_version=snapshot.ring_version,
            busy=is_busy,
            fingerprints=[*fingerprints],
            following=following,
            keys=[key for key, _ in rows],
            records=[row for _, row in rows],
        )
        self._perform([answer(origin, reply)])

    def _refuse(self, origin: Origin, loss: SnapshotLoss) -> None:
        reply = SnapshotReply(
            id=origin.id,
            loss=int(loss),
            snapshot=b"",
            ring_version=0,
            busy=False,
            fingerprints=[],
            following=b"",
            keys=[],
            records=[],
        )
        self._perform([answer(origin, reply)])

    # --- the end ----------------------------------------------------------------------------------

    def _watch(self, snapshot: Snapshot) -> None:
        """Check a snapshot now, and then periodically while it is open."""
        if self._review(snapshot):
            self._pin()
            self._later(REVIEW_SECONDS, partial(self._watch, snapshot))

    def _pin(self) -> None:
        """Pin the partitions of the open snapshots, and no others, if the store has room."""
        room = self._state.store.room  # its ``lasting_bytes`` is about the size of the data
        has_room = room is None or room.lasting_bytes <= PINNING_SHARE_MAX * room.limit_bytes
        pinning = self._open.values() if has_room else ()
        # The core keeps the rows of these partitions, even if they move to other members.
        self._state.custody.pinned = {
            partition for snapshot in pinning for partition in snapshot.partitions
        }

    def _review(self, snapshot: Snapshot) -> bool:
        """End a snapshot that is in trouble. Returns whether it is still open."""
        health = self._state.health
        images = snapshot.images
        if health.why_not(_UNFIT_REASONS, snapshot.partitions):
            images.lose(SnapshotLoss.UNFIT)
        if health.memory_full and images.size_bytes:
            images.lose(SnapshotLoss.NO_ROOM)
        if self._now() >= snapshot.asked_at + IDLE_SECONDS:
            images.lose(SnapshotLoss.ABANDONED)
        if images.loss:
            self._end(snapshot, images.loss)
        return not images.loss

    def _end(self, snapshot: Snapshot, loss: SnapshotLoss) -> None:
        """End a snapshot, and delete its images. ``loss`` is the reason: ``NOT_OPEN`` if the backup
        itself has asked for the end."""
        if self._open.pop(snapshot.id, None) is None:
            return
        self._pin()
        images = snapshot.images
        images.lose(loss)
        self._losses[snapshot.id] = images.loss
        if len(self._losses) > LOSSES_KEPT:
            del self._losses[next(iter(self._losses))]  # the oldest
        if images.loss is not SnapshotLoss.NOT_OPEN:
            why = images.loss.name.lower()
            log.info("the snapshot for a backup has ended early: %s", why.replace("_", " "))
            self._state.counters["snapshots_lost"] += 1
            self._state.counters[f"snapshots_lost_{why}"] += 1
        # The batch under way may still add images.
        self._queue.at_rest(partial(self._delete, images))

    def _delete(self, images: Images) -> None:
        def forget() -> None:
            self._queue.images = tuple(other for other in self._queue.images if other is not images)

        if images.size_bytes:
            self._later(
                0, partial(self._sweep, images.prefix, end_of_prefix(images.prefix), forget)
            )
        else:
            forget()

    def sweep(self) -> None:
        """Delete the images of an earlier run."""
        self._later(0, partial(self._sweep, IMAGES, END_OF_IMAGES, lambda: None))

    def _sweep(self, start: bytes, end: bytes, on_done: Callable[[], None]) -> None:
        """Between two batches, delete one page of the images of ended snapshots. Then schedule the
        next page."""
        queue = self._queue
        following = start

        def delete() -> None:
            nonlocal following
            taken, until = PageBudget(self._now).take(rows_in(queue.engine, start, end), end)
            keys = [key for key, row in taken if row is not None and not self._is_in_use(key)]
            if keys:
                queue.engine.apply([(key, None) for key in keys], sync=False)
            following = until

        def go_on(error: str) -> None:
            if following == end:
                on_done()
            else:
                seconds = SWEEP_RETRY_SECONDS if error else SWEEP_SECONDS
                self._later(seconds, partial(self._sweep, following, end, on_done))

        if self._is_closed:
            return
        if queue.last_error and not lacks_space(queue.last_error):
            go_on(queue.last_error)  # a task would clear the error that ``status()`` shows
        else:
            queue.add_task(delete, on_end=go_on)

    def _is_in_use(self, key: bytes) -> bool:
        """Whether this image belongs to an open snapshot. Any thread may call."""
        return key[len(IMAGES) : len(IMAGES) + SNAPSHOT_ID_BYTES] in self._open
