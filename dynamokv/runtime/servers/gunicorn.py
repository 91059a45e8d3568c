"""gunicorn, with any class of workers.

Rules:
    - At a shutdown, the master closes its listening sockets before it signals the workers. So a
      worker looks at the master's descriptors. It cannot under ``--user`` or ``--reuse-port``.
    - systemd signals all processes at once, so a worker may end before the master has acted. One
      that has no other reason to end waits for that.
    - A master that stops checks no heartbeats. Only ``--graceful-timeout`` ends a hand-over.
"""

from __future__ import annotations

import os
import signal
from typing import Any

from dynamokv.interrupts import ignoring
from dynamokv.runtime.servers import processes, uvicorn
from dynamokv.runtime.servers.base import PreForkServer, lasts
from dynamokv.system import IS_POSIX


def worker() -> Any:
    """gunicorn's object for this process, if it is a worker. Its methods handle the signals."""
    for number in (signal.SIGUSR1, signal.SIGABRT) if IS_POSIX else ():
        found = getattr(signal.getsignal(number), "__self__", None)
        if hasattr(found, "max_requests") and getattr(found, "ppid", None) == os.getppid():
            return found
    return None


class Gunicorn(PreForkServer):
    """A worker, or the master under ``--preload``."""

    _worker: Any = None
    _listener: tuple[int, str] | None = None

    def observe(self) -> None:
        self._worker = worker()
        super().observe()
        with ignoring(AttributeError, IndexError):  # it is no worker, or has closed its sockets
            descriptor = self._worker.sockets[0].fileno()
            socket = processes.open_file("self", descriptor)
            if socket and socket == processes.open_file(os.getppid(), descriptor):
                self._listener = descriptor, socket

    def is_stopping(self) -> bool | None:
        if self.master is not None and self._listener is not None:
            descriptor, socket = self._listener
            found = processes.open_file(self.master, descriptor)
            if found in ("", socket):  # otherwise a reload may have changed the address
                return not found
        return False if self._is_recycled() else None

    async def goes_on(self) -> bool:
        if not self._is_recycled():
            await lasts(lambda: self.is_stopping() is False)
        return await super().goes_on()

    def _is_worker(self) -> bool:
        is_new_master = os.environ.get("GUNICORN_PID") == str(os.getppid())  # after SIGUSR2
        return self._worker is not None or (super()._is_worker() and not is_new_master)

    def _is_recycled(self) -> bool:
        found = self._worker
        return found is not None and (found.nr >= found.max_requests or uvicorn.is_recycled())
