"""uvicorn, by itself and as a worker of gunicorn.

After a graceful shutdown, uvicorn raises SIGTERM again, which kills the process without ``atexit``.
It offers no hook, and Django has no lifespan, so its ``shutdown`` is wrapped. A server that stops
without that signal closes nothing, because its program may go on. Nor does one whose program has a
handler of its own for it.
"""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
from collections.abc import Callable
from functools import lru_cache, wraps
from types import GeneratorType
from typing import Any, Final, Protocol
from weakref import WeakValueDictionary

from dynamokv.runtime.servers.base import POLL_SECONDS, PreForkServer
from dynamokv.util import forks
from dynamokv.util.real_time import monotonic


class Delayer(Protocol):
    """A member for whose hand-over a shutdown waits."""

    def delays(self, since: float) -> bool:
        """Whether it has yet to act on a stop that was due at this time. Any thread may ask."""


_delayers: Final[WeakValueDictionary[int, Delayer]] = WeakValueDictionary()
forks.in_child(_delayers.clear)

_end: Callable[[], None] | None = None

_stopped: Any = None
"""The last server of this process that has begun to shut down."""


class Uvicorn(PreForkServer):
    """Its master replaces a worker that has reached ``--limit-max-requests``."""

    def is_stopping(self) -> bool | None:
        return False if self.master is not None and is_recycled() else None


def is_recycled() -> bool:
    """Whether the server has shut down without being told to, as at its limit of requests."""
    return not getattr(_stopped, "should_exit", True)


def is_ending(*, is_program: Callable[[], bool]) -> bool:
    """Whether a server has acted on a signal, and this process ends with it. ``is_program``: the
    process was started as a server, so no program goes on afterwards."""
    if "uvicorn.server" not in sys.modules:
        return False
    if _end is not None:
        at_exit(_end)  # a program may import uvicorn after its join
    # A server that is told to stop during its start-up has not begun to shut down.
    starting = getattr(signal.getsignal(signal.SIGTERM), "__self__", None)
    return any(_was_signalled(it) and (is_program() or _kills(it)) for it in (starting, _stopped))


def delay_for(delayer: Delayer) -> None:
    """Let the shutdown wait for this member, if uvicorn then kills the process."""
    _delayers[id(delayer)] = delayer


def at_exit(end: Callable[[], None]) -> None:
    """Call ``end`` before uvicorn kills this process."""
    global _end
    _end = end
    server = getattr(sys.modules.get("uvicorn.server"), "Server", None)
    if server is not None and getattr(server.shutdown, "end", None) is not end:
        server.shutdown = _followed_by(end, server.shutdown)


def _was_signalled(server: Any) -> bool:
    if not isinstance(server, getattr(sys.modules["uvicorn.server"], "Server", ())):
        return False
    # Before 0.29, uvicorn keeps no list of its signals.
    return bool(getattr(server, "_captured_signals", getattr(server, "should_exit", False)))


def _kills(server: Any) -> bool:
    """Whether the server is going to raise SIGTERM again, with the default action."""
    if signal.SIGTERM not in getattr(server, "_captured_signals", ()):
        return False
    if (capture := _capture_of(server)) is None:
        return True  # ``gc.freeze()`` has hidden it, and the default is the usual case
    if (frame := capture.gi_frame) is None:
        return False  # it has done so, and the process has survived
    handlers = frame.f_locals.get("original_handlers", {})
    return bool(handlers.get(signal.SIGTERM, signal.SIG_DFL) == signal.SIG_DFL)


@lru_cache(maxsize=1)
def _capture_of(server: Any) -> Any:
    """The server's running ``capture_signals``, which alone knows the handlers that it restores."""
    for it in gc.get_objects():
        is_capture = type(it) is GeneratorType and it.__name__ == "capture_signals"
        if is_capture and (frame := it.gi_frame) and frame.f_locals.get("self") is server:
            return it
    return None


async def _await_hand_overs() -> None:
    """Wait for the members of asyncio handles that the application has left open."""
    since = monotonic()
    for reference in _delayers.valuerefs():
        # Polled, because a member may run on another loop, or on one that is stuck.
        while (delayer := reference()) is not None and delayer.delays(since):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)


def _followed_by(end: Callable[[], None], shutdown: Any) -> Any:
    @wraps(shutdown)
    async def shut_down_and_end(server: Any, *arguments: Any, **options: Any) -> None:
        global _stopped
        _stopped = server
        await shutdown(server, *arguments, **options)
        if _kills(server):
            signal.signal(signal.SIGINT, signal.default_int_handler)  # Ctrl-C ends the wait
            if os.getpid() != 1:  # the kernel spares the first process of a container
                end()
            await _await_hand_overs()

    vars(shut_down_and_end)["end"] = end
    return shut_down_and_end
