"""A background thread rests when its next job is due and there is nothing to do.

After a step had failed, its thread waited for the time to try again. If there was nothing to do by
then, the thread spun for ever.
"""

from __future__ import annotations

import time
from threading import Event

from dynamokv.storage.lsm.compaction.background_jobs import JobThreads


class Failing:
    """Steps that fail once, and then have nothing to do."""

    def __init__(self) -> None:
        self.retry_at = {"flush": 0.0, "merge": 0.0}
        self.tries = 0
        self.again = Event()

    def flush_step(self) -> bool:
        return False

    def merge_step(self) -> bool:
        self.tries += 1
        if self.tries == 1:
            self.retry_at["merge"] = time.monotonic() + 0.01
        else:
            self.again.set()
        return False


def test_a_thread_rests_when_there_is_nothing_to_do() -> None:
    steps = Failing()
    background = JobThreads(steps, lambda: False, time.monotonic)
    background.start()
    assert steps.again.wait(10.0)
    background.close()
    assert steps.retry_at["merge"] == 0.0
    assert steps.tries < 10
