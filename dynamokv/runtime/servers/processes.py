"""Reads what Linux's ``/proc`` shows of other processes, such as a server's master and workers. On
a system without ``/proc``, all processes look as if they had ended."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dynamokv.util.interrupts import ignoring

PROCESSES: Final = Path("/proc")

_PARENT, _START = 1, 19
"""Indexes of fields in ``/proc/PID/stat``. Index 0 is the field after the process's name."""


def now() -> float:
    """Seconds since the boot."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def started_at(process: int) -> float:
    """When a process has started, in seconds since the boot."""
    return _field(process, _START) / os.sysconf("SC_CLK_TCK")


def identity(process: int | str) -> str:
    """A process's id and start time. The start time distinguishes the process from a later one with
    the same id, as in a container that has restarted."""
    process_id, _, _ = _read(f"{process}/stat").partition(" ")
    return f"{process_id}-{_field(process, _START)}"


def is_running(identified: str) -> bool:
    """Whether the process with this ``identity`` still runs. A zombie has no command line."""
    process = identified.partition("-")[0]
    return identity(process) == identified and _read(f"{process}/cmdline") != ""


def forked_from() -> int | None:
    """The parent, if it has the command line of this process."""
    parent = os.getppid()
    command_line = _read("self/cmdline")
    return parent if command_line and command_line == _read(f"{parent}/cmdline") else None


def children_like_this(parent: int) -> Iterator[int]:
    """The living children of ``parent`` that have the same command line as this process. Numbers in
    the command lines are ignored."""

    def kind(process: str) -> str:
        return re.sub(r"\d+", "", _read(f"{process}/cmdline"))

    for path in PROCESSES.glob("[0-9]*"):
        if _field(path.name, _PARENT) == parent and kind(path.name) == kind("self"):
            yield int(path.name)


def open_file(process: int | str, descriptor: int) -> str:
    """What a descriptor stands for; empty if it is closed, or the process is of another user."""
    with ignoring(OSError):
        return str((PROCESSES / f"{process}/fd/{descriptor}").readlink())
    return ""


def listeners(port: int) -> dict[int, str]:
    """The descriptors of this process that listen on a TCP port, with their ``open_file``."""
    # A line of ``net/tcp``: the local port in hex, the remote address, the state (0A is LISTEN),
    # five more fields, and the inode.
    pattern = rf"(?m):{port:04X} \S+ 0A(?: +\S+){{5}} +(\d+)"
    inodes = re.findall(pattern, _read("net/tcp") + _read("net/tcp6"))
    sockets = {f"socket:[{inode}]" for inode in inodes}
    descriptors = (int(path.name) for path in PROCESSES.glob("self/fd/*"))
    files = {descriptor: open_file("self", descriptor) for descriptor in descriptors}
    return {descriptor: name for descriptor, name in files.items() if name in sockets}


def handles(process: int | str, *numbers: int) -> bool:
    """Whether the main thread of ``process`` blocks one of these signals. A signal is blocked while
    its handler runs, so this shows that the process is handling it."""
    blocked = re.search(r"SigBlk:\s*(\w+)", _read(f"{process}/status"))
    # The mask is in hex, and its lowest bit stands for signal 1.
    mask = int(blocked[1], 16) if blocked else 0
    return any(mask & (1 << (number - 1)) for number in numbers)


def _field(process: int | str, index: int) -> int:
    fields = _read(f"{process}/stat").rpartition(")")[2].split()
    return int(fields[index]) if fields else 0


def _read(name: str) -> str:
    with ignoring(OSError):
        return (PROCESSES / name).read_text(errors="replace")
    return ""
