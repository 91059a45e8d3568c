"""Gives a worker its member's read table: the shared memory in which it finds values without a
call. A *worker* is a process that uses the one member which its host shares.

The member sends a greeting on each new connection to its socket for direct calls, and attaches two
file descriptors: those of the table, and of the *stamp*, which shows whether that table is still
the current one. A worker opens one such connection only to get these descriptors. On its other
connections it reads the greeting in the ordinary way, which discards them.

Rules:
    - A value in the table may be read only until its lease ends, by the member's monotonic clock.
      So a worker has to compare that clock with its own. The member writes its time into the table
      just before the greeting. By the worker's clock, that time must lie between the worker's
      ``connect`` and the arrival of the greeting. If it does not, as in another time namespace, the
      worker uses no table.
    - If the time passes that check, the worker's clock may still be behind, but at most by the
      difference between the member's time and the time of the ``connect``. The worker treats each
      lease as shorter by that much.
    - Without the table, for whatever reason, calls go to the member.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dynamokv.runtime.read_table.table import STAMP_BYTES, TableReader, shown_clock
from dynamokv.runtime.shared.unix_stream import FIRST_READ_BYTES
from dynamokv.util.backoff import Backoff
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic

log = get_logger("dynamokv.runtime")

LAG_SECONDS_MAX: Final = 0.02
"""The worker shortens each lease by the time that the member took to answer. If that is more than
this limit, the worker asks again, in the hope of a faster answer."""

PAUSE_SECONDS_MIN: Final = 0.1
PAUSE_SECONDS_MAX: Final = 30.0
"""The first and the longest pause between two attempts."""

_FILES: Final = 2


class TableLink:
    """Gets the table from the socket at ``path``, and passes a reader of it to ``on_table``. All
    methods run on the loop."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, path: Path, on_table: Callable[[TableReader], None]
    ) -> None:
        self._loop = loop
        self._path = str(path)
        self._on_table = on_table
        self._backoff = Backoff(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX)
        self._connection: socket.socket | None = None
        self._timer: asyncio.TimerHandle | None = None

    def fetch(self) -> None:
        """Start to fetch the table from the process that runs the member now."""
        self.stop()
        self._backoff.reset()
        if hasattr(socket, "MSG_CMSG_CLOEXEC"):  # macOS has neither this nor anonymous files
            self._connect()

    def stop(self) -> None:
        """Give up the attempt that is under way."""
        if self._timer is not None:
            self._timer.cancel()
        connection = self._connection
        self._connection = None
        if connection is not None:
            if not self._loop.is_closed():
                self._loop.remove_reader(connection.fileno())
            connection.close()

    def _connect(self) -> None:
        asked = monotonic()
        try:
            self._connection = connection = socket.socket(socket.AF_UNIX)
            connection.setblocking(False)
            connection.connect(self._path)
        except OSError:
            self._try_later()
        else:
            self._loop.add_reader(connection.fileno(), self._on_greeting, connection, asked)

    def _try_later(self) -> None:
        self.stop()
        self._timer = self._loop.call_later(self._backoff.take(), self._connect)

    def _on_greeting(self, connection: socket.socket, asked: float) -> None:
        try:
            files = _receive(connection)
        except BlockingIOError:
            return
        except OSError, ValueError:
            self._try_later()
            return
        self.stop()
        if files is None:
            return
        memory, stamp = files
        members_time = shown_clock(memory)  # the member has written it just before its greeting
        if asked <= members_time <= monotonic():
            self._on_table(TableReader(memory, stamp, members_time - asked))
            if members_time - asked > LAG_SECONDS_MAX:
                self._try_later()
        elif self._backoff.pause < PAUSE_SECONDS_MAX:
            # The member may just have been writing its clock for another worker.
            self._try_later()
        else:
            log.info("this process has another clock than the member, and asks it for each read")


def _receive(connection: socket.socket) -> tuple[mmap.mmap, mmap.mmap] | None:
    """Map the files of a greeting; None if the member has attached none.

    Raises:
        OSError: one of the two processes is short of descriptors or memory.
        ValueError: a file is too short.
    """
    # Not ``socket.recv_fds``, which ignores its flags.
    room = socket.CMSG_SPACE(_FILES * 4)  # a descriptor is a C int
    greeting, attached, flags, _ = connection.recvmsg(
        FIRST_READ_BYTES, room, socket.MSG_CMSG_CLOEXEC
    )
    descriptors = [one for _, _, data in attached for one in memoryview(data).cast("i")]
    try:
        if not greeting or flags & socket.MSG_CTRUNC:
            raise ConnectionError("the greeting did not arrive with its files")
        if not descriptors:
            return None
        table, stamp = descriptors
        return mmap.mmap(table, 0), mmap.mmap(stamp, STAMP_BYTES, access=mmap.ACCESS_READ)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
