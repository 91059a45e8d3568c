"""granian, which forks its workers with ``multiprocessing``. That skips ``atexit``."""

from __future__ import annotations

import sys
from collections.abc import Callable


def at_exit(end: Callable[[], None]) -> None:
    """Call ``end`` when this process exits, if it is a worker."""
    if "granian" in sys.modules:
        from multiprocessing import parent_process, util  # granian has loaded them

        if parent_process() is not None:
            util.Finalize(None, end, exitpriority=0)
