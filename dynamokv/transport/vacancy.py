"""Finds out that a peer's process has ended, and is not merely cut off.

libzmq reports both alike, as a connection that fails. A plain TCP connection shows the difference:
a host refuses it once nothing listens at the port, while a network partition lets it time out.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

ATTEMPT_SECONDS: Final = 0.5
"""Time after which an attempt to connect is judged, and the next one begins."""


class VacancyWatch:
    """Connects to an IP address again and again. Calls ``vacant`` once, at the first refusal."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, to: tuple[str, int], vacant: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._to = to
        self._vacant = vacant
        self._socket: socket.socket | None = None
        self._error = 0
        self._attempt()

    def close(self) -> None:
        self._timer.cancel()
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _attempt(self) -> None:
        self._timer = self._loop.call_later(ATTEMPT_SECONDS, self._judge)
        # An attempt without a free descriptor proves nothing.
        with suppress(OSError):
            self._socket = socket.socket(socket.AF_INET6 if ":" in self._to[0] else socket.AF_INET)
            self._socket.setblocking(False)
            self._error = self._socket.connect_ex(self._to)

    def _judge(self) -> None:
        refused = self._socket is not None and errno.ECONNREFUSED in (
            self._error,
            self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR),
        )
        self.close()
        if refused:
            self._vacant()
        else:
            self._attempt()
