"""The write path of a simulated member: the production ``CommitQueue``, in virtual time.

That queue gathers a member's writes into batches, and starts one *job* at a time. A job is two
functions: one does the work on the store, and the other is called with the result. In production, a
thread runs the job. Here it runs at the end of a simulated latency.

Until then, nothing of a batch is in the store. If the process crashes within that time, ``machine``
decides which part of the batch reaches the disk.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from dynamokv.ports import StorageEngine
from dynamokv.runtime.commits.commit_queue import CommitQueue, Job
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.schedule import Action, nanoseconds
from dynamokv.types import Durability

Later = Callable[[int, Action], None]


class SimulatedCommitter(CommitQueue):
    """The write path of one process.

    Args:
        latency: duration of a job.
        later: runs an action after this many nanoseconds, unless the process has ended by then.

    Attributes:
        held: a test sets this to hold all writes back, until it calls ``let_go``.
    """

    # The queue reports each written batch to a listener, which updates the Merkle trees. With this
    # flag, the queue may send the acknowledgements first, and leave that report for later. So this
    # class has to call ``_tell_listener`` after each job.
    answers_first = True

    def __init__(
        self, engine: StorageEngine, durability: Durability, latency: Delay, later: Later
    ) -> None:
        super().__init__(engine, durability)
        self.held = False
        self._latency = latency
        self._later = later
        self._job: Job | None = None

    def commit(self) -> None:
        """Start the queued writes, unless they are held."""
        self._tell_listener()
        if self._queue and not self.held:
            super().commit()

    def let_go(self) -> None:
        """Write everything that was held, at once."""
        self.held = False
        self.commit()
        self.finish()

    def finish(self) -> None:
        """Finish the present job and all that follow from it, at once."""
        while self._job is not None:
            self._run_job()
            self._tell_listener()

    def sync_every(self, seconds: float) -> None:
        """Periodically sync the writes that were made without a sync."""

        def sync() -> None:
            self.flush_soon()
            self.sync_every(seconds)

        self._later(nanoseconds(seconds), sync)

    def run_background_jobs(self, seconds: float) -> None:
        """Run the background jobs of an LSM store periodically: flushes, compactions, scrubs. In
        production, threads do this."""
        engine = self.engine
        if not isinstance(engine, LSMEngine):
            return

        def work() -> None:
            # ``at_rest`` waits until no write is under way, and ``work_off`` runs all due jobs.
            self.at_rest(engine.write_stall.work_off)
            self.run_background_jobs(seconds)

        self._later(nanoseconds(seconds), work)

    def abandon(self) -> Callable[[], str]:
        """The process has crashed. Returns the work of the job in progress, which may or may not
        reach the disk."""
        job = self._job
        self._job = None
        if job is None:
            return lambda: ""  # nothing to write, and so no error text
        work, _on_result = job
        return work

    def _start(self, job: Job) -> None:
        """Run a job of the queue after one latency."""
        self._job = job

        def when_due() -> None:
            # ``finish`` may have run the job earlier.
            if self._job is job:
                self._run_job()
            self._tell_listener()

        self._later(self._latency.sample(), when_due)

    def _start_aside(self, job: Job) -> None:
        """Start a job that runs beside the writes, as on a thread of its own."""
        work, on_result = job

        def run() -> None:
            # The store may change between the work and its result, as beside a real thread.
            self._later(self._latency.sample(), partial(on_result, work()))

        self._later(self._latency.sample(), run)

    def _run_job(self) -> None:
        assert self._job is not None
        write, on_result = self._job
        self._job = None
        on_result(write())
