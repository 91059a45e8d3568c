"""The exit of an application: its last process lets the member hand over before it closes.

No server tells a worker whether the application ends, or only this worker. So the last process
that has the member open looks at the other children of its server.

Rules:
    - If another worker outlives this one, the application goes on. At a reload, the new workers
      have been started by then, though they may not have opened the member yet.
    - So it does if a process without the setting keeps running the shared member.
    - gunicorn replaces a worker that has served its ``max_requests`` only after it has ended, so
      that worker is asked.
    - uWSGI starts no new worker at a reload until all have ended, so its signals are looked at.
    - A wrong guess loses nothing. A member that has left joins again at its next start, and one
      that has stayed is removed by ``remove_after``.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from dynamokv.config import NodeConfig
from dynamokv.errors import StorageError
from dynamokv.logs import get_logger
from dynamokv.runtime import hand_over, uwsgi
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.shared.unshared_warning import SERVERS

if TYPE_CHECKING:
    from dynamokv.runtime.shared.directory import SharedDirectory

log = get_logger("dynamokv.ring")

RESPAWN_SECONDS: Final = 1.0
"""A server replaces a worker that has ended within this time."""

OUTLIVE_SECONDS: Final = 5.0
"""At a shutdown, workers that have closed their stores end within this time."""

POLL_SECONDS: Final = 0.1

PROCESSES: Final = Path("/proc")


class Exit:
    """What a process does for its member before it closes. ``directory``: that of a shared one."""

    def __init__(
        self, runtime: Runtime, config: NodeConfig, directory: SharedDirectory | None = None
    ) -> None:
        self._runtime, self._config, self._directory = runtime, config, directory

    @property
    def may_hand_over(self) -> bool:
        """Whether ``run`` may take long. Any thread may ask."""
        return hand_over.is_needed(self._runtime, for_good=self._config.leave_on_exit)

    async def run(self) -> None:
        """Hand over if the application ends."""
        with suppress(StorageError):  # the directory is gone, so no other process can find it
            if self._directory is not None and not self._directory.close_as_last():
                return
        if not self.may_hand_over:
            return
        if await _application_goes_on(self._directory):
            log.info("this member stays in the ring, because its application goes on")
        else:
            await hand_over.hand_over(self._runtime, for_good=self._config.leave_on_exit)


async def _application_goes_on(directory: SharedDirectory | None) -> bool:
    if _is_recycled() or ("uwsgi" in sys.modules and not uwsgi.is_stopping()):
        return True
    parent = _program(_command(PROCESSES / str(os.getppid())))
    is_worker = any(name in sys.modules and name in parent for name in SERVERS)
    loop = asyncio.get_running_loop()
    began = loop.time()
    while (waited := loop.time() - began) < OUTLIVE_SECONDS:
        if directory is not None and directory.is_used():
            break
        runs_member = directory is None or directory.is_ours
        if runs_member and not (is_worker and (waited < RESPAWN_SECONDS or any(_other_workers()))):
            return False
        await asyncio.sleep(POLL_SECONDS)
    return True


def _is_recycled() -> bool:
    """Whether this is a worker of gunicorn that has served its ``max_requests``."""
    worker = getattr(signal.getsignal(signal.SIGUSR1), "__self__", None)
    served: int = getattr(worker, "nr", 0)
    limit: int = getattr(worker, "max_requests", sys.maxsize)
    return served >= limit


def _other_workers() -> Iterator[int]:
    """The other living children of this process's parent, without the helpers of Python's
    ``multiprocessing``."""
    for process in PROCESSES.glob("[0-9]*"):
        with suppress(OSError, ValueError):  # it may end at any moment
            _, parent, *_ = (process / "stat").read_bytes().rpartition(b")")[2].split()
            if int(parent) == os.getppid() and int(process.name) != os.getpid():
                command = _command(process)
                if command and "multiprocessing.resource_tracker" not in command:
                    yield int(process.name)


def _program(command: str) -> str:
    """What a command line runs: its first word, or the script or module that Python is given.
    Later words do not count, because any file or argument may be named after a server."""
    words = iter(command.split("\0"))
    first = next(words)
    if not Path(first).name.startswith("python"):
        return first
    for word in words:
        if word in ("-W", "-X"):
            next(words, None)  # the option's value
        elif not word.startswith("-"):
            return word
    return first


def _command(process: Path) -> str:
    """The command line of a process; empty if it has ended, or the system does not show it."""
    try:
        return (process / "cmdline").read_text(errors="replace")
    except OSError:
        return ""
