"""A process pool for seeds and mutants. No process of it outlives the command."""

from __future__ import annotations

import logging
import multiprocessing
import os
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from itertools import islice
from typing import Any

from tests.support.garbage import collect_seldom


def prepare_process() -> None:
    """For a process that only simulates. Ctrl-C ends it at once, because a ``KeyboardInterrupt``
    inside a pool can hang its exit."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    logging.getLogger().addHandler(logging.NullHandler())
    collect_seldom()


def results(
    work: Callable[..., Any], tasks: Iterable[tuple], jobs: int
) -> Iterator[tuple[tuple, Any]]:
    """Yield each task with ``work(*task)``, as it ends. A task is taken only when a process is
    free, so the tasks may end by the clock. One job is done in this process."""
    tasks = iter(tasks)
    if jobs == 1:
        yield from ((task, work(*task)) for task in tasks)
        return
    running: dict[Future, tuple] = {}
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), _be_worker) as pool:
        while True:
            running |= {pool.submit(work, *it): it for it in islice(tasks, jobs - len(running))}
            if not running:
                return
            for done in wait(running, return_when=FIRST_COMPLETED).done:
                yield running.pop(done), done.result()


def _be_worker() -> None:
    def end_with_parent() -> None:
        multiprocessing.parent_process().join()
        os._exit(1)

    prepare_process()
    threading.Thread(target=end_with_parent, daemon=True).start()
