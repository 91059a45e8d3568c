"""Slow and hanging disks, by delays inside the processes that use them.

The run's disks are in memory, and cannot be frozen or throttled. So the run leaves a note on a
disk, which its processes look at before each access to the store's files. The note is the target of
a symbolic link, which is read atomically, and fits on a full disk.

A hang stops writes, as a frozen file system does. The child processes of compactions are exempt.
"""

from __future__ import annotations

import math
import os
import time
from contextlib import contextmanager
from functools import partial

from dynamokv.storage.files import RealAppendFile, RealFiles
from dynamokv.util import libc
from tests.waiting import pass_time

NOTE = "delays"
LOOK_SECONDS = 0.05
WRITES = {
    RealAppendFile: ("append", "append_synced", "truncate", "sync"),
    RealFiles: ("open_append", "replace", "remove", "link", "sync_dir"),
}


@contextmanager
def slowed(disk, write_seconds=math.inf, read_seconds=0.0):
    """Delay each disk access by the given time, at most until the ``with`` block ends."""
    (disk / NOTE).symlink_to(f"{write_seconds} {read_seconds}")
    try:
        yield
    finally:
        (disk / NOTE).unlink()


def obey(disk, replace=setattr):
    """Let this process wait whenever this disk is ``slowed``."""
    write_seconds, read_seconds = (partial(_seconds, disk / NOTE, at) for at in range(2))
    for kind, names in WRITES.items():
        for name in names:
            replace(kind, name, _delayed(getattr(kind, name), write_seconds))
    replace(os, "pread", _delayed(os.pread, read_seconds))
    replace(libc, "read_nowait", partial(_read_if_cached, read_seconds))


def _seconds(note, at):
    try:
        return float(note.readlink().name.split()[at])
    except FileNotFoundError:
        return 0.0


def _delayed(function, seconds):
    def delayed(*arguments):
        began = time.perf_counter()
        while (left := began + seconds() - time.perf_counter()) > 0:
            pass_time(min(left, LOOK_SECONDS))
        return function(*arguments)

    return delayed


def _read_if_cached(seconds, descriptor, buffer, offset):
    """While reads are slow, nothing is in the page cache."""
    if seconds():
        raise BlockingIOError
    return os.preadv(descriptor, [buffer], offset)
