"""A sampling profiler: the CPU time that each layer of a member adds to a call.

A timer interrupts the event loop, and charges the CPU time since its last sample to the innermost
function that belongs to a layer. The other threads, which are those of ZeroMQ, of the log and of
flushes, count as one. The samples themselves add a few percent.
"""

from __future__ import annotations

import signal
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from types import FrameType
from typing import Final

from dynamokv.bench.child import Child
from dynamokv.bench.load import Outcomes

SAMPLE_SECONDS: Final = 0.001

LAYERS: Final = {
    "load": ("load generator", "dynamokv/bench/"),
    "asyncio": ("asyncio", "/asyncio/"),
    "api": ("API", "dynamokv/api/"),
    "batches": ("batching", "dynamokv/runtime/calls/"),
    "records": ("records and versions", "dynamokv/records/", "dynamokv/causality/"),
    "trees": ("Merkle trees", "dynamokv/merkle/", "/replica/tree", "/replica/saved_trees"),
    "protocol": ("quorums and the rest of the protocol", "dynamokv/protocol/"),
    "frames": ("frames and sockets", "dynamokv/wire/", "dynamokv/transport/"),
    "engine": ("reads of the storage engine", "dynamokv/storage/"),
    "runtime": ("group commit and the rest of the runtime", "dynamokv/runtime/"),
}
"""The label of each, and parts of the paths of its files. The first match counts."""

LABELS: Final = {name: label for name, (label, *_) in LAYERS.items()} | {
    "threads": "other threads",
    "all": "all",
}

_seconds: Final = defaultdict[str, float](float)


async def of_a_call(
    instances: Sequence[Child], play: Callable[[], Awaitable[Outcomes]]
) -> dict[str, float]:
    """By layer, the seconds that a call of this turn takes in all instances together."""
    for instance in instances:
        await instance.run(_start)
    calls = (await play()).calls
    found = [await instance.run(_stop) for instance in instances]
    return {name: sum(it.get(name, 0) for it in found) / calls for name in LABELS}


def _start(_: object) -> None:
    _seconds.clear()
    last, _seconds["all"] = time.thread_time(), -time.process_time()

    def sample(_: int, frame: FrameType | None) -> None:
        nonlocal last
        while frame and not _layer_of(frame.f_code.co_filename):
            frame = frame.f_back
        before, last = last, time.thread_time()
        _seconds[_layer_of(frame.f_code.co_filename) if frame else "asyncio"] += last - before
        signal.setitimer(signal.ITIMER_REAL, SAMPLE_SECONDS)  # only now, so that samples never nest

    signal.signal(signal.SIGALRM, sample)
    signal.setitimer(signal.ITIMER_REAL, SAMPLE_SECONDS)


def _stop(_: object) -> dict[str, float]:
    signal.signal(signal.SIGALRM, lambda *_: None)
    whole = _seconds.pop("all") + time.process_time()
    return {**_seconds, "threads": whole - sum(_seconds.values()), "all": whole}


@cache
def _layer_of(path: str) -> str:
    return next((name for name, (_, *own) in LAYERS.items() if any(it in path for it in own)), "")
