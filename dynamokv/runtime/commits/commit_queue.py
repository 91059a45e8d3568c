"""Group commit: it makes the writes of the protocol core durable, and then acknowledges them.

A write may be acknowledged only after an fsync, but one fsync for each write would limit a member
to the disk's rate of syncs. So one *batch* of writes is at the disk at a time. All writes that
arrive meanwhile form the next batch, and share one fsync. A commit has four steps, which follow
each other in this file:

1. ``write`` queues a write. The executor calls it for each ``Write`` effect of the core.
2. ``commit`` turns the queue into a batch. The executor calls it after it has sent its messages.
3. ``_apply`` gives the batch to the storage engine. Only this step may wait for the disk.
4. ``_end_job`` *releases* one effect for each write, for the executor to carry out:
   the write's ``then``, usually an acknowledgement, or its ``otherwise`` if the batch has failed.

The core does no I/O: it returns *effects*, which describe what it wants done, and the *executor*
carries them out. The *engine* is the storage engine.

Work that may wait for the disk is a *job*. A subclass says where jobs run: on a thread, or on a
simulated disk. All other code runs on the event loop.

Rules:
    - Only one job runs at a time, because an engine has one writer.
    - Rows reach the engine in the order in which the core *staged* them (made them readable for
      later writes), whatever the order of its effects.
    - If the engine raises anything, the batch has failed, but the member keeps running.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from dynamokv.errors import DiskFull, StorageError
from dynamokv.ports import (
    BatchExtender,
    ChangeListener,
    Changes,
    Range,
    Row,
    Staged,
    StorageEngine,
    WouldBlock,
)
from dynamokv.protocol.base.effects import After, Changed, Send, Write, WriteFailed, Written
from dynamokv.records.keys import END_OF_DATA
from dynamokv.records.record import head_of
from dynamokv.runtime.commits.images import Images
from dynamokv.runtime.commits.store_view import StoreView
from dynamokv.runtime.system.directory_guard import DirectoryGuard
from dynamokv.types import Durability
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.storage")

type Job = tuple[Callable[[], str], Callable[[str], None]]
"""A call that may block on the disk and returns an error text, empty for success; and the callback
that gets this text."""

ERROR_TEXT_MAX = 300
"""Characters of an engine's error that are kept: it travels in messages, whose texts are limited.
"""

LONE_BYTES = 32 * 1024
"""The largest row that counts as a small write. A disk syncs it about as fast as a smaller one."""

QUEUED_WRITE_BYTES = 1024
"""The approximate memory use of a queued write and its answers, without the rows."""

_ACKNOWLEDGEMENTS = frozenset({Send, Written})
"""The released effects that only acknowledge a write: to a peer, or to this member's core."""


