"""Exit hooks for servers whose workers end without running ``atexit``.

Under ``leave_on_exit``, a member leaves when its store is closed. An adapter's store is closed only
at the end of its process, and Django has no lifespan in which it could be closed earlier.

Rules:
    - After a graceful shutdown, uvicorn raises SIGTERM again, which kills the process. It offers no
      hook, so its ``shutdown`` is wrapped. A server that stops without that signal ends nothing,
      because its program may go on.
    - granian forks its workers with ``multiprocessing``, which runs only its own finalizers.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any


def register(end: Callable[[], None]) -> None:
    """Call ``end`` where this process, if it is such a worker, would skip ``atexit``. It may be
    called several times."""
    server = getattr(sys.modules.get("uvicorn.server"), "Server", None)
    if server is not None and getattr(server.shutdown, "end", None) is not end:
        server.shutdown = _followed_by(end, server.shutdown)
    if "granian" in sys.modules:
        from multiprocessing import parent_process, util  # granian has loaded them

        if parent_process() is not None:
            util.Finalize(None, end, exitpriority=0)


def _followed_by(end: Callable[[], None], shutdown: Any) -> Any:
    @wraps(shutdown)
    async def shut_down_and_end(server: Any, *arguments: Any, **options: Any) -> None:
        await shutdown(server, *arguments, **options)
        if signal.SIGTERM in getattr(server, "_captured_signals", ()):
            end()

    vars(shut_down_and_end)["end"] = end
    return shut_down_and_end
