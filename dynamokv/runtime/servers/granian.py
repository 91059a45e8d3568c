"""granian, which forks its workers with ``multiprocessing``. That skips ``atexit``.

A worker's signal handler sets an event that Python cannot read, and that no global name leads to.
So the handler is found through the garbage collector, and its event is wrapped.
"""

from __future__ import annotations

import gc
import signal
import sys
from collections.abc import Callable
from types import FunctionType
from typing import Any, Final

from dynamokv.util import forks


class _StopEvent:
    """Stands between a worker's signal handler and granian's event."""

    def __init__(self) -> None:
        self.is_set = False
        self._event: Any = None
        self._searched_under: object = None

    def set(self) -> None:
        self.is_set = True
        self._event.set()

    def attach(self, module: object, handler: object) -> None:
        """Search once for each handler of SIGTERM: granian sets its own after it has loaded the
        application, which may then chain another."""
        if self._event is not None or handler is self._searched_under:
            return
        self._searched_under = handler
        for it in gc.get_referrers(vars(module)):
            if type(it) is FunctionType and it.__code__.co_freevars == ("signal_event",):
                assert it.__closure__ is not None
                if (event := it.__closure__[0].cell_contents) is not self:
                    self._event, it.__closure__[0].cell_contents = event, self
                return


_stop_event: Final = forks.PerProcess(_StopEvent)


def is_ending() -> bool:
    """Whether this is a worker that was told to stop."""
    if (module := sys.modules.get("granian._signals")) is None:
        return False
    handler, event = signal.getsignal(signal.SIGTERM), _stop_event.get()
    event.attach(module, handler)
    # A worker that is still loading has the handler of its master.
    master = getattr(handler, "__self__", None)
    return event.is_set or getattr(master, "interrupt_signal", None) is True


def at_exit(end: Callable[[], None]) -> None:
    """Call ``end`` when this process exits, if it is a worker."""
    is_ending()  # wraps the event now, because a signal may come before the first poll
    if "granian" in sys.modules:
        from multiprocessing import parent_process, util  # granian has loaded them

        if parent_process() is not None:
            util.Finalize(None, end, exitpriority=0)
