"""Forks: what belongs to which process, and what a child does before anything else.

A forked child has a copy of every object and descriptor of its parent, but none of its threads. An
object that a child must not use stores the result of ``origin()``, and later checks its
``is_inherited``. A module whose state must not be inherited registers an *action* with
``in_child``, which resets that state.

Rules:
    - No other module compares process ids or registers a fork hook.
    - C code can fork without running Python's hooks. Such a child runs the ``in_child`` actions at
      its first call of ``origin``, which comes before it opens anything. ``servers.uwsgi`` calls
      that as soon as a worker starts.
    - The actions run once in each child, in the order of their registration, also if one fails.
"""

from __future__ import annotations

import os
from _thread import RLock
from collections.abc import Callable
from contextlib import ExitStack
from typing import Final

from dynamokv.util.system import IS_POSIX


class HomeProcess:
    """The process in which something was made.

    Attributes:
        is_known_inherited: the code now runs in a forked descendant of this process. It says the
            same as ``is_inherited``, but without a system call, so gets and puts use it. A
            finalizer must use ``is_inherited``, because it may run in a child before this flag is
            set.
    """

    __slots__ = ("_pid", "is_known_inherited")

    def __init__(self) -> None:
        self._pid = os.getpid()
        self.is_known_inherited = False

    @property
    def is_inherited(self) -> bool:
        """Whether the caller runs in a process that was forked from this one."""
        return self.is_known_inherited or self._pid != os.getpid()


_origin = HomeProcess()
_actions: Final[list[Callable[[], object]]] = []
_locks: Final[dict[int, RLock]] = {}
"""The lock of ``origin``, by process id. Each process needs its own, because a child may inherit
its parent's lock in the locked state."""


def origin() -> HomeProcess:
    """This process. The first call in a child runs the actions, and other threads wait for that."""
    global _origin
    with _locks.setdefault(os.getpid(), RLock()):
        if _origin.is_inherited:
            _origin.is_known_inherited = True
            _origin = HomeProcess()
            with ExitStack() as stack:
                for action in reversed(_actions):
                    stack.callback(action)
        return _origin


if IS_POSIX:
    os.register_at_fork(after_in_child=origin)


def in_child[T](action: Callable[[], T]) -> Callable[[], T]:
    """Run an action in every child from now on. This is also a decorator."""
    _actions.append(action)
    return action


def before_fork[T](action: Callable[[], T]) -> Callable[[], T]:
    """Run an action before every fork by Python from now on. This is also a decorator."""
    if IS_POSIX:
        os.register_at_fork(before=action)
    return action


class PerProcess[T]:
    """Holds one object for each process, so that a forked child makes its own. ``make`` must not
    start any work, because two threads may call it at once, and one of the results is then
    discarded."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made: dict[HomeProcess, T] = {}

    def get(self) -> T:
        """The object of this process."""
        here = origin()
        return self._made.get(here) or self._made.setdefault(here, self._make())

    def pop(self) -> T | None:
        """Forget the object of this process, and return it if there was one."""
        return self._made.pop(origin(), None)
