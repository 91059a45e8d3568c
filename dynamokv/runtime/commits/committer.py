"""The threads on which a member waits for its disk, so that its event loop goes on.

``CommitQueue`` decides what is written, and calls the ``_start`` methods here with a *job*. That is
a pair: work that may block and returns an error text, and a callback for that text. The callback
always runs on the loop. The work runs on one of three threads:

- The *commit thread* does it by default, one job at a time. Even a write without an fsync may
  block, if the file system hangs.
- The loop's own thread does a quick write *inline*, between two rounds of the loop. To pass it to
  the commit thread and back would take about as long as the fsync of a fast disk. The commit thread
  is then the watchdog: if the write takes long after all, it runs the loop meanwhile.
- The *stream thread* prepares bulk transfers of rows between members, beside the writes.
"""

from __future__ import annotations

import asyncio
import os
import queue
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from dynamokv.errors import ResourceExhausted
from dynamokv.ports import StorageEngine
from dynamokv.runtime.commits.commit_queue import CommitQueue, Job, log, text_of
from dynamokv.runtime.threads.event_loop import MayBlock
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.memory import MemoryEngine
from dynamokv.types import Durability
from dynamokv.util import gil
from dynamokv.util.real_time import perf_counter
from dynamokv.util.resources import start_thread
from dynamokv.util.threads import OwnThread

QUICK_SECONDS: Final = 0.002
"""If the disk's average fsync takes longer than this, the loop's thread does no fsync itself."""

SMOOTHING: Final = 8
"""The average is taken over about this many syncs."""

STUCK_SECONDS: Final = 0.05
"""The time between two checks by the watchdog. A stuck disk stops the loop for at most twice this
time."""

_WATCH: Final[Callable[[], str]] = str
"""A sentinel in the queue of jobs, which wakes the commit thread to act as the watchdog. It is
never called: ``str`` is just an object that has the type of a job's work."""


class Committer(CommitQueue):
    """The write path of a real member. Raises ``ResourceExhausted`` if no thread can be started.

    Attributes:
        on_job_done: called when a job is done and its effects are released. It sends the messages
            that those effects have queued, in the same round of the loop.
    """

    on_job_done: Callable[[], None]

    def __init__(
        self,
        engine: StorageEngine,
        durability: Durability,
        loop: asyncio.AbstractEventLoop,
        rows: DiskWorkingSet | None = None,
    ) -> None:
        super().__init__(engine, durability)
        # Reads go through this cache, if any, which fetches cold rows instead of waiting for them.
        self.read_through(rows)
        if not isinstance(engine, (LSMEngine, MemoryEngine)):
            # ``_gaps`` remembers ranges of deleted rows that are costly to scan. Other engines may
            # not report the deletion markers that they pass, so the cost is timed, not counted.
            self._gaps.timer = perf_counter
        self.loop = loop
        # Only a loop of this library writes inline, never that of an application.
        self._own_loop = loop if isinstance(loop, MayBlock) else None
        self._after_inline = asyncio.Handle(self._end, (True,), loop)
        self._on_result: Callable[[str], None] | None = None  # the callback of the running job
        self._job_ended = asyncio.Event()
        self._shared = _CommitThreadState()
        # Not a pool's thread: pools refuse work while the interpreter shuts down.
        self._thread = OwnThread("dynamokv-commit", self._shared.run, engine)
        start_thread(self._thread)
        self._stream_jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._has_stream_thread = False
        for jobs in self._shared.jobs, self._stream_jobs:  # end the threads, also without ``close``
            weakref.finalize(self, jobs.put, None).atexit = False
        loop.add_reader(self._shared.readable, self._end)

    def _start(self, job: Job) -> None:
        work, self._on_result = job
        self._shared.jobs.put(work)

    def _start_batch(self, job: Job, *, waits: bool, is_lone: bool) -> None:
        """Write a batch inline if that will be quick, and otherwise on the commit thread.

        ``waits``: the batch needs an fsync, or the engine may stall it. ``is_lone``: it is one
        small write.
        """
        work, self._on_result = job
        shared = self._shared
        loop = self._own_loop
        # The member answers nothing during an inline sync. So recent syncs must have been quick,
        # and the disk must have been idle for as long as a sync takes. Under load, the disk is
        # never idle for that long.
        is_quick = not waits or (
            is_lone
            and shared.sync_seconds < min(QUICK_SECONDS, perf_counter() - shared.ended)
            and not self.engine.congested
        )
        if loop is None or loop.job or not is_quick:
            shared.jobs.put(partial(shared.write, work, waits))
            return
        # The loop runs its ``job`` after this round, and then the callback that the job returns.
        loop.job = partial(self._write_inline, work, waits)
        if shared.watched is None:
            shared.watched = loop
            shared.jobs.put(_WATCH)

    def _write_inline(self, work: Callable[[], str], waits: bool) -> asyncio.Handle:
        self._shared.result = self._shared.write(work, waits)
        return self._after_inline

    def poll(self) -> None:
        """End the running job if the commit thread has done its work."""
        if self._on_result is not None:
            self._end()

    def _end(self, was_inline: bool = False) -> None:
        """The work of a job is done: run its callback."""
        if not was_inline:
            try:
                # By this byte the commit thread wakes the loop. ``gil.read`` is ``os.read``, except
                # that it keeps the GIL, which could take milliseconds to get back.
                gil.read(self._shared.readable, 1)
            except BlockingIOError:
                return  # the work goes on, or ``poll`` has ended the job before the loop could
        on_result = self._on_result
        self._on_result = None
        assert on_result is not None, "there is one answer to each job"
        on_result(self._shared.result)
        self.on_job_done()
        self._job_ended.set()

    def _start_aside(self, job: Job) -> None:
        """Run a job on the stream thread, beside the writes."""
        work, on_result = job

        def finish(error: str) -> None:
            if not self._closed:
                on_result(error)
                self.on_job_done()

        def run() -> None:
            error = work()
            with suppress(RuntimeError):  # the loop has ended
                self.loop.call_soon_threadsafe(finish, error)

        try:
            # The thread is kept, because each start blocks the loop until the new thread runs.
            if not self._has_stream_thread:
                start_thread(OwnThread("dynamokv-stream", _run_each, self._stream_jobs))
        except ResourceExhausted as error:
            self.loop.call_soon(finish, str(error))
        else:
            self._has_stream_thread = True
            self._stream_jobs.put(run)

    @property
    def job(self) -> object:
        """What identifies the running job, for the slow log; None if there is none."""
        return self._on_result

    async def wait_idle(self) -> None:
        """Return when no write is queued or in progress."""
        while not self.idle:
            self._job_ended.clear()
            await self._job_ended.wait()

    def close(self) -> None:
        """End the thread, which closes the engine. Blocks as long as the disk does. Writes that are
        still queued are dropped; they were never acknowledged."""
        self._closed = True
        self._stream_jobs.put(None)
        self._shared.jobs.put(None)
        self._thread.join()
        try:
            self.loop.call_soon_threadsafe(self._close_pipe)
        except RuntimeError:  # the loop ended first, and all callers with it
            self._shared.close_pipe()

    def _close_pipe(self) -> None:
        """Close the pipe, on the loop, after the thread has ended."""
        if not self._shared.pipe:
            return
        self.poll()  # A job that was queued after the end marker never runs and has no result.
        self.loop.remove_reader(self._shared.readable)
        self._shared.close_pipe()


