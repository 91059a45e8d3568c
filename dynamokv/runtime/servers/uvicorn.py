"""uvicorn, by itself and as a worker of gunicorn.

After a graceful shutdown, uvicorn raises SIGTERM again, which kills the process without ``atexit``.
It offers no hook, and Django has no lifespan, so its ``shutdown`` is wrapped. A server that stops
without that signal closes nothing, because its program may go on.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any

from dynamokv.runtime.servers.base import PreForkServer

_stopped: Any = None
"""The last server of this process that has begun to shut down."""


class Uvicorn(PreForkServer):
    """Its master replaces a worker that has reached ``--limit-max-requests``."""

    def is_stopping(self) -> bool | None:
        return False if self.master is not None and is_recycled() else None


def is_recycled() -> bool:
    """Whether the server has shut down without being told to, as at its limit of requests."""
    return not getattr(_stopped, "should_exit", True)


def has_heard(handler: object) -> bool:
    """Whether this is the signal handler of a server that was told to stop while it was loading."""
    return getattr(getattr(handler, "__self__", None), "should_exit", None) is True


def at_exit(end: Callable[[], None]) -> None:
    """Call ``end`` before uvicorn kills this process."""
    server = getattr(sys.modules.get("uvicorn.server"), "Server", None)
    if server is not None and getattr(server.shutdown, "end", None) is not end:
        server.shutdown = _followed_by(end, server.shutdown)


def _followed_by(end: Callable[[], None], shutdown: Any) -> Any:
    @wraps(shutdown)
    async def shut_down_and_end(server: Any, *arguments: Any, **options: Any) -> None:
        global _stopped
        _stopped = server
        await shutdown(server, *arguments, **options)
        if signal.SIGTERM in getattr(server, "_captured_signals", ()):
            signal.signal(signal.SIGINT, signal.default_int_handler)  # Ctrl-C ends the wait
            end()

    vars(shut_down_and_end)["end"] = end
    return shut_down_and_end
