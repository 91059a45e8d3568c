"""``python -m tests.cost.releases FOLDER``: where the threads of a ring release the GIL during a
blocking call, as ``{request: {function: releases}}``. It needs ``releases.c`` in ``LD_PRELOAD``.

A ring of two runs in this process, with real sockets and files, so each call needs both members.
Every thread is traced, and a release is charged to the function that was running.
"""

from __future__ import annotations

import ctypes
import json
import sys
import threading
from collections import Counter
from collections.abc import Callable
from operator import itemgetter
from pathlib import Path
from statistics import median_low
from time import perf_counter
from types import FrameType
from typing import Any, Final

import dynamokv
from benchmarks.harness.calls import VALUE

CALLS: Final = 150
FASTEST: Final = 15
"""Timers add releases to a call, the more the longer it lasts. On a busy machine they do so to most
calls. So each figure is the median of the fastest ones."""

NEVER_SECONDS: Final = 100.0
"""As the switch interval: no thread is forced to release the GIL."""


class Releases(threading.local):
    """A profile function for all threads."""

    by_function: Final[Counter[str]] = Counter()
    _so_far: Final = ctypes.PyDLL(None).gil_releases
    _seen: int | None = None

    def __call__(self, frame: FrameType, event: str, _: Any) -> None:
        seen, self._seen = self._seen, self._so_far()
        running = frame.f_back if event == "call" else frame
        if seen is not None and seen != self._seen and running is not None:
            self.by_function[running.f_code.co_qualname] += self._seen - seen


def releases_of(call: Callable[[], object]) -> dict[str, int]:
    timed = []
    for _ in range(CALLS):
        Releases.by_function.clear()
        began = perf_counter()
        call()
        timed.append((perf_counter() - began, Releases.by_function.copy()))
    calls = [releases for _, releases in sorted(timed, key=itemgetter(0))[:FASTEST]]
    medians = {name: median_low(one[name] for one in calls) for name in set().union(*calls)}
    return {name: count for name, count in sorted(medians.items()) if count}


def measure(folder: Path, durability: str, **options: Any) -> tuple[dict[str, int], ...]:
    """The releases of a put, and of a get."""
    options |= {"durability": durability, "n": 2, "partitions": 4, "switch_interval": None}
    options["read_lease"] = 0  # a lease may begin at any time, and a get then waits for nothing
    with (
        dynamokv.join(data_dir=folder / "a", **options) as kv,
        dynamokv.join(data_dir=folder / "b", seeds=[kv.address], **options),
    ):
        return releases_of(lambda: kv.put("key", VALUE)), releases_of(lambda: kv.get("key"))


def main(folder: Path) -> None:
    sys.setswitchinterval(NEVER_SECONDS)
    threading.setprofile(releases := Releases())
    sys.setprofile(releases)
    put, get = measure(folder / "os", "os")
    synced, encrypted = measure(folder / "fsync", "fsync", secret=dynamokv.new_secret())
    found = {"get": get, "encrypted get": encrypted, "put": put, "synced put": synced}
    sys.stdout.write(json.dumps(found, indent=2))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
