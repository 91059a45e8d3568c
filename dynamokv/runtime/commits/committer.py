"""``CommitQueue`` on an asyncio loop, with a thread for the blocking work.

Rules:
    - Only one thread at a time uses the engine. The commit thread does what may block. That is
      every write to a disk, because one without an fsync blocks too if the file system hangs.
    - A loop of this library saves the thread switch for quick writes, under the watch of the
      commit thread (``inline.py``). Any loop writes to a store in memory itself.
    - Jobs of streams run on a second thread, which waits for the store's worker process. The first
      job starts it, and it stays: to start a thread blocks the loop until that thread has run.
    - All other code runs on the loop.
    - The result of a job returns through a pipe that the loop watches. ``call_soon_threadsafe``
      would do, but takes both threads twice the time.
"""

from __future__ import annotations

import asyncio
import os
import queue
import weakref
from collections.abc import Callable
from contextlib import suppress

from dynamokv.errors import ResourceExhausted
from dynamokv.ports import StorageEngine
from dynamokv.runtime.commits.commit_queue import CommitQueue, Job, text_of
from dynamokv.runtime.commits.inline import InlineCommits
from dynamokv.runtime.threads.event_loop import MayBlock
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.types import Durability
from dynamokv.util import gil
from dynamokv.util.logs import get_logger
from dynamokv.util.resources import start_thread
from dynamokv.util.threads import OwnThread

log = get_logger("dynamokv.storage")


class _Pipe:
    """A pipe that stays open until the thread has ended, or until neither side refers to it. Closed
    earlier, its descriptor number could belong to another file when the thread writes to it."""

    ends: tuple[int, ...] = ()

    def __init__(self) -> None:
        self.ends = self.readable, self.writable = os.pipe()
        os.set_blocking(self.readable, False)

    def close(self) -> None:
        """A second call does nothing."""
        ends, self.ends = self.ends, ()
        for end in ends:
            os.close(end)

    __del__ = close


class Committer(CommitQueue):
    """The write path of one node. Raises ``ResourceExhausted`` when no thread can be started.

    Attributes:
        on_job_done: called when a job is done and its effects are released. It sends what these
            have queued, in the same round of the loop.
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
        self.read_through(rows)
        self.loop = loop
        self._settled: asyncio.Event | None = None
        # Not a pool's thread: pools refuse work while the interpreter shuts down. The thread does
        # not refer to the committer, so that a committer that was never closed can be collected.
        self._inline, self._own_loop = InlineCommits(), loop if isinstance(loop, MayBlock) else None
        self._jobs, self._then = self._inline.jobs, asyncio.Handle(self._end, (), loop)
        self._on_result: Callable[[str], None] | None = None
        self._answers = _Pipe()
        self._thread = OwnThread("dynamokv-commit", _work, self._inline, self._answers, engine)
        start_thread(self._thread)
        weakref.finalize(self, self._jobs.put, None).atexit = False
        self._stream_jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._has_stream_thread = False
        weakref.finalize(self, self._stream_jobs.put, None).atexit = False
        loop.add_reader(self._answers.readable, self._answered)

    @property
    def job(self) -> object:
        """What identifies the job that the thread is working on; None while it is idle."""
        return self._on_result

    async def wait_idle(self) -> None:
        """Return when no write is queued or in progress."""
        self._settled = self._settled or asyncio.Event()
        while not self.idle:
            self._settled.clear()
            await self._settled.wait()

    def close(self) -> None:
        """End the thread, which closes the engine. Blocks as long as the disk does. Writes that are
        still queued are dropped; they were never acknowledged."""
        self._closed = True
        self._stream_jobs.put(None)
        self._jobs.put(None)
        self._thread.join()
        try:
            self.loop.call_soon_threadsafe(self._let_go)
        except RuntimeError:  # the loop ended first, and all callers with it
            self._answers.close()

    def _let_go(self) -> None:
        """Close the pipe, on the loop, after the thread has ended."""
        if not self._answers.ends:
            return
        if self._on_result is not None:
            # A job that was queued after the end marker never runs and has no result.
            with suppress(BlockingIOError):
                self._answered()
        self.loop.remove_reader(self._answers.readable)
        self._answers.close()

    def _start(self, job: Job) -> None:
        work, self._on_result = job
        self._jobs.put(work)

    def _start_batch(self, job: Job, *, is_lone: bool) -> None:
        work, self._on_result = job
        self._inline.begin(work, self._own_loop if is_lone else None, self._then)

    def _start_unsynced(self, job: Job) -> None:
        work, self._on_result = job
        self._inline.begin(work, self._own_loop, self._then, is_synced=False)

    def _start_aside(self, job: Job) -> None:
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
            if not self._has_stream_thread:
                start_thread(OwnThread("dynamokv-stream", _run_each, self._stream_jobs))
        except ResourceExhausted as error:
            self.loop.call_soon(finish, str(error))
        else:
            self._has_stream_thread = True
            self._stream_jobs.put(run)

    def _answered(self) -> None:
        """A job has finished. Called on the loop."""
        gil.read(self._answers.readable, 1)
        self._end()

    def _end(self) -> None:
        on_result, self._on_result = self._on_result, None
        assert on_result is not None, "there is one answer to each job"
        on_result(self._inline.result)
        self.on_job_done()
        if self._settled is not None:
            self._settled.set()


def _run_each(jobs: queue.SimpleQueue[Callable[[], None] | None]) -> None:
    while (run := jobs.get()) is not None:
        run()
        del run  # it refers to the committer, and to a block


def _work(inline: InlineCommits, answers: _Pipe, engine: StorageEngine) -> None:
    """The commit thread: run one job at a time, then close the engine."""
    while (work := inline.next_job()) is not None:
        inline.result = work()
        del work  # it refers to the rows, which may be large
        # The write cannot block: the byte of the previous job has been read.
        gil.write(answers.writable, b".")
    inline.close()
    try:
        engine.close()
    except Exception as raised:  # nothing more can be done: the process drops its files anyway
        log.error("closing the store failed: %s", text_of(raised))
