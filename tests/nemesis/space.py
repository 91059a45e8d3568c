"""Bounded members: their files stay within a tenth of the bound, and they evict."""

from __future__ import annotations

import os
import threading
from contextlib import suppress

from dynamokv.limits import MiB
from dynamokv.storage.lsm.file_names import DAMAGED

SHARE_MAX = 1.1
LOOK_SECONDS = 0.05


def bound_for(seconds):
    """A bound with room for the keys of the other workloads, which grow with the run. A disk holds
    it twice, because a fault copies a directory."""
    return int(min(12 + seconds / 20, 56) * MiB)


class Space:
    """Watches the data directories of these machines, as long as its context lasts.

    Attributes:
        peak: the most bytes that one had, with its machine and the moment.
    """

    def __init__(self, machines, bound_bytes, now):
        self.peak = (0, "", 0.0)
        self._machines, self._bound_bytes, self._now = machines, bound_bytes, now
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._ended.set()
        self._thread.join()

    def _watch(self):
        while not self._ended.wait(LOOK_SECONDS):
            self.look()

    def look(self):
        for machine in self._machines:
            if (size_bytes := _bytes_in(machine.data_dir)) > self.peak[0]:
                self.peak = (size_bytes, machine.name, self._now())

    def judge(self, evicted, verdict):
        """``evicted``: the evictions that the members have counted."""
        size_bytes, name, moment = self.peak
        share = size_bytes / self._bound_bytes
        files = f"the files of {name} took {share:.0%} of the bound at {moment:.1f} s"
        verdict.notes.append(f"{self._bound_bytes / MiB:.0f} MiB: {evicted:,} evictions; {files}")
        if share > SHARE_MAX:
            verdict.problems.append(f"a member exceeded its bound: {files}")
        if not evicted:
            verdict.problems.append("too little happened: nothing was evicted")


def _bytes_in(directory):
    """Without the damaged files that a member has set aside for an operator."""
    size_bytes = 0
    with suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(FileNotFoundError):
                size_bytes += 0 if entry.name.endswith(DAMAGED) else entry.stat().st_size
    return size_bytes
