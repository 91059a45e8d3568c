"""A process that is short of descriptors or threads: this one, for as long as a test wants."""

from __future__ import annotations

import os
import resource
import threading
from _thread import start_new_thread
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from dynamokv.transport import zmq_context
from tests.waiting import until

LIMIT = 400
"""Of open files, while a test is short of them: fewer are opened faster."""


class Hoard:
    """Descriptors that an application holds on to."""

    def __init__(self) -> None:
        self._held: list[int] = []

    def take_all(self) -> int:
        """Leave none; how many there were."""
        before = len(self._held)
        with suppress(OSError):
            while True:
                self._held.append(os.open(os.devnull, os.O_RDONLY))
        return len(self._held) - before

    def free(self, count: int) -> None:
        """Let go of so many."""
        for _ in range(count):
            os.close(self._held.pop())

    def free_all(self) -> None:
        """Let go of all of them."""
        self.free(len(self._held))


@contextmanager
def descriptors_left(count: int) -> Iterator[Hoard]:
    """So many more files can be opened in here."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (LIMIT, limits[1]))
    hoard = Hoard()
    try:
        hoard.take_all()
        hoard.free(count)
        yield hoard
    finally:
        hoard.free_all()
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def threads_left(patch: pytest.MonkeyPatch, count: int) -> None:
    """So many more threads can be started. (The limit of the system does not bind root.)"""
    start = threading.Thread.start
    left = [count]

    def take() -> None:
        if not left[0]:
            raise RuntimeError("can't start new thread")
        left[0] -= 1

    def start_or_refuse(self: threading.Thread) -> None:
        take()
        start(self)

    def start_new_or_refuse(function: Callable[[], object], arguments: tuple[()]) -> int:
        take()
        return start_new_thread(function, arguments)

    patch.setattr(threading.Thread, "start", start_or_refuse)
    patch.setattr(zmq_context, "start_new_thread", start_new_or_refuse)


def open_descriptors() -> int:
    """How many this process has."""
    return len([*Path("/dev/fd").iterdir()])


@contextmanager
def nothing_left() -> Iterator[None]:
    """What is opened in here is closed at the end, threads included."""
    descriptors, threads = open_descriptors(), threading.active_count()
    yield
    until(lambda: threading.active_count() <= threads, "no thread is left")
    until(lambda: open_descriptors() <= descriptors, "no descriptor is left")