class CommitQueue(StoreView):
    """The write path of one member.

    The base class serves the core's reads. This class uses these of its attributes:

    - ``staged`` has all rows whose write is unfinished. ``_next_rows`` has the next batch's rows.
    - ``_stored`` has the old rows that the next batch replaces. It reads a missing one on demand.
    - ``_cache`` is the cache of rows in front of the ``engine``, or None.
    - ``_heads`` reads records without their values, and ``_gaps`` has ranges without rows.

    The attributes below connect optional parts. Each is set once, when the member starts, except
    for ``images`` and ``last_error``.

    Attributes:
        release: gets the effects that a finished batch releases. It cannot be an argument of the
            constructor, because it calls the core, which is built after this queue.
        change_listener: the Merkle trees. They get the old and new rows of each applied batch.
        extender: adds rows to a batch that must change atomically with it: the saved Merkle trees.
        watched: the keys that have a watch. A write of one also releases ``Changed``.
        guard: refuses all batches once the store has lost its directory.
        images: one object for each existing snapshot for a backup. Before a batch is written, the
            object's ``keep`` copies the rows that the snapshot needs and the batch would replace.
        is_paused: whether one of those snapshots has paused the commits.
        last_error: the error of the last batch; empty if it succeeded.
        may_hang: the store is on a disk, so even a write without an fsync may block.
        answers_first: the runtime promises that after a job it sends the acknowledgements and calls
            ``commit`` before it handles any other event. The update of the Merkle trees can then be
            put off until that ``commit``, so that it delays no acknowledgement.
    """

    release: Callable[[list[After]], None]
    is_paused: Callable[[], bool]
    answers_first = may_hang = False

    def __init__(self, engine: StorageEngine, durability: Durability) -> None:
        super().__init__(engine)
        self.synced_always = self._sync_wanted = durability is Durability.FSYNC
        self.change_listener: ChangeListener | None = None
        self.extender: BatchExtender | None = None
        self.watched: Collection[bytes] = ()
        self.guard: DirectoryGuard | None = None
        self.images: tuple[Images, ...] = ()
        self.commits = self._probes = 0
        self.failures = self._refusals = 0
        self.last_error = ""
        self._queue: list[Write] = []  # the writes of the next batch
        # How many rows a batch with a single write has: 2 if the extender adds a row.
        self._lone_rows = 1
        # These are kept for ``change_listener``. ``_changes`` are the changes of the batch that is
        # being written. ``_applied`` are those of a written batch, until the listener is told of
        # them. ``_unreadable`` are the keys whose old rows could not be read.
        self._changes: Changes | None = None
        self._applied: Changes | None = None
        self._unreadable: list[bytes] = []
        # What waits for the end of the running job. A task comes with the ranges that it changes.
        self._tasks: list[tuple[Job, Sequence[Range]]] = []
        self._at_rest: list[Callable[[], object]] = []
        self._busy = False  # whether a job is running
        self._closed = False
        # Whether an fsync waits for the running job, and whether a batch was written without one.
        self._flush_wanted = self._has_unsynced = False

    # --- 1. queue a write -------------------------------------------------------------------------

    def write(self, effect: Write) -> None:
        """Queue a write. ``commit`` starts it. All writes of a step must be queued before that."""
        if type(effect.rows) is not Staged:  # the core has usually staged them already
            self.stage(effect.rows)
        if effect.synced:
            self._sync_wanted = True
        self._queue.append(effect)

    # --- 2. make a batch --------------------------------------------------------------------------

    def commit(self) -> None:
        """Write the queued batch, unless a job is running. In that case, the end of the job calls
        this method again."""
        if self._applied is not None:
            self._tell_listener()  # of the batch before, whose acknowledgements are sent by now
        if not self._queue:
            self._stored.clear()
        if (cache := self._cache) is not None and cache.added_bytes > cache.added_bytes_max:
            cache.trim()  # safe here, because no step of the core is using cached rows
        if not self._queue or self._busy or self._closed or (self.images and self.is_paused()):
            return
        writes = self._queue
        self._queue = []
        rows = self._next_rows
        self._next_rows = []
        synced = self._sync_wanted
        self._sync_wanted = self.synced_always
        self._has_unsynced |= not synced
        try:
            self._note_changes(rows, self._stored.__getitem__)
        except WouldBlock:  # an old row is only on the disk, for which the loop must not wait
            self._read_then_apply(writes, rows, synced)
            return
        self._stored.clear()
        waits = synced or self.engine.congested  # for an fsync, or for room in the engine
        if waits or self.may_hang:
            self._busy = True
            is_one_write = len(rows) == self._lone_rows
            is_lone = is_one_write and len(rows[0][1] or b"") <= LONE_BYTES
            job = partial(self._apply, rows, synced), partial(self._end_job, writes)
            if self.images:  # to copy a row may wait for a cold disk, however small the batch is
                self._start(job)
            else:
                self._start_batch(job, waits=waits, is_lone=is_lone)
            return
        # A store in memory cannot block, so steps 3 and 4 need no job.
        released = self._outcomes(writes, self._apply(rows, synced=False))
        self.staged.clear()
        self._tell_listener()
        self.release(released)
        if self._queue:  # a released effect has queued further writes
            self.commit()

    def _note_changes(self, rows: list[Row], old_row: Callable[[bytes], bytes | None]) -> None:
        """Note the rows that a batch is about to replace, and add the extender's rows to it."""
        if (listener := self.change_listener) is not None:
            try:
                self._changes = listener.about_to_change(rows, old_row)
            except WouldBlock:
                raise
            except Exception:  # some row cannot be read: find out which, one by one
                self._changes = listener.about_to_change(rows, partial(self._if_readable, old_row))
            if self.extender is not None:
                added = self.extender.rows_for(self._changes, self._unreadable)
                self._lone_rows = 2 if len(added) == 1 else 1
                rows += added
        if self._cache is not None:
            self._cache.writing = dict(rows)  # the engine may show these at any moment from now

    def _if_readable(self, old_row: Callable[[bytes], bytes | None], key: bytes) -> bytes | None:
        try:
            return old_row(key)
        except WouldBlock:
            raise
        except Exception as error:  # the write goes ahead, because it may repair that row
            log.debug("cannot read the row that a write replaces: %s", text_of(error))
            self._unreadable.append(key)
            return None

    def _read_then_apply(self, writes: list[Write], rows: list[Row], synced: bool) -> None:
        """Write a batch in two jobs, of which the first reads the rows that it replaces."""
        before = dict(self._stored)

        def read() -> None:
            for key, _ in rows:
                if key < END_OF_DATA and key not in before:  # the trees cover only data rows
                    with suppress(StorageError):  # ``old_row`` reports it
                        before[key] = (row := self._heads.get(key)) and head_of(row)

        def old_row(key: bytes) -> bytes | None:
            if key not in before:
                raise StorageError("the row cannot be read")
            return before[key]

        def apply(_: str) -> None:
            self._note_changes(rows, old_row)
            self._start((partial(self._apply, rows, synced), partial(self._end_job, writes)))

        self._stored.clear()
        self._busy = True
        self._start((partial(_failure, read), apply))

    # --- 3. write it ------------------------------------------------------------------------------

    def _apply(self, rows: list[Row], synced: bool) -> str:
        """Check the directory and write a batch. Both may block. Returns the error text."""
        try:
            if self.guard is not None and (loss := self.guard.check()):
                raise StorageError(loss)
            for images in self.images:
                images.keep(rows)
            self.engine.apply(rows, sync=synced)
        except Exception as error:  # a foreign engine may raise anything; the node lives
            return text_of(error)
        return ""

    # --- 4. acknowledge it ------------------------------------------------------------------------

    def _end_job(self, writes: list[Write] | None, error: str) -> None:
        """A job has ended: release its effects, and start the next job. ``writes`` is empty after
        a task or a flush, and None after a probe."""
        self._busy = False
        if not writes:
            self._stored.clear()  # a task may have deleted these rows
        released = [] if writes is None else self._outcomes(writes, error)
        self.staged = dict(self._next_rows)
        # If only acknowledgements follow, they go out before the listener is told, because callers
        # are waiting for them. Anything else might read the Merkle trees, so the trees must be
        # updated first.
        only_answers = self.answers_first and _ACKNOWLEDGEMENTS.issuperset(map(type, released))
        if not only_answers or self._at_rest or self._tasks or self._flush_wanted:
            self._tell_listener()
        # Run the waiting actions and tasks before ``release``, which may start the next batch.
        if self._at_rest or self._tasks:
            actions = self._at_rest
            self._at_rest = []
            for action in actions:
                action()
            self._run_task()
        self.release(released)
        if self._queue:
            self.commit()
        if self._flush_wanted:
            self.flush_soon()

    def _outcomes(self, writes: list[Write], error: str) -> list[After]:
        """Count a batch that was applied or refused. Returns the effects to release."""
        self.commits += 1
        # ``_gaps`` caches the key ranges that have no rows, and this batch may have filled some.
        # So a scan that is under way (the ``learner``) may no longer record ranges as empty, and
        # ``split`` cuts the staged keys out of the ranges that are known already.
        self._gaps.learner = None
        if self._gaps.known:
            self._gaps.split(self.staged)
        if self._cache is not None:
            self._cache.on_batch(is_applied=not error)
        changes = self._changes
        self._changes = None
        if error:
            return self._on_refused(writes, error)
        self.last_error = ""
        self._applied = changes
        released: list[After] = []
        if self.watched:
            keys = [key for write in writes for key, _ in write.rows if key in self.watched]
            if keys:
                # ``Changed`` goes before the acknowledgements. Otherwise a watch could still report
                # the old record as current after the write was acknowledged.
                released.append(Changed(keys=keys))
        for write in writes:
            if write.then is not None:
                released.append(write.then)
        return released

    def _on_refused(self, writes: list[Write], error: str) -> list[After]:
        self.failures += 1
        self._unreadable.clear()
        if writes and self.extender is not None:
            self.extender.on_refused()
        # A nearly full disk takes some writes and refuses others. So only its 1st, 2nd, 4th, 8th...
        # refusal is logged.
        is_full = lacks_space(error)
        if is_full:
            self._refusals += 1
        is_muted = is_full and self._refusals.bit_count() > 1  # not a power of two
        if error != self.last_error and not is_muted:
            log.error("a write to the local store failed: %s", error)
        self.last_error = error
        released = [write.otherwise for write in writes if write.otherwise is not None]
        return [
            after._replace(reason=str(error), no_room=is_full)
            if type(after) is WriteFailed
            else after
            for after in released
        ]

    def _tell_listener(self) -> None:
        changes = self._applied
        self._applied = None
        if self.change_listener is not None and changes is not None:
            self.change_listener.changed(changes)
            while self._unreadable:
                self.change_listener.lost_track(self._unreadable.pop(0))  # drops that key's tree

    # --- between two batches ----------------------------------------------------------------------

    def at_rest(self, action: Callable[[], object]) -> None:
        """Run the action on the loop, as soon as no job is running."""
        if self._busy:
            self._at_rest.append(action)
        else:
            action()

    def probe(self, look: Callable[[], None]) -> None:
        """Find out whether an idle disk hangs: run ``look``, an access to the disk, as a job.
        ``disk_waits`` shows the job until it ends. The job does not count as a commit, and leaves
        ``last_error`` as it is."""
        if self.idle and not self._closed:
            self._busy = True
            self._probes += 1
            self._start((partial(_failure, look), partial(self._end_job, None)))

    def flush_soon(self) -> None:
        """Fsync the batches that were written without one, as a job of its own. Without such a
        batch, leave the disk alone."""
        if not self._has_unsynced:
            return
        if self._busy or self._closed:
            self._flush_wanted = not self._closed
            return
        self._busy = True
        self._flush_wanted = self._has_unsynced = False
        self._start((partial(_failure, self.engine.flush), partial(self._end_job, [])))

    def add_task(
        self,
        work: Callable[[], None],
        changes: Sequence[Range] = (),
        on_end: Callable[[str], None] | None = None,
    ) -> None:
        """Run a *task*: a call of the engine other than a batch, such as the drop of a range. It
        runs before the next batch, so that a drop deletes no row that was staged after it.

        A task that changes rows is a *bypass*: only batches keep the Merkle trees, the cache and
        the snapshots up to date, so these have to be told of it.

        Args:
            changes: the key ranges whose rows it changes.
            on_end: gets its error text. Without it, an error counts as a failed write.
        """

        def finish(error: str) -> None:
            for changed in changes:
                self._gaps.forget(*changed)
            if on_end is not None:
                on_end(error)
            self._end_job([], "" if on_end else error)

        self._tasks.append(((partial(_failure, work), finish), changes))
        self._run_task()

    def _run_task(self) -> None:
        if not self._tasks or self._busy or self._closed:
            return
        self._busy = True
        (work, finish), changes = self._tasks.pop(0)
        if changes:
            for images in self.images:
                # A task copies no old rows, so a snapshot with rows in these ranges has to end.
                images.before_bypass(changes)
            work = self._after_sync(work, changes)
            if self._cache is not None:  # its rows in these ranges will be outdated
                reads = self._cache.after_bypass(changes, lambda: self.staged)
                finish = partial(self._refresh_cache, reads, finish)
        self._start((work, finish))

    def _after_sync(self, work: Callable[[], str], changes: Sequence[Range]) -> Callable[[], str]:
        """Wrap ``work`` on these ranges, so that it first syncs all earlier batches, and the rows
        that the extender adds. Otherwise, after a crash, the store could have the result of
        ``work`` without those earlier rows."""
        rows = [] if self.extender is None else self.extender.rows_before_bypass(changes)
        if not rows and not self._has_unsynced:
            return work
        prepare = partial(self.engine.apply, rows, sync=True) if rows else self.engine.flush
        return lambda: _failure(prepare) or work()

    def _refresh_cache(
        self, reads: Iterator[Callable[[], None]], finish: Callable[[str], None], error: str
    ) -> None:
        """Run each of these reads as a job, and then finish a task with its error text."""
        if (read := next(reads, None)) is None:
            finish(error)
        else:
            self._start(
                (partial(_failure, read), lambda _: self._refresh_cache(reads, finish, error))
            )

    # --- the load on the disk ---------------------------------------------------------------------

    @property
    def idle(self) -> bool:
        """Whether no job runs and no write is queued."""
        return not self._busy and not self._queue

    def backlog_bytes(self) -> int:
        """The approximate memory use of the writes that wait for the next batch."""
        rows_bytes = sum(len(key) + len(row or b"") for key, row in self._next_rows)
        return rows_bytes + QUEUED_WRITE_BYTES * len(self._queue)

    @property
    def image_bytes(self) -> int:
        """The size of the rows that are kept for backups."""
        return sum(images.size_bytes for images in self.images)

    def disk_waits(self) -> list[Hashable]:
        """A token for each job that the disk has yet to finish. A token that is still there at a
        later call shows that the disk hangs."""
        reads = [] if self._cache is None else self._cache.disk_waits()
        return reads + ([(self.commits, self._probes)] if self._busy else [])

    # --- where jobs run ---------------------------------------------------------------------------

    def run_aside(self, work: Callable[[], None], result: Callable[[str], After]) -> None:
        """Run blocking work that does not change the store, beside the jobs. Then call ``result``
        with the work's error text, and release the effect that it returns."""
        self.read_aside(work, lambda error: self.release([result(error)]))

    def read_aside(self, work: Callable[[], None], on_end: Callable[[str], None]) -> None:
        """``run_aside``, with a callback on the loop that gets the error text."""
        self._start_aside((partial(_failure, work), on_end))

    def _start(self, job: Job) -> None:
        """Run the job's work where it may block, and then run its callback on the loop."""
        raise NotImplementedError

    def _start_batch(self, job: Job, *, waits: bool, is_lone: bool) -> None:
        """``_start`` for a batch, with two clues to its duration. ``waits``: it waits for an fsync,
        or for room in the engine. ``is_lone``: it is one small write."""
        self._start(job)

    def _start_aside(self, job: Job) -> None:
        """``_start`` for ``run_aside``."""
        raise NotImplementedError


class EngineFailure(str):
    """The text of an engine's error.

    Attributes:
        no_room: the store or its disk is full.
        at_bound: the store has reached its size limit, but the disk itself still takes writes.
    """

    no_room = at_bound = False


def _failure(action: Callable[[], None]) -> str:
    """Run an action. Returns its error text, or an empty one."""
    try:
        action()
    except Exception as error:  # a foreign engine may raise anything; the node lives
        return text_of(error)
    return ""


def text_of(error: Exception) -> EngineFailure:
    """The text of an engine's error. An error that is no ``StorageError`` is a bug of the engine,
    and is logged."""
    if not isinstance(error, StorageError):
        log.error(
            "the storage engine raised an exception that is not a StorageError", exc_info=error
        )
    text = f"{type(error).__name__}: {error}"[:ERROR_TEXT_MAX]
    failure = EngineFailure(text.encode(errors="replace").decode())  # a path may be no valid UTF-8
    if isinstance(error, DiskFull):
        failure.no_room = True
        failure.at_bound = error.at_bound
    return failure


def lacks_space(error: str) -> bool:
    """Whether a job has failed because the store or its disk is full."""
    return isinstance(error, EngineFailure) and error.no_room
