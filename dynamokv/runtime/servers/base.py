"""Decides whether the application ends with this process, or goes on in other processes.

A member whose application ends should *hand over*: give its data to the other members first. But a
pre-fork server, such as gunicorn, also ends single workers and replaces them. No server tells a
worker whether it is being replaced or the whole server shuts down. The class ``Program`` describes
a plain process, with which its application always ends. ``PreForkServer`` looks for signs that a
worker is being replaced.

The application is taken to end unless something shows that it goes on: a needless hand-over costs a
copy, but a missing one may cost the data.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable
from enum import IntEnum
from typing import Any, Final

from dynamokv.runtime.servers import processes

SETTLE_SECONDS: Final = 2.0
"""At a shutdown, the processes of a server act on their signals within this time of each other."""

LOAD_SECONDS: Final = 30.0
"""A new worker is assumed to have loaded its application within this time."""

POLL_SECONDS: Final = 0.05


class Role(IntEnum):
    """What a process is there for. Of the processes that share a member, one with the highest role
    runs it."""

    COMMAND = 0
    UNKNOWN = 1
    SERVER = 2


class Program:
    """A program whose application ends with its process.

    Attributes:
        name: as ``status()`` shows it.
        master: the process of which this one is a worker, if any. Set by ``observe``.
        stops_to_reload: whether the server also ends all its workers for a reload, so that
            ``is_stopping`` is true although the application goes on.
    """

    stops_to_reload = False

    def __init__(self, name: str, role: Role = Role.SERVER) -> None:
        self.name = name
        self.role = role
        self.master: int | None = None

    def observe(self) -> None:
        """Note facts that can no longer be seen at the exit, such as the id of the master process.
        Called when the member is opened."""

    def application(self) -> str:
        """An id that a master shares with its workers."""
        return processes.identity(self.master or "self")

    def shared_process_id(self) -> int | None:
        """A process id that all workers of this server agree on; None if this is no worker."""
        # A master may load the application too, and is then its own ``master``.
        return None if self.master == os.getpid() else self.master

    def is_stopping(self) -> bool | None:
        """Whether the server ends all its workers; None if that is not known."""
        return None

    async def goes_on(self) -> bool:
        """Whether the application outlives its last process that has the member open."""
        return self.is_stopping() is False

    def may_go_on(self) -> bool:
        """Whether the end of the application is only a guess."""
        # Only a worker has to guess. It is sure of the end only if its server is known to stop, and
        # is not one that also stops for a reload.
        return self.master is not None and (self.stops_to_reload or not self.is_stopping())


class DrainedServer(Program):
    """The program under ``server="manual"``. It counts as stopping only when an operator runs the
    command ``drain``. Its ``master`` is the master of the detected program, or else the process
    that has forked this one."""

    def __init__(self, detected: Program) -> None:
        super().__init__("manual")
        self._detected = detected

    def observe(self) -> None:
        self._detected.observe()
        self.master = self._detected.master or processes.forked_from()

    def is_stopping(self) -> bool:
        return False


class PreForkServer(Program):
    """A server that, at a reload, starts new workers before it ends the old ones."""

    _observed_at = 0.0

    def observe(self) -> None:
        self._observed_at = processes.now()
        self.master = os.getppid() if self._is_worker() else None

    async def goes_on(self) -> bool:
        if (is_stopping := self.is_stopping()) is not None:
            return not is_stopping
        return await lasts(self._has_successor)

    def _is_worker(self) -> bool:
        return spawned_by() == self.name or processes.forked_from() is not None

    def _has_successor(self) -> bool:
        """Whether the master has a worker that was started after this one opened the member, and
        may still be loading. Older workers do not count, because they may just be slow to exit."""
        if self.master is None:
            return False
        since = max(self._observed_at, processes.now() - LOAD_SECONDS)
        workers = processes.children_like_this(self.master)
        return any(processes.started_at(worker) > since for worker in workers)


async def lasts(condition: Callable[[], bool]) -> bool:
    """Whether a condition holds throughout ``SETTLE_SECONDS``."""
    clock = asyncio.get_running_loop().time
    until = clock() + SETTLE_SECONDS
    while condition():
        if clock() >= until:
            return True
        await asyncio.sleep(POLL_SECONDS)
    return False


def spawned_process() -> Any:
    """This process as ``multiprocessing`` sees it, if that is loaded."""
    module = sys.modules.get("multiprocessing.process")
    return getattr(module, "_current_process", None)


def spawned_by() -> str:
    """The package that has started this process through ``multiprocessing``, if any. Celery uses
    billiard, its own fork of ``multiprocessing``, and is reported as "celery"."""
    target = getattr(spawned_process(), "_target", None)
    package = (getattr(target, "__module__", None) or "").partition(".")[0]
    return "celery" if package == "billiard" and "celery.worker" in sys.modules else package
