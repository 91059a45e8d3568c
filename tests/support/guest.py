"""What a library may have changed in its process: other modules, signal handlers and settings.

This file imports nothing of dynamokv. ``Snapshot`` loads the modules that dynamokv needs first, so
that their own effects do not count, and so that they are compared from before its import.
"""

import contextlib
import ctypes
import gc
import importlib
import logging
import os
import resource
import signal
import socket
import sys
import threading
import warnings
from types import FunctionType, MethodType, ModuleType

ABSENT = object()


def is_ours(value, depth=2):
    """Whether this is code of dynamokv, or a wrapper around that. ``wraps`` leaves the globals."""
    kind = type(value)
    if kind in (MethodType, staticmethod, classmethod):
        return is_ours(value.__func__, depth)
    if kind is FunctionType:
        home = value.__globals__.get("__name__")
    else:
        home = (value if issubclass(kind, type) else kind).__module__
    if home == "functools" and depth:
        return any(is_ours(part, depth - 1) for part in gc.get_referents(value))
    return str(home).partition(".")[0] == "dynamokv"


def is_code(value):
    return callable(value) or type(value) in (staticmethod, classmethod, property)


def parts_of(owner):
    if type(owner) is not FunctionType:
        return dict(vars(owner))
    parts = {"__code__": owner.__code__}
    for name, cell in zip(owner.__code__.co_freevars, owner.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # the cell is empty
            parts[name] = cell.cell_contents
    return parts


def owners():
    """The modules, classes and functions of other packages, and the servers that handle signals."""
    handlers = map(signal.getsignal, signal.Signals)
    found = [it.__self__ for it in handlers if type(it) is MethodType]
    found += [
        it for it in gc.get_objects() if issubclass(type(it), (ModuleType, type, FunctionType))
    ]
    return [it for it in found if not is_ours(it) and not is_application(it)]


def name_of(owner):
    if issubclass(type(owner), ModuleType):
        return str(vars(owner).get("__name__"))
    if issubclass(type(owner), (type, FunctionType)):
        return f"{owner.__module__}.{owner.__qualname__}"
    return f"the running {name_of(type(owner))}"


def is_application(owner):
    return name_of(owner).partition(".")[0] in ("dynamokv", "__main__", "web", __name__)


def handler_in_kernel(number):
    """The address of the C function, which is first in ``struct sigaction``."""
    action = (ctypes.c_void_p * 32)()
    ctypes.CDLL(None).sigaction(number, None, action)
    return action[0]


def settings():
    limits = [it for it in dir(resource) if it.startswith("RLIMIT_")]
    os.umask(umask := os.umask(0o022))
    return {
        **{it.name: (signal.getsignal(it), handler_in_kernel(it)) for it in signal.Signals},
        **{it: resource.getrlimit(getattr(resource, it)) for it in limits},
        "signal mask": signal.pthread_sigmask(signal.SIG_BLOCK, ()),
        "switch interval": round(sys.getswitchinterval(), 6),
        "gc": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count(), [*gc.callbacks]),
        "tracing": (sys.gettrace(), sys.getprofile(), threading.gettrace()),
        "exception hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook),
        "warnings": [*warnings.filters],
        "logging": (logging.root.level, [*logging.root.handlers], logging.getLoggerClass()),
        "imports": ([*sys.path], [*sys.meta_path], [*sys.path_hooks]),
        "environment": (dict(os.environ), os.getcwd(), umask, os.nice(0)),  # noqa: PTH109
        "limits": (sys.getrecursionlimit(), threading.stack_size(), socket.getdefaulttimeout()),
    }


class Snapshot:
    """The process as it is now, once these modules are loaded."""

    def __init__(self, modules=()):
        for name in modules:
            with contextlib.suppress(ImportError):
                importlib.import_module(name)
        self._parts = {id(it): (it, parts_of(it)) for it in owners()}
        self._settings = settings()

    def changes(self):
        """The names of changed settings, and of the attributes that ``replaced`` finds."""
        changed = [name for name, value in settings().items() if value != self._settings[name]]
        return sorted({*changed, *self.replaced()})

    def replaced(self):
        """Attributes that now hold something of dynamokv, or other code than before. A module's
        own counters and caches may change."""
        for owner in owners():
            _, before = self._parts.get(id(owner), (None, {}))
            is_function = type(owner) is FunctionType
            for name, new in parts_of(owner).items():
                old = before.get(name, ABSENT)
                was_code = name == "__code__" if is_function else is_code(old)
                is_swapped = was_code and old is not ABSENT and new is not old
                # A closure may hold what dynamokv has passed in. A signal's event never is that.
                was_passed = is_function and "signal" not in name and (not before or new is old)
                if is_swapped or (is_ours(new) and not was_passed):
                    yield f"{name_of(owner)}.{name}"
