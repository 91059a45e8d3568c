"""Resource accounting of a member and its helper processes, from /proc.

Rules:
    - Bytes are those of read and write calls, so the page cache does not change them. Linux leaves
      out ``send`` and ``recv``, and adds the bytes and CPU time of a helper that exits to its
      parent's.
    - Memory is the sum of each process's peak since the last sample, so no short peak is missed.
"""

from __future__ import annotations

import contextlib
import os
from collections import Counter
from pathlib import Path

from benchmarks.harness.machine import PROC, family
from dynamokv.limits import KiB


def disk_bytes(directory: Path) -> int:
    """The space that the files in a directory take."""
    total = 0
    with contextlib.suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):  # A compaction has removed it.
                total += entry.stat().st_blocks * 512
    return total


class Meter:
    """What one member has used since ``reset``."""

    def __init__(self, pid: int, directory: Path) -> None:
        self._pid, self._directory = pid, directory
        self.reset()

    def reset(self) -> None:
        self._highest = Counter[str]()
        self.sample()
        del self._highest["memory"]
        self._before = Counter({it: self._highest[it] for it in ("read", "written", "cpu")})

    def used(self) -> Counter[str]:
        """Bytes ``read`` and ``written``, ``cpu`` in ms, and peak ``memory`` and ``disk``."""
        self.sample()
        return self._highest - self._before

    def sample(self) -> None:
        found = Counter(disk=disk_bytes(self._directory))
        for pid in family(self._pid):
            # The files of a process that is exiting belong to root.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                found.update(_of_process(PROC / str(pid)))
        self._highest |= found


def _of_process(folder: Path) -> dict[str, int]:
    io = (folder / "io").read_bytes().split()
    ticks = (folder / "stat").read_bytes().rpartition(b")")[2].split()[11:15]
    peak = (folder / "status").read_bytes().partition(b"VmHWM:")[2] or b"0"
    (folder / "clear_refs").write_bytes(b"5")  # Resets VmHWM.
    return {
        "read": int(io[1]),
        "written": int(io[3]),
        "cpu": sum(map(int, ticks)) * 1000 // os.sysconf("SC_CLK_TCK"),
        "memory": int(peak.split()[0]) * KiB,
    }
