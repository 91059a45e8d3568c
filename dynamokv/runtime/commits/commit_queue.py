"""Group commit: writes between the protocol core and the storage engine.

One batch is written at a time. All writes that arrive during its fsync form the next batch, and
share the next fsync. This gives two views of the store (``ports.Reader``):

``visible``  what the engine has applied, at the durability that this node promises. Reads use it.
``newest``   the same, with the writes that are staged or queued on top. Writes build on it.

Subclasses run the blocking work: ``committer`` on a thread, the simulator on a virtual disk.

Rules:
    - Rows reach the engine in the order in which the core staged them, whatever the order of its
      effects.
    - Each write releases exactly one effect: ``then`` after its batch was applied, ``otherwise`` if
      the engine refused it.
    - Only one job runs at a time. A batch that needs no fsync is applied directly, if no job is
      running, the engine is not congested, and its store is in memory.
    - A task, such as the drop of a range, runs before the next batch. So a drop deletes no row that
      was staged after it.
    - A task that changes rows *bypasses* the batches. It begins only when all earlier batches, and
      the extender's rows for it, are durable.
    - If the engine raises anything, the write has failed, but the node keeps running.
    - The change listener gets the changes of a batch when it was applied, before any effect is
      released. It never gets the changes of a refused batch.
    - With ``answers_first``, a batch that releases only acknowledgements is an exception, because
      their callers wait. The listener gets it at the next ``commit``, once these are sent.
    - A row that a write builds on is read once, and kept for the change listener until its batch
      begins. A second read would also put it into the engine's cache, just before it is replaced.
      If a row that no write has read is cold, its batch begins with a job that reads it.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import ParamSpec, TypeAlias

from dynamokv.errors import DiskFull, StorageError
from dynamokv.ports import (
    BatchExtender,
    ChangeListener,
    Changes,
    Quarantines,
    Range,
    ReportsLoss,
    Row,
    Staged,
    StorageEngine,
    WholeStore,
    WorkingSet,
    WouldBlock,
)
from dynamokv.protocol.base.effects import After, Changed, Send, Write, WriteFailed, Written
from dynamokv.runtime.commits.heads import heads_of
from dynamokv.runtime.commits.stream_jobs import StreamJobs
from dynamokv.runtime.system.directory_guard import DirectoryGuard
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.types import Durability
from dynamokv.util.logs import get_logger
from dynamokv.wire.stored.keys import END_OF_DATA
from dynamokv.wire.stored.record import head_of

log = get_logger("dynamokv.storage")

P = ParamSpec("P")

Job: TypeAlias = tuple[Callable[[], str], Callable[[str], None]]
"""A call that may block on the disk and returns an error text, empty for success; and the callback
that gets this text."""

ERROR_TEXT_MAX = 300
"""Characters of an engine's error that are kept: it travels in messages, whose texts are limited.
"""


LONE_BYTES = 32 * 1024
"""A disk syncs a row of this size about as soon as a smaller one."""

KEPT_ROW_BYTES = 4096
"""Of a larger row that a write builds on, only the head is kept. A batch of deletes would otherwise
hold all the values that it deletes."""

QUEUED_WRITE_BYTES = 1024
"""About the memory of a queued write and its answers, without the rows."""

_ACKNOWLEDGEMENTS = frozenset({Send, Written})


class EngineFailure(str):
    """The text of an engine's error, with the fields of ``DiskFull``."""

    no_room = at_bound = False


class _StoredRows(dict[bytes, bytes | None]):
    """Rows or heads that were read since the last batch began; others are read on demand."""

    __slots__ = ("_read",)

    def __init__(self, read: Callable[[bytes], bytes | None]) -> None:
        self._read = read

    def __missing__(self, key: bytes) -> bytes | None:
        return self._read(key)


