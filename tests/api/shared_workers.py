"""Processes that share a member, each of which does what it is told."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dynamokv
from dynamokv.runtime.shared.directory import SharedDirectory
from tests.support.small_rings import small_environment

WORKER = """
import json, sys
import dynamokv

with dynamokv.join(shared=True, **json.loads(sys.argv[1])) as kv:
    runs = lambda: kv._session.running().host.member is not None
    print("ready", flush=True)
    for line in sys.stdin:
        print(json.dumps(eval(line)), flush=True)
"""


class Worker:
    """One process."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-c", WORKER, json.dumps(settings)],
            env=small_environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def ready(self) -> Worker:
        assert self.process.stdout is not None
        assert self.process.stdout.readline() == "ready\n"
        return self

    def begin(self, expression: str) -> None:
        """Tell it what to evaluate; ``kv`` is its handle."""
        assert self.process.stdin is not None
        self.process.stdin.write(expression + "\n")
        self.process.stdin.flush()

    def answer(self) -> Any:
        assert self.process.stdout is not None
        return json.loads(self.process.stdout.readline())

    def ask(self, expression: str) -> Any:
        self.begin(expression)
        return self.answer()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(10)

    def stop(self) -> None:
        """Close its handle."""
        assert self.process.stdin is not None
        with self.process:
            self.process.stdin.close()
            assert self.process.wait(20) == 0


@contextlib.contextmanager
def sharing(count: int, **settings: Any) -> Iterator[list[Worker]]:
    """So many processes, started at once. They are ended at the end."""
    workers = [Worker({"durability": "os", **settings}) for _ in range(count)]
    try:
        yield [worker.ready() for worker in workers]
    finally:
        for worker in workers:
            with worker.process:
                worker.process.kill()


def runner(workers: list[Worker]) -> Worker:
    """The one that runs the member."""
    [found] = [worker for worker in workers if worker.ask("runs()")]
    return found


def sockets_of(folder: Path) -> tuple[Path, Path]:
    """A shared member's socket, and the one for direct calls. They are in its data directory only
    if that has a fast path."""
    place = SharedDirectory(dynamokv.NodeConfig(data_dir=folder, shared="attach"))
    place.leave()
    return place.socket, place.direct_socket
