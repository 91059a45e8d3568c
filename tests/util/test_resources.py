"""Exhausted descriptors, memory and threads raise errors that name the limit."""

from __future__ import annotations

import errno
import os
import threading

import pytest

from dynamokv.errors import ResourceExhausted
from dynamokv.util import resources
from tests.shortage import descriptors_left, nothing_left, threads_left


def test_as_many_descriptors_as_there_are() -> None:
    with nothing_left(), descriptors_left(5):
        taken = resources.take(9)
        assert len(taken) == 5
        resources.give_back(taken)
        assert not taken
        resources.require(5)
        with pytest.raises(ResourceExhausted, match=r"6 more are needed.* open 5;.*ulimit -n"):
            resources.require(6)


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (OSError(errno.EMFILE, "too many"), "ulimit -n"),
        (OSError(errno.ENOMEM, "none"), "out of memory"),
        (MemoryError(), "out of memory"),
        (SystemError("error return without exception set"), "out of memory"),
        (SystemError("<function> returned NULL without setting an exception"), "out of memory"),
        (ImportError("a.so: failed to map segment from shared object"), "out of memory"),
        (ImportError("a.so: cannot map zero-fill pages"), "out of memory"),
        (ImportError(f"a.so: cannot read: {os.strerror(errno.ENOMEM)}"), "out of memory"),
        (ImportError(f"a.so: cannot open: {os.strerror(errno.EMFILE)}"), "ulimit -n"),
    ],
)
def test_a_shortage_is_explained(error: Exception, text: str) -> None:
    with pytest.raises(ResourceExhausted, match=text), resources.explained():
        raise error


def test_other_errors_pass_unchanged() -> None:
    with pytest.raises(PermissionError), resources.explained():
        raise PermissionError(errno.EACCES, "no")
    with pytest.raises(ImportError), resources.explained():
        raise ImportError("a.so: undefined symbol: b")


def test_the_thread_limit_raises_resource_exhausted(monkeypatch: pytest.MonkeyPatch) -> None:
    threads_left(monkeypatch, 0)
    with pytest.raises(ResourceExhausted, match=r"cannot start a thread for worker .*ulimit -u"):
        resources.start_thread(threading.Thread(name="worker"))
