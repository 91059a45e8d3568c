"""What a run prints: each event as it happens, and the counts at its end."""

from __future__ import annotations

import os
import sys
import threading
from collections import Counter, defaultdict
from datetime import datetime


class Report:
    """Any thread may use it. All lines also go to ``platform.log`` in the folder."""

    def __init__(self, folder):
        self.findings = 0
        self.longest_request = 0.0
        self.counts = defaultdict(Counter)
        self.counts["requests"].update({"sent": 0, "failed without an excuse": 0})
        self.counts["sessions"].update({"begun": 0, "lost": 0})
        self._path, self._lock = folder / "platform.log", threading.RLock()

    def log(self, text):
        self._print(f"{datetime.now().astimezone().time().isoformat('milliseconds')} {text}")

    def find(self, text):
        """The load average tells a starved machine from a fault."""
        with self._lock:
            self.findings += 1
            self.log(f"FINDING: {text} (load {os.getloadavg()[0]:.1f})")

    def count(self, topic, what):
        with self._lock:
            self.counts[topic][what] += 1

    def answered(self, seconds):
        with self._lock:
            self.longest_request = max(self.longest_request, seconds)

    def conclude(self):
        """Print the counts. Returns whether the run has passed."""
        for topic, counts in self.counts.items():
            self._print(f"{topic}:" if counts else f"{topic}: none")
            for what, number in counts.items():
                self._print(f"{number:>10,}  {what}")
        self._print(f"the longest request that succeeded took {self.longest_request:.1f} s")
        self._print(f"FAILED: {self.findings:,} findings" if self.findings else "no findings")
        return not self.findings

    def _print(self, line):
        with self._lock, self._path.open("a", encoding="utf-8") as file:
            for output in (file, sys.stdout):
                output.write(f"{line}\n")
                output.flush()
