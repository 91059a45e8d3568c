"""Busy processes that get SIGTERM at a random moment, and how long they take to end.

    python -m tests.chaos.terminated 1000 [--seed 7] [--kind disk-closes]

Every process is forked from this one, which has imported the library and has no threads, opens a
handle, and is busy with it when the signal comes. The handler closes the handle, or raises
``SystemExit``; both in the middle of whatever the main thread is doing. The process then has to end
by itself, as any interpreter does: with its ``atexit`` functions, threads and finalizers.
"""

from __future__ import annotations

import argparse
import faulthandler
import json
import logging
import os
import random
import select
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any, Final

import dynamokv
from dynamokv.api.blocking import BlockingStore
from tests.waiting import pass_time

ENDED_SECONDS: Final = 20.0
"""From the signal to the end of the process."""

BUSY_SECONDS_MAX: Final = 0.03
"""From the first answer to the signal."""

BEGUN_SECONDS: Final = 30.0
"""To open a handle, on a busy machine."""

EXIT_CODE: Final = 7
"""Of a process whose handler raised ``SystemExit``."""


def work(kv: BlockingStore, told: Callable[[], object] = lambda: None, **options: Any) -> None:
    """Call until the handle is closed."""
    number = 0
    try:
        while True:
            key = f"k{number % 500}"
            kv.put(key, number)
            kv.get(key, **options)
            if number == 3:
                told()
            number += 1
    except dynamokv.ClosedError:
        pass


def node(told: Callable[[], object], _: str) -> BlockingStore:
    return dynamokv.join()


def disk(told: Callable[[], object], _: str) -> BlockingStore:
    return dynamokv.join(data_dir=tempfile.mkdtemp(dir=os.environ["TMPDIR"]), durability="os")


def client(told: Callable[[], object], address: str) -> BlockingStore:
    return dynamokv.connect([address])


OPENED: Final = {"node": node, "disk": disk, "threads": node, "logging": node, "client": client}
KINDS: Final = tuple(f"{opened}-{ends}" for opened in OPENED for ends in ("closes", "exits"))


def live(kind: str, address: str, told: Callable[[], object]) -> None:
    """The life of one process."""
    opened, ends = kind.split("-")
    kv: Any = OPENED[opened](told, address)

    def on_signal(*_: object) -> None:
        if ends == "exits":
            raise SystemExit(EXIT_CODE)
        kv.close()

    signal.signal(signal.SIGTERM, on_signal)
    if opened == "logging":
        # The loop reports as well, and both want the lock of the same handler.
        logging.basicConfig(level=logging.DEBUG, filename=os.devnull)
        put = kv.put

        def log_and_put(key: str, value: object) -> None:
            logging.getLogger("application").info("put %s %s", key, value)
            put(key, value)

        kv.put = log_and_put
    threads = [threading.Thread(target=work, args=(kv,)) for _ in range(3 * (opened == "threads"))]
    with kv:
        for thread in threads:
            thread.start()
        work(kv, told, **({"consistency": "ONE"} if opened == "disk" else {}))


class Born(BaseException):
    """Takes a forked process out of ``main``, to live at the outermost level: nothing of this
    process's own is around it when it ends."""

    def __init__(self, life: Callable[[], None]) -> None:
        self.life = life


class Process:
    """A forked process; its end of a pipe tells when it is busy, and when it is gone."""

    def __init__(self, life: Callable[[Callable[[], object]], None]) -> None:
        self._told, theirs = os.pipe()
        self.pid = os.fork()
        if self.pid == 0:
            os.close(self._told)
            raise Born(lambda: life(lambda: os.write(theirs, b"+")))
        os.close(theirs)

    def hear(self, seconds: float) -> bytes | None:
        """``+`` when it is busy, nothing when it is gone, ``None`` when neither came in time."""
        if not select.select([self._told], [], [], seconds)[0]:
            return None
        return os.read(self._told, 1)

    def end(self) -> int:
        """Its status. One that still lives says where it hangs."""
        if self.hear(0.0) is None:
            os.kill(self.pid, signal.SIGABRT)
        os.close(self._told)
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def terminate(kind: str, address: str, chance: random.Random) -> tuple[float, str]:
    """The seconds that one process took to end, and what was wrong."""
    process = Process(lambda told: live(kind, address, told))
    if process.hear(BEGUN_SECONDS) != b"+":
        return 0.0, f"{kind}: it did not begin, status {process.end()}"
    pass_time(chance.uniform(0, BUSY_SECONDS_MAX))
    os.kill(process.pid, signal.SIGTERM)
    begun = time.monotonic()
    gone = process.hear(ENDED_SECONDS) == b""
    seconds = time.monotonic() - begun
    status = process.end()
    if not gone:
        return seconds, f"{kind}: it still ran after {seconds:.1f} s"
    expected = EXIT_CODE if kind.endswith("exits") else 0
    return seconds, "" if status == expected else f"{kind}: status {status}"


def serve(told: Callable[[], object], address: int, until: int, other_end: int) -> None:
    """The member that the clients use, until the other end is closed."""
    os.close(other_end)
    with dynamokv.join() as kv:
        os.write(address, kv.address.encode())
        told()
        os.read(until, 1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--kind", choices=KINDS, action="append")
    arguments = parser.parse_args()
    faulthandler.enable()
    chance = random.Random(arguments.seed)
    kinds = arguments.kind or KINDS
    folder = os.environ["TMPDIR"] = tempfile.mkdtemp()
    address, its_address = os.pipe()
    until, our_end = os.pipe()
    server = Process(lambda told: serve(told, its_address, until, our_end))
    assert server.hear(BEGUN_SECONDS) == b"+"
    member = os.read(address, 100).decode()
    seconds: list[float] = []
    wrong: list[str] = []
    for number in range(arguments.count):
        took, what = terminate(kinds[number % len(kinds)], member, chance)
        seconds.append(took)
        if what:
            wrong.append(f"{number}: {what}")
    os.close(our_end)
    server.hear(ENDED_SECONDS)
    server.end()
    shutil.rmtree(folder)
    seconds.sort()
    figures = {
        "ended": len(seconds) - len(wrong),
        "of": len(seconds),
        "median_seconds": round(seconds[len(seconds) // 2], 3),
        "longest_seconds": round(seconds[-1], 3),
        "wrong": wrong,
    }
    sys.stdout.write(json.dumps(figures) + "\n")
    sys.exit(bool(wrong))


if __name__ == "__main__":
    try:
        main()
    except Born as born:
        process = born
    process.life()
