"""Disk quotas, which ``statvfs`` does not show: it reports free space that a user cannot have.

A store has to know its quota before it reaches it. At the quota, it could write neither deletions
nor the compactions that free their space.

Rules:

- A growing store *probes*: it allocates the space that it may need next in an unnamed file, writes
  nothing to it, and closes it. If the allocation fails, the quota is the size of the store's files
  plus what was allocated.
- An idle store does not probe, because a probe takes space from the application. The exception is
  a store that has filled its quota. It cannot grow, so without probes it would never find out that
  the quota was raised.
- Probes are small where Linux reports that quotas are off. Elsewhere a probe may be as large as the
  store's *headroom*, the space that its compactions need. With a smaller probe, the store would
  find its quota only when the compactions no longer fit.
- A probe takes at most half of the reported free space, so it cannot fill a volume.
- Where a probe does not find the quota, as on NFS or macOS, the first refused write reveals it.
- A quota may be raised, so each finding is checked again after a while.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

from dynamokv.limits import KiB, MiB
from dynamokv.storage.files import FULL

FIRST_PROBE_BYTES: Final = 256 * KiB
"""The least growth of the files that leads to a probe."""

AHEAD: Final = 3
"""A probe asks for this many times the size of the files, and at most for the store's headroom."""

SMALL_PROBE_BYTES: Final = 32 * MiB
"""The largest probe where quotas are reported to be off. The store still probes there, because a
sandbox may hide the quotas of its host."""

STEPS: Final = 16
"""A probe allocates in this many steps. The next probe is due when the store's files have grown by
the size of two such steps."""

PROBE_SECONDS: Final = 60.0
"""After this time, a little growth makes a probe due: other programs may share the quota."""

REFUSAL_SECONDS: Final = 3600.0
"""If only a refused write has shown the quota, it is believed for this long. The time is long,
because the only way to check such a quota is to let writes fail again."""

PROC = Path("/proc")


def are_quotas_off(directory: Path) -> bool:
    """Whether Linux reports that the directory's file system has no quotas; False if unknown."""
    try:
        device = directory.stat().st_dev
        mounts = os.fsdecode((PROC / "self/mountinfo").read_bytes())
        # ext4 may have quotas without any mount option, but the kernel counts those in use.
        counter = PROC / "sys/fs/quota/allocated_dquots"
        are_in_use = counter.exists() and counter.read_bytes().strip() != b"0"
    except OSError:
        return False
    # "36 35 98:0 / /mnt rw,noatime master:1 - xfs /dev/root rw,usrquota"
    line = rf"(?m)^\d+ \d+ {os.major(device)}:{os.minor(device)} .* - (\S+) \S* (\S+)$"
    kind, options = next(iter(re.findall(line, mounts)), ("", ""))
    if kind in ("xfs", "tmpfs"):
        return "quota" not in options.replace("noquota", "")
    return kind in ("ext4", "overlay") and not are_in_use


def allocatable(directory: Path, wanted_bytes: int) -> int | None:
    """Probe: try to allocate ``wanted_bytes`` in the directory, and free them again. Returns how
    many were granted, or None if the system cannot probe."""
    if not hasattr(os, "O_TMPFILE"):
        return None
    try:
        descriptor = os.open(directory, os.O_TMPFILE | os.O_WRONLY, 0o600)
    except OSError:
        return None
    granted = 0
    step = wanted_bytes // STEPS + 1
    try:
        while granted < wanted_bytes:
            os.posix_fallocate(descriptor, granted, step)
            granted += step
    except OSError as error:
        return granted if error.errno in FULL else None
    finally:
        with suppress(OSError):  # A process that was forked meanwhile keeps the file open.
            os.ftruncate(descriptor, 0)
        os.close(descriptor)
    return wanted_bytes


class Quota:
    """What one store knows about a quota on its directory.

    Args:
        files_bytes: returns the size of the store's files, with the output of running jobs.
        free_bytes: returns the free space that the volume reports.

    Attributes:
        bytes: the most that the store's files can have; infinite if no quota is known.
    """

    def __init__(
        self, directory: Path, files_bytes: Callable[[], int], free_bytes: Callable[[], int]
    ) -> None:
        self.bytes = inf
        self._directory = directory
        self._files_bytes = files_bytes
        self._free_bytes = free_bytes
        self._due_at = -inf  # from this time on, a little growth makes a probe due
        self._due_bytes = inf  # the size of the store at which the next probe is due
        self._refusals = 0  # as of the last call of ``follow``
        if not are_quotas_off(directory):
            self._due_bytes = FIRST_PROBE_BYTES  # the store may be full when it opens

    def follow(
        self,
        size_bytes: int,
        headroom_bytes: float,
        refusals: int,
        now: float,
        *,
        is_full: bool = False,
    ) -> None:
        """Probe, if that is due, and update ``bytes``.

        Args:
            size_bytes: the size of the store.
            headroom_bytes: the most that a probe may allocate.
            refusals: the number of all writes that have failed with ``EDQUOT``.
            is_full: the store refuses new data because of the quota.
        """
        was_refused = refusals > self._refusals
        self._refusals = refusals
        if now >= self._due_at:
            self._due_bytes = min(self._due_bytes, 0 if is_full else size_bytes + FIRST_PROBE_BYTES)
        if not was_refused and size_bytes < self._due_bytes:
            return
        ahead_bytes = AHEAD * max(size_bytes, FIRST_PROBE_BYTES)
        if self.bytes == inf and not refusals and are_quotas_off(self._directory):
            ahead_bytes = min(ahead_bytes, SMALL_PROBE_BYTES)
        wanted = int(min(ahead_bytes, headroom_bytes, self._free_bytes() / 2))
        granted = allocatable(self._directory, wanted)
        files_bytes = self._files_bytes()
        self._due_at = now + PROBE_SECONDS
        if granted is not None and granted < wanted <= self._free_bytes():
            # The probe got less than it wanted, although the volume has room: it met the quota.
            self.bytes = files_bytes + granted
        elif was_refused:
            # The probe met no quota, but a refused write shows that the files are at one.
            self.bytes = files_bytes
            self._due_at = now + REFUSAL_SECONDS
        elif granted is None or files_bytes + granted > self.bytes:
            # The probe went beyond the known quota, or cannot be tried. So forget that quota.
            self.bytes = inf
        # While a quota is known, the next probe waits for ``_due_at`` or a refused write.
        growth_bytes = max(2 * wanted / STEPS, FIRST_PROBE_BYTES)
        self._due_bytes = size_bytes + growth_bytes if self.bytes == inf else inf
