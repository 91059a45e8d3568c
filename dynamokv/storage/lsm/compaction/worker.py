"""Worker process: runs background jobs for one store. ``supervisor.py`` is the parent's side.

    python -m dynamokv.storage.lsm.compaction.worker DIRECTORY PARENT NICENESS

Rules:

- The worker does not outlive its parent. It exits when the channel closes, even during a job. If
  another process still holds the parent's end open, the worker notices the changed parent pid.
- Temporary files that it leaves in that case are deleted by the next opening of the store.
- The worker adds NICENESS to the niceness that it inherits. It ignores Ctrl-C, which is meant for
  the parent.
- The worker's first message states its version. The library may have been replaced since the parent
  started, and such a parent must not use the new worker.
"""

from __future__ import annotations

import gc
import os
import queue
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.compaction.channel import (
    Garbage,
    encode,
    greeting,
    receive_task,
    send_message,
)
from dynamokv.storage.lsm.compaction.jobs import CompactionTask, Outcome
from dynamokv.storage.lsm.compaction.metered_files import Throttle
from dynamokv.storage.lsm.compaction.run_job import random_salt, run

PARENT_CHECK_MS: Final = 1000
"""Interval for checking that the parent still runs, in case the channel stays open."""


def main(arguments: Sequence[str]) -> NoReturn:
    """Run tasks until the parent closes the channel."""
    directory = Path(arguments[0])
    parent = int(arguments[1])
    niceness = int(arguments[2])
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # unblock what the parent's thread had blocked
    os.nice(niceness)
    # Rows form no reference cycles, so the collector would search millions of objects in vain.
    gc.disable()
    gc.freeze()
    channel = socket.socket(fileno=0)  # the parent passes its socket as the standard input
    files = RealFiles()
    tasks: queue.SimpleQueue[CompactionTask] = queue.SimpleQueue()
    try:
        send_message(channel, greeting())
        threading.Thread(target=_listen, args=(channel, parent, tasks), daemon=True).start()
        while True:
            task = tasks.get()
            throttle = Throttle(task.bytes_per_second, clock=time.monotonic, pause=_pause)
            outcome = run(task, files, directory, random_salt, throttle)
            send_message(channel, encode(Outcome, outcome))
            del task, outcome  # they may hold megabytes of a stream
            gc.collect(0)
    except OSError:
        # The parent has exited, so there is no receiver for the outcome.
        os._exit(0)


def _pause(seconds: float) -> None:
    if seconds:
        time.sleep(seconds)


def _listen(
    channel: socket.socket, parent: int, tasks: queue.SimpleQueue[CompactionTask]
) -> NoReturn:
    """Receive tasks. Exit the process when the parent has closed the channel or has exited."""
    readable = select.poll()
    readable.register(channel, select.POLLIN)
    try:
        while os.getppid() == parent:
            if readable.poll(PARENT_CHECK_MS):
                tasks.put(receive_task(channel))
        os._exit(0)
    except EOFError:
        os._exit(0)
    except (Garbage, ValueError) as error:
        sys.stderr.write(f"dynamokv worker: {error}\n")
        os._exit(1)


if __name__ == "__main__":
    main(sys.argv[1:])