class CommitQueue:
    """The write path of one node.

    Attributes:
        release: gets the effects that a finished batch releases. It has no default, and is set
            later, because it leads to the core, which is built on this queue.
        change_listener: gets the changes of each applied batch.
        watched: the rows whose changes are released as ``Changed``.
        stream_jobs: carries out the effects of streams; ``None`` if the engine has none.
        guard: refuses all batches once the store has lost its directory.
        last_error: the error of the last batch; empty if it succeeded.
        may_hang: the store is on a disk, so even a write without an fsync may block.
        answers_first: the owner sends what a job releases, and calls ``commit``, before it handles
            any event but these acknowledgements.
    """

    release: Callable[[list[After]], None]
    answers_first = may_hang = False

    def __init__(self, engine: StorageEngine, durability: Durability) -> None:
        self.engine = engine
        # The engine's own method: every read at every replica calls it.
        self.visible = self.cached = engine.get
        self.working_set: WorkingSet = WholeStore()
        self._cold: DiskWorkingSet | None = None
        self._heads = heads_of(engine)
        self.visible_head, self.walk_heads = self._heads.get, self._heads.walk
        self.synced_always = durability is Durability.FSYNC
        self.change_listener: ChangeListener | None = None
        self.watched: Collection[bytes] = ()
        self.on_stage: Callable[[Staged], None] | None = None
        self.extender: BatchExtender | None = None
        # How many rows a batch of one small write has, with that of the extender.
        self._lone_rows = 1
        self.guard: DirectoryGuard | None = None
        self.commits = self._probes = 0
        self.failures = self._refusals = 0
        self.last_error = ""
        # Rows of staged and queued writes; None for a deleted one.
        self.staged: dict[bytes, bytes | None] = {}
        self._stored = _StoredRows(self.visible_head)
        # The next batch: its rows in the order of staging, and the writes that wait for it.
        self._rows: list[Row] = []
        self._queue: list[Write] = []
        self._sync_wanted = self.synced_always
        # What the change listener has noted: of the batch under way, and of one that is applied.
        self._changes: Changes | None = None
        self._applied: Changes | None = None
        self._lost_track: list[bytes] = []
        self._quarantine = engine if isinstance(engine, Quarantines) else None
        self.quarantined: Callable[[], Sequence[Range]] = (
            self._quarantine.quarantined if self._quarantine is not None else tuple
        )
        streams = engine.streams if isinstance(engine, LSMEngine) and engine.can_stream else None
        self.stream_jobs = None if streams is None else StreamJobs(self, streams)
        self.can_stream = self.stream_jobs is not None
        self._ingesting: Sequence[Range] = ()
        self._dropping: list[Range] = []
        # Each task comes with the ranges whose rows it changes.
        self._tasks: list[tuple[Job, Sequence[Range]]] = []
        self._at_rest: list[Callable[[], object]] = []
        self._busy = False
        self._closed = False
        self._flush_wanted = self._has_unsynced = False

    def read_through(self, rows: DiskWorkingSet | None) -> None:
        """Let all reads use this working set, if there is one. Call it before the first."""
        if rows is not None:
            self.working_set = self._cold = rows
            self.visible, self.cached, self.walk_heads = rows.get, rows.cached, rows.walk_heads
            self.visible_head = partial(rows.get, head=True)
            self._stored = _StoredRows(partial(rows.attempt, self.visible_head))

    def _start(self, job: Job) -> None:
        """Run the first half of the job, which may block. Then run the second half on the thread
        that owns this object."""
        raise NotImplementedError

    def _start_batch(self, job: Job, *, is_lone: bool) -> None:
        """``_start`` for a batch. ``is_lone``: it is one small write, which the engine has room
        for."""
        self._start(job)

    def _start_unsynced(self, job: Job) -> None:
        """``_start`` for a batch that takes microseconds, unless the disk hangs."""
        self._start(job)

    def _start_aside(self, job: Job) -> None:
        """``_start`` for a job that does not change the store, and may run beside any other."""
        raise NotImplementedError

    # --- ports.Reader -----------------------------------------------------------------------------

    def newest(self, key: bytes) -> bytes | None:
        """The record that writes build on."""
        if key in self.staged:
            return self.staged[key]
        row = (self._cold or self.engine).get(key)
        if key < END_OF_DATA:
            self._stored[key] = head_of(row) if row and len(row) > KEPT_ROW_BYTES else row
        return row

    def newest_head(self, key: bytes) -> bytes | None:
        """Its head."""
        if key in self.staged:
            return self.staged[key]
        row = self.visible_head(key)
        self._stored[key] = head_of(row) if row and len(row) > KEPT_ROW_BYTES else row
        return row

    def stage(self, rows: Iterable[Row]) -> Staged:
        """Add rows to the next batch, and let the rest of this step build on them."""
        staged = Staged(rows)
        self.working_set.may_retry = False
        self._rows += staged
        self.staged.update(staged)
        if self.on_stage is not None:
            self.on_stage(staged)
        return staged

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The newest rows of a range, in key order."""
        pending = sorted((key, row) for key, row in self.staged.items() if start <= key < end)
        merged = heapq.merge(
            pending, (self._cold or self.engine).scan(start, end), key=itemgetter(0)
        )
        last = None
        for key, row in merged:
            # Of two rows of one key, the queued one comes first and wins.
            if key != last and row is not None:
                yield key, row
            last = key

    def scan_visible(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The rows of a range that reads may show."""
        return (self._cold or self.engine).scan(start, end)

    def scan_readable(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """``scan_visible`` without the ranges that the engine has quarantined."""
        scans = []
        for bad, following in sorted(self.quarantined()):
            if start < bad < end:
                scans.append((self._cold or self.engine).scan(start, bad))
            if bad < end:
                start = max(start, following)
        if start < end:
            scans.append((self._cold or self.engine).scan(start, end))
        return chain.from_iterable(scans)

    def scan_heads(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The heads of ``scan_visible``."""
        if self._cold is not None:
            return self._cold.scan_heads(start, end)
        return self._heads.scan(start, end, snapshot=False)

    def snapshot(self, start: bytes, end: bytes, *, heads: bool) -> Iterator[tuple[bytes, bytes]]:
        """The visible rows of a range, or their heads, without any later write."""
        if self._cold is not None:
            return self._cold.snapshot(start, end, heads=heads)
        return (
            self._heads.scan(start, end, snapshot=True) if heads else self.scan_visible(start, end)
        )

    @property
    def extra_reads(self) -> int:
        """What to add to the engine's count of reads, to get that of the core."""
        return self._cold.extra_reads if self._cold else 0

    def stored_bytes(self) -> int:
        """About the size of the store; 0 if the engine cannot tell."""
        with suppress(StorageError):
            if isinstance(size := self.engine.stats().get("storage_bytes"), (int, float)):
                return int(size)
        return 0

    def is_changing(self, start: bytes, end: bytes) -> bool:
        """Whether a write of a row in this range is queued or under way."""
        ranges = chain(self._ingesting, self._dropping)
        if any(start < following and first < end for first, following in ranges):
            return True
        return any(start <= key < end for key in self.staged)

    @property
    def queued_bytes(self) -> int:
        """The size of the rows whose write is queued or under way."""
        return sum(map(len, filter(None, self.staged.values())))

    def backlog_bytes(self) -> int:
        """About the memory of the writes that wait for the next batch."""
        rows_bytes = sum(len(key) + len(row or b"") for key, row in self._rows)
        return rows_bytes + QUEUED_WRITE_BYTES * len(self._queue)

    def disk_waits(self) -> list[Hashable]:
        """A token for each job that the disk has yet to finish."""
        reads = [] if self._cold is None else self._cold.disk_waits()
        return reads + ([(self.commits, self._probes)] if self._busy else [])

    def last_key(self, start: bytes, end: bytes) -> bytes | None:
        """The last visible key of a range."""
        assert self.stream_jobs is not None
        return self.working_set.off_loop(self.stream_jobs.last_key, start, end)

    def at_rest(self, action: Callable[[], object]) -> None:
        """Run the action while no batch is in progress and all earlier batches are accounted
        for."""
        if self._busy:
            self._at_rest.append(action)
        else:
            action()

    # --- writing ----------------------------------------------------------------------------------

    def write(self, effect: Write) -> None:
        """Queue a write. ``commit`` starts it. All writes of a step must be queued before that."""
        if type(effect.rows) is not Staged:
            self.stage(effect.rows)
        if effect.synced:
            self._sync_wanted = True
        self._queue.append(effect)

    def commit(self) -> None:
        """Write the queued batch, unless a job is running. When that ends, it commits again."""
        if self._applied is not None:
            self._tell_listener()
        if self._cold is not None:
            self._cold.trim()
        if not self._queue:
            if self._stored:
                self._stored.clear()
            return
        if self._busy or self._closed:
            return
        batch, self._queue = self._queue, []
        rows, self._rows = self._rows, []
        synced, self._sync_wanted = self._sync_wanted, self.synced_always
        self._has_unsynced |= not synced
        try:
            self._note_changes(rows, self._stored.__getitem__)
        except WouldBlock:
            self._read_then_apply(batch, rows, synced)
            return
        self._stored.clear()
        if (is_congested := self.engine.congested) or synced or self.may_hang:
            self._busy = True
            job = partial(self._apply, rows, synced), partial(self._committed, batch)
            if not (synced or is_congested):
                self._start_unsynced(job)
                return
            is_lone = (
                len(rows) == self._lone_rows
                and len(rows[0][1] or b"") <= LONE_BYTES
                and not is_congested
            )
            self._start_batch(job, is_lone=is_lone)
            return
        error = self._apply(rows, False)
        self.staged.clear()
        released = self._done(batch, error)
        self._tell_listener()
        self.release(released)
        if self._queue:
            # A released effect has queued further writes.
            self.commit()

    def _read_then_apply(self, batch: list[Write], rows: list[Row], synced: bool) -> None:
        """Write a batch in two jobs, of which the first reads the rows that it replaces."""
        before = dict(self._stored)

        def read() -> None:
            for key, _ in rows:
                if key < END_OF_DATA and key not in before:
                    with suppress(StorageError):  # the listener loses track of that row
                        before[key] = (row := self._heads.get(key)) and head_of(row)

        def row_before(key: bytes) -> bytes | None:
            if key not in before:
                raise StorageError("the row cannot be read")
            return before[key]

        def apply(_: str) -> None:
            self._note_changes(rows, row_before)
            self._start((partial(self._apply, rows, synced), partial(self._committed, batch)))

        self._stored.clear()
        self._busy = True
        self._start((partial(_failure, read), apply))

    def _apply(self, rows: list[Row], synced: bool) -> str:
        """Write a batch, which may block, as may the guard. Returns the error text."""
        try:
            if self.guard is not None and (loss := self.guard.check()):
                raise StorageError(loss)
            self.engine.apply(rows, sync=synced)
        except Exception as error:  # a foreign engine may raise anything; the node lives
            return text_of(error)
        return ""

    def probe(self, look: Callable[[], None]) -> None:
        """Run a call that may block on the disk as a job, unless another one is running. It counts
        as no commit, and leaves ``last_error`` as it is."""
        if self.idle and not self._closed:
            self._busy, self._probes = True, self._probes + 1
            self._start((partial(_failure, look), partial(self._committed, None)))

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
        self._start((partial(_failure, self.engine.flush), partial(self._committed, [])))

    def lift_quarantine(self, lost: Sequence[Range]) -> None:
        """Lift the quarantine of these ranges: the other owners have sent back their rows."""
        if self._quarantine is not None:
            self.add_task(partial(self._quarantine.heal, lost), lost)

    def acknowledge_loss(self) -> None:
        """Tell the engine that its reported data loss is handled, so that it stops reporting it."""
        if isinstance(self.engine, ReportsLoss):
            self.add_task(self.engine.taken_in)

    def drop_range(self, start: bytes, end: bytes) -> None:
        """Delete the rows of a range, after the earlier batches are on the disk. The change
        listener loses track of them. A failure is no failed write: the core deletes the rest."""

        def drop() -> None:
            self.engine.flush()
            with suppress(NotImplementedError):
                getattr(self.engine, "drop", lambda *_: None)(start, end)

        def finish(error: str) -> None:
            if error:
                log.warning("cannot drop a key range, so its rows go one by one: %s", error)
            self._dropping.remove((start, end))
            if self.change_listener is not None:
                self.change_listener.lost_track(start)
            self._committed([], "")

        self._dropping.append((start, end))
        self._tasks.append(((partial(_failure, drop), finish), [(start, end)]))
        self._run_task()

    def run_aside(self, work: Callable[[], None], result: Callable[[str], After]) -> None:
        """Run blocking work beside the writes. Then release ``result`` of its error text."""
        self._start_aside((partial(_failure, work), lambda error: self.release([result(error)])))

    def run_between_batches(
        self,
        work: Callable[[], None],
        ranges: Sequence[Range],
        result: Callable[[str, list[bytes]], After],
    ) -> None:
        """Run work that adds rows to these ranges, as a job of its own. Before the next batch
        begins, release ``result`` of its error text and of the staged keys in the ranges."""

        def report(error: str) -> None:
            self._ingesting = ()
            staged = [key for key in self.staged if any(a <= key < b for a, b in ranges)]
            self.release([result(error, staged)])

        def finish(error: str) -> None:
            self._at_rest.append(partial(report, error))
            self._committed([], "")

        self._ingesting = ranges
        self._tasks.append(((partial(_failure, work), finish), ranges))
        self._run_task()

    def add_task(self, task: Callable[[], None], changes: Sequence[Range] = ()) -> None:
        """Run a call of the engine between two batches, as a job of its own."""
        self._tasks.append(((partial(_failure, task), partial(self._committed, [])), changes))
        self._run_task()

    def _run_task(self) -> None:
        if self._tasks and not self._busy and not self._closed:
            self._busy = True
            (work, finish), ranges = self._tasks.pop(0)
            if ranges and self._cold is not None:
                reads = self._cold.after_bypass(ranges, lambda: self.staged)
                finish = partial(self._read_before, reads, finish)
            self._start((self._bypass(work, ranges) if ranges else work, finish))

    def _read_before(
        self, reads: Iterator[Callable[[], None]], finish: Callable[[str], None], error: str
    ) -> None:
        """Run each of these reads as a job, and then finish a task with its error text."""
        if (read := next(reads, None)) is None:
            finish(error)
        else:
            self._start(
                (partial(_failure, read), lambda _: self._read_before(reads, finish, error))
            )

    def _bypass(self, work: Callable[[], str], ranges: Sequence[Range]) -> Callable[[], str]:
        """Precede work that changes these ranges with the write or the sync that it needs."""
        rows = [] if self.extender is None else self.extender.rows_before_bypass(ranges)
        if not rows and not self._has_unsynced:
            return work
        prepare = partial(self.engine.apply, rows, sync=True) if rows else self.engine.flush
        return lambda: _failure(prepare) or work()

    @property
    def idle(self) -> bool:
        """Whether no job runs and no write is queued."""
        return not self._busy and not self._queue

    def _note_changes(self, batch: list[Row], before: Callable[[bytes], bytes | None]) -> None:
        """Note the rows that a batch is about to replace, and add the extender's rows to it."""
        if (listener := self.change_listener) is not None:
            try:
                self._changes = listener.about_to_change(batch, before)
            except WouldBlock:
                raise
            except Exception:  # some row cannot be read: find out which, one by one
                self._changes = listener.about_to_change(batch, partial(self._row_before, before))
            if self.extender is not None:
                added = self.extender.rows_for(self._changes, self._lost_track)
                self._lone_rows = 2 if len(added) == 1 else 1
                batch += added
        if self._cold is not None:
            self._cold.writing = dict(batch)

    def _row_before(self, before: Callable[[bytes], bytes | None], key: bytes) -> bytes | None:
        try:
            return before(key)
        except WouldBlock:
            raise
        except Exception as error:  # a foreign engine may raise anything; the node lives
            log.debug("cannot read the row that a write replaces: %s", text_of(error))
            self._lost_track.append(key)
            return None

    def _committed(self, batch: list[Write] | None, error: str) -> None:
        """A job has finished. Rebuild the view of queued writes, release effects, and start the
        next job. ``batch`` is None after a probe."""
        self._busy = False
        self.staged = dict(self._rows)
        if not batch:
            # A task may have deleted rows.
            self._stored.clear()
        released = [] if batch is None else self._done(batch, error)
        is_plain = self.answers_first and _ACKNOWLEDGEMENTS.issuperset(map(type, released))
        if not is_plain or self._at_rest or self._tasks or self._flush_wanted:
            self._tell_listener()
        # Before the release, which may start the next batch.
        if self._at_rest or self._tasks:
            actions, self._at_rest = self._at_rest, []
            for action in actions:
                action()
            self._run_task()
        self.release(released)
        if self._queue:
            self.commit()
        if self._flush_wanted:
            self.flush_soon()

    def _tell_listener(self) -> None:
        changes, self._applied = self._applied, None
        if self.change_listener is not None and changes is not None:
            self.change_listener.changed(changes)
            while self._lost_track:
                self.change_listener.lost_track(self._lost_track.pop(0))

    def _done(self, batch: list[Write], error: str) -> list[After]:
        """Account for a batch that was applied or refused. Returns the effects that wait for it."""
        self.commits += 1
        if self._cold is not None:
            self._cold.on_batch(is_applied=not error)
        changes, self._changes = self._changes, None
        if not error:
            self.last_error = ""
            self._applied = changes
            released: list[After] = []
            for effect in batch:
                if effect.then is not None:
                    released.append(effect.then)
            if self.watched:
                keys = [key for effect in batch for key, _ in effect.rows if key in self.watched]
                if keys:
                    # First, or a poll could confirm the old record after the acknowledgement.
                    released.insert(0, Changed(keys))
            return released
        self.failures += 1
        self._lost_track.clear()
        if batch and self.extender is not None:
            self.extender.on_refused()
        # A nearly full disk takes some writes and refuses others, so its log entries back off.
        self._refusals += lacks_space(error)
        if error != self.last_error and not (lacks_space(error) and self._refusals.bit_count() > 1):
            log.error("a write to the local store failed: %s", error)
        self.last_error = error
        return [
            _with_reason(effect.otherwise, error)
            for effect in batch
            if effect.otherwise is not None
        ]


def _failure(action: Callable[P, None], *args: P.args, **kwargs: P.kwargs) -> str:
    """Run an action. Returns its error text, or an empty one."""
    try:
        action(*args, **kwargs)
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
        failure.no_room, failure.at_bound = True, error.at_bound
    return failure


def lacks_space(error: str) -> bool:
    """Whether a job has failed because the store or its disk is full."""
    return isinstance(error, EngineFailure) and error.no_room


def _with_reason(after: After, error: str) -> After:
    if type(after) is WriteFailed:
        return WriteFailed(after.id, str(error), lacks_space(error))
    return after
