"""Runs work in a background thread, such as writing a batch of a restore or a file of a backup."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future

from dynamokv.util.threads import CallbackThread


def in_background[T](work: Callable[[], T]) -> Future[T]:
    """Run ``work`` in a new thread. If Python can start no more threads, run it in this thread."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    try:
        # The thread is a daemon. Otherwise an interrupted program could not exit until the work had
        # used up its retries.
        CallbackThread(target=run, name="dynamokv-backup", daemon=True).start()
    except RuntimeError:
        future.set_result(work())
    return future
