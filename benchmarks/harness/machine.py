"""The machine of a run, and the CPU time and memory of its processes.

CPU time and memory come from /proc. Without /proc, workloads leave these figures out.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import platform
import sys
import time
from collections.abc import Awaitable, Iterable, Iterator
from pathlib import Path
from typing import Final

from dynamokv.limits import KiB

PROC: Final = Path("/proc")
HAS_PROC: Final = (PROC / "self" / "task").is_dir()


def describe() -> dict[str, str | int]:
    """The hardware and the kernel."""
    lines = (PROC / "cpuinfo").read_text("utf-8", "replace").splitlines() if HAS_PROC else []
    models = (line.partition(":")[2].strip() for line in lines if line.startswith("model name"))
    return {
        "cpu": next(models, platform.processor() or "unknown"),
        "cores": len(os.sched_getaffinity(0)) if HAS_PROC else os.cpu_count() or 1,
        "kernel": f"{platform.system()} {platform.release()}",
        "architecture": platform.machine(),
    }


def is_free_threaded() -> bool:
    """Whether this process runs without the GIL."""
    return not sys._is_gil_enabled()


def cpu_seconds(*pids: int) -> float:
    """The user and system time of the processes' living threads; 0.0 without /proc.

    ``schedstat`` counts nanoseconds, where ``stat`` counts hundredths of a second. A running thread
    may be one timer tick behind.
    """
    return sum(int(text.split()[0]) for text in _thread_files("schedstat", pids)) / 1e9


def context_switches(*pids: int) -> int:
    """Those of the processes' living threads, voluntary or not; 0 without /proc."""
    return sum(
        int(line.split()[1])
        for status in _thread_files("status", pids)
        for line in status.splitlines()
        if b"ctxt_switches:" in line
    )


def _thread_files(name: str, pids: Iterable[int]) -> Iterator[bytes]:
    for pid in pids if HAS_PROC else ():
        for task in (PROC / str(pid) / "task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread exited.
                yield (task / name).read_bytes()


def family(pid: int) -> Iterator[int]:
    """A process and its descendants, parents first."""
    yield pid
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The process exited.
        for child in b" ".join(_thread_files("children", [pid])).split():
            yield from family(int(child))


def family_cpu_seconds(pid: int) -> float:
    """The CPU time of a process and its descendants, also of the threads that have exited and the
    children that were reaped. It counts in hundredths of a second; 0.0 without /proc."""
    ticks = 0
    for each in family(pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The process exited.
            ticks += sum(map(int, _stat_of(each)[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def cpu_clocks(*pids: int) -> dict[int, float]:
    """The CPU seconds of each of these processes and their descendants, to the nanosecond, also of
    the threads that have exited. A process counts until it is reaped. It needs Linux."""
    clocks = {}
    for pid in {each for parent in pids for each in family(parent)}:
        with contextlib.suppress(OSError):  # The process was reaped.
            clocks[pid] = time.clock_gettime(~pid << 3 | 2)  # the id from clock_getcpuclockid(3)
    return clocks


def _stat_of(pid: int) -> list[bytes]:
    """The fields that follow the name of the program, which may contain blanks."""
    return (PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()


def resident_bytes(pid: int) -> int:
    """The memory of a process and its descendants. Shared pages count once (PSS)."""
    total = 0
    for each in family(pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The process exited.
            lines = (PROC / str(each) / "smaps_rollup").read_text("ascii").splitlines()
            total += sum(int(line.split()[1]) * KiB for line in lines if line.startswith("Pss:"))
    return total


async def with_peak_memory[T](
    work: Awaitable[T], pids: Iterable[int], interval: float
) -> tuple[T, dict[int, int]]:
    """The result of ``work``, and each process's highest ``resident_bytes`` while it ran."""
    task = asyncio.ensure_future(work)
    peaks = {pid: resident_bytes(pid) for pid in pids}
    while not task.done():
        await asyncio.wait([task], timeout=interval)
        peaks = {pid: max(peak, resident_bytes(pid)) for pid, peak in peaks.items()}
    return task.result(), peaks


class OtherProcesses:
    """Measures the CPU time that goes to other programs, and to a virtual machine's host."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self._before = self._seconds()

    def cpu_share(self) -> float:
        """Their fraction of all cores' time so far. Children that still run count as others."""
        available = (time.monotonic() - self._began) * (os.cpu_count() or 1)
        return max(0.0, (self._seconds() - self._before) / available)

    @staticmethod
    def _seconds() -> float:
        if not HAS_PROC:
            return 0.0
        fields = (PROC / "stat").read_text("ascii").split("\n", 1)[0].split()[1:9]
        user, nice, system, _idle, _iowait, *interrupts_and_stolen = map(int, fields)
        busy = user + nice + system + sum(interrupts_and_stolen) - _ticks_of_orphans()
        return busy / os.sysconf("SC_CLK_TCK") - sum(os.times()[:4])


def _ticks_of_orphans() -> int:
    """The CPU time of the processes that have ended under init, such as a killed server's workers.

    Some inits reap only every few seconds, so the zombies that still wait for that count too.
    """
    ticks = 0
    with contextlib.suppress(OSError):  # /proc may hide the processes of other users.
        ticks += sum(map(int, _stat_of(1)[13:15]))
        for child in b" ".join(_thread_files("children", [1])).split():
            with contextlib.suppress(OSError):  # It was reaped just now.
                if (fields := _stat_of(int(child)))[0] == b"Z":
                    ticks += sum(map(int, fields[11:15]))
    return ticks
