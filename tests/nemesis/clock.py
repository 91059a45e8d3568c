"""Start a process of the ring with a wrong wall clock: ``python -m tests.nemesis.clock SECONDS``.

Linux has no namespace for the wall clock, so Python's functions are replaced, before any module
imports them by name. The monotonic clock stays, because the history is written in it.
"""

import runpy
import sys
import time


def set_offset(seconds):
    true_ns = time.time_ns
    time.time_ns = lambda: true_ns() + int(seconds * 1e9)
    time.time = lambda: time.time_ns() / 1e9


if __name__ == "__main__":
    set_offset(float(sys.argv[1]))
    runpy.run_module("tests.nemesis.process", run_name="__main__")