class _CommitThreadState:
    """The code of the commit thread, and what it shares with the loop. It does not refer to the
    committer, so that an unclosed committer can be collected.

    Attributes:
        jobs: work for the thread. ``None`` ends it.
        result: the error text of the last job.
        pipe: gets a byte after each job of the thread, which wakes the loop.
            ``call_soon_threadsafe`` would cost both threads twice as much time.
        sync_seconds, ended: the average duration of a sync, and when the last batch ended.
        watched: the loop that the watchdog watches. It is set for as long as the loop keeps writing
            inline.
    """

    pipe: tuple[int, ...] = ()

    def __init__(self) -> None:
        self.jobs: queue.SimpleQueue[Callable[[], str] | None] = queue.SimpleQueue()
        self.result = ""
        self.pipe = self.readable, self._writable = os.pipe()
        os.set_blocking(self.readable, False)
        self.sync_seconds = 2 * QUICK_SECONDS  # an unknown disk counts as slow
        self.ended = 0.0
        self.watched: MayBlock | None = None
        self._writing = threading.Lock()
        self._is_closed = False

    def write(self, work: Callable[[], str], waits: bool) -> str:
        """Write a batch, on either thread, and time it."""
        with self._writing:
            began = perf_counter()
            error = "the store was closed" if self._is_closed else work()
            self.ended = perf_counter()
        if waits:
            self.sync_seconds += (self.ended - began - self.sync_seconds) / SMOOTHING
        return error

    def run(self, engine: StorageEngine) -> None:
        """The commit thread: run one job at a time, then close the engine."""
        while (work := self._next_job()) is not None:
            self.result = work()
            del work  # it refers to the rows, which may be large
            # The write cannot block: the byte of the previous job has been read.
            gil.write(self._writable, b".")
        with self._writing:  # an inline write may be under way
            self._is_closed = True
        try:
            engine.close()
        except Exception as raised:  # nothing more can be done: the process drops its files anyway
            log.error("closing the store failed: %s", text_of(raised))

    def _next_job(self) -> Callable[[], str] | None:
        """Wait for work, and be the watchdog meanwhile."""
        while True:
            loop = self.watched
            ended = self.ended
            inline_job = loop and loop.job
            try:
                if (work := self.jobs.get(timeout=STUCK_SECONDS if loop else None)) is not _WATCH:
                    return work
            except queue.Empty:
                assert loop is not None
                if inline_job is not None:
                    loop.stand_in(inline_job)  # runs the loop, if its thread is still in that job
                elif ended == self.ended:
                    # Nothing was written, so stop watching. ``watched`` is cleared before ``job``
                    # is checked. So a new inline job either wakes this thread, or is seen here.
                    self.watched = None
                    if loop.job is not None:
                        self.watched = loop

    def close_pipe(self) -> None:
        """Close the pipe. Call this only after the commit thread has ended, or that thread might
        write to another file that has got the same descriptor. A second call does nothing."""
        ends = self.pipe
        self.pipe = ()
        for end in ends:
            os.close(end)

    __del__ = close_pipe


def _run_each(jobs: queue.SimpleQueue[Callable[[], None] | None]) -> None:
    """The stream thread."""
    while (run := jobs.get()) is not None:
        run()
        del run  # it refers to the committer, and to many rows
