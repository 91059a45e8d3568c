"""Work that goes on beside its caller: a batch of a restore, or the files of a backup."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from dynamokv.util.threads import CallbackThread

T = TypeVar("T")


def in_background(work: Callable[[], T]) -> Future[T]:
    """Run work on a thread of its own; here and now if the interpreter starts no more threads."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    try:
        # A daemon, or an interrupted program would not end before the last retry.
        CallbackThread(target=run, name="dynamokv-backup", daemon=True).start()
    except RuntimeError:
        future.set_result(work())
    return future
