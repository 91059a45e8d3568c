"""Support for uWSGI, which embeds Python and forks its workers in C.

Without ``--lazy-apps``, uWSGI *preloads*: it loads the application once, and forks every worker
from that process. It runs no fork hooks of Python, and its master forks without holding the GIL.
If another thread holds the GIL at that moment, the worker hangs before it runs any Python code.

Rules:
    - No handle stays connected beyond the preloading, because its thread could hold the GIL at a
      fork. A connection that can wait is opened later (``in_workers``), and one that a call has
      needed is closed before the forks (``when_loaded``).
    - uWSGI has no hook before its forks. But it calls the application from C, so the loading has
      ended when the outermost frame returns. A trace function sees that. Under pyuwsgi, a Python
      script calls uWSGI, so that frame never returns, and calls during the preloading are refused.
    - A member without files would lose its data when it is closed before the forks. So calls to
      such a member are refused during the preloading.
    - uWSGI has room for one ``post_fork_hook``, which ``uwsgidecorators`` and applications
      overwrite. So this module sets its hook again after the loading, and that hook calls the one
      that it has replaced.
    - uWSGI does not tell a worker why it ends. But uWSGI does the work of a shutdown inside its
      signal handlers, and a signal is blocked while its handler runs. So ``_seems_to_stop`` looks
      at which signals are blocked.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from types import FrameType
from typing import Any, Final

from dynamokv.errors import ConfigError, DynamoKVError
from dynamokv.runtime.servers.base import Program
from dynamokv.runtime.servers.processes import handles
from dynamokv.util import forks
from dynamokv.util.interrupts import ignoring
from dynamokv.util.system import IS_POSIX

STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM) if IS_POSIX else ()

_importer: Final = forks.origin()
"""The process that has imported this module. In a forked child, ``origin`` returns another."""

# The actions of ``when_loaded`` and ``in_workers``. Closing a stack runs its actions.
_when_loaded: Final = ExitStack()
_in_workers: Final = ExitStack()


def embedding() -> Any:
    """The module ``uwsgi`` if uWSGI runs this process, or else None. uWSGI creates that module just
    before it loads an application. Python has started earlier, so a ``sitecustomize`` may import
    dynamokv while the module does not exist yet."""
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "has_threads") else None


class Uwsgi(Program):
    """A stop signal to a single worker looks like a shutdown of uWSGI. So no worker acts on a
    seeming shutdown, unless it is the last one that uses the member."""

    def observe(self) -> None:
        """Note the id of the master process, if there is one. Called when the member is opened."""
        self.master = (server.masterpid() or None) if (server := embedding()) else None

    def shared_process_id(self) -> int | None:
        """The master's process id. Without a master, that of the first worker, which has forked the
        others."""
        if self.master or not (server := embedding()) or not (worker := server.worker_id()):
            return super().shared_process_id()
        return os.getpid() if worker == 1 else os.getppid()

    def is_stopping(self) -> bool | None:
        """False if uWSGI seems to go on, and otherwise None, for unknown. It is never certain that
        all workers end."""
        return False if (server := embedding()) and not _seems_to_stop(server) else None


def before_thread() -> None:
    """Prepare for a thread of this library. Raises ``ConfigError`` if uWSGI keeps the GIL between
    requests, which is its default before 2.0.27."""
    if (server := embedding()) and not server.has_threads:
        raise ConfigError("dynamokv needs a thread, which uWSGI does not run: add --enable-threads")
    if is_preloading():
        _await_end_of_loading()


def is_preloading() -> bool:
    """Whether this is the process from which uWSGI will fork its workers."""
    return bool(
        (server := embedding())
        and forks.origin() is _importer
        and not (server.worker_id() or server.mule_id() or server.i_am_the_spooler())
        and (server.masterpid() or server.numproc > 1)
    )


def _seems_to_stop(server: Any) -> bool:
    """Whether this process exits because uWSGI shuts down.

    ==============================  =======================  ==================================
    the master                      sends its workers        and is recognised by
    ==============================  =======================  ==================================
    stops                           SIGINT                   the worker's handler, which exits
    stops gracefully, at a signal   SIGHUP                   its own handler, which waits
    stops gracefully, otherwise     SIGHUP                   nothing: it looks like a reload
    reloads, or recycles a worker   SIGHUP, SIGTERM or none
    rests under ``--idle``          SIGINT                   the worker's status "cheap"
    ==============================  =======================  ==================================

    Without a master, nothing replaces a worker.
    """
    if is_preloading():
        return False
    if not (master := server.masterpid()):
        return True
    if (server.worker_id(), b"cheap") in [
        (worker["id"], worker["status"]) for worker in server.workers()
    ]:
        return False
    # ``handles``: the main thread of that process blocks one of the signals, as in its handler.
    return handles("self", signal.SIGINT) or handles(master, *STOP_SIGNALS)


def when_loaded(action: Callable[[], object]) -> None:
    """Run an action at the end of the preloading. Raises ``ConfigError`` under pyuwsgi."""
    if "pyuwsgi" in sys.modules:
        raise ConfigError(
            "a call was made while pyuwsgi loads the application, and the workers that it then "
            "forks could hang: add --lazy-apps, or make the call in a worker"
        )
    _when_loaded.callback(action)
    _await_end_of_loading()


def refuse_member_in_memory() -> None:
    """Raise ``ConfigError`` during the preloading, at whose end the member would be closed."""
    if is_preloading():
        raise ConfigError(
            "a call was made while uWSGI loads the application, and this member keeps its data in "
            "memory, which is lost when uWSGI forks its workers: add --lazy-apps, or make the call "
            "in a worker"
        )


def in_workers(action: Callable[[], object]) -> None:
    """Run an action at the start of each worker; at once, unless uWSGI is preloading."""
    if is_preloading():
        before_thread()
        _in_workers.callback(_try, action)
    else:
        action()


def _try(action: Callable[[], object]) -> None:
    with ignoring(DynamoKVError):  # the handle was closed meanwhile, or its first call reports it
        action()


def _await_end_of_loading() -> None:
    """Arrange for ``_trace_outermost`` to run when the loading ends. This function does not
    wait."""
    _set_hook()
    if threading.current_thread() is not threading.main_thread():
        return
    outermost = sys._getframe()
    while outermost.f_back is not None:
        outermost = outermost.f_back
    outermost.f_trace = _trace_outermost
    outermost.f_trace_lines = False
    if sys.gettrace() is None:
        sys.settrace(_trace_nothing)  # without one, Python calls no frame's own trace function


def _trace_nothing(*_: object) -> None:
    return None


def _trace_outermost(_frame: FrameType, event: str, _value: object) -> None:
    if event == "return":
        if sys.gettrace() is _trace_nothing:
            sys.settrace(None)
        _set_hook()
        _when_loaded.close()


def _set_hook() -> None:
    server = embedding()
    hook = getattr(server, "post_fork_hook", None)
    if getattr(hook, "func", None) is not _start_worker:
        server.post_fork_hook = partial(_start_worker, hook)


def _start_worker(replaced: Callable[[], object] | None) -> None:
    """Our ``post_fork_hook``. ``replaced`` is the hook that was set before."""
    forks.origin()  # its first call in a child runs this library's fork hooks
    _in_workers.close()  # runs the actions of ``in_workers``
    if replaced is not None:
        replaced()
