"""Support for Celery: notices that its worker begins to shut down.

At a warm shutdown, the worker first waits for its running tasks, so its exit may come much later.
Its member may have to give its data to the other members, and should not wait for the exit to
begin. So ``watch`` connects to Celery's signal, and the member polls ``is_ending``.
"""

from __future__ import annotations

import os
import sys

_ending_pid: int | None = None


def watch() -> None:
    """Let Celery report its shutdown, if this process may run a worker."""
    signals = sys.modules.get("celery.signals")
    if (shutting_down := getattr(signals, "worker_shutting_down", None)) is not None:
        shutting_down.connect(_note_shutdown)


def is_ending() -> bool:
    """Whether this is the main process of a worker that has acted on a stop signal."""
    return _ending_pid == os.getpid()


def _note_shutdown(**_: object) -> None:
    global _ending_pid
    _ending_pid = os.getpid()
