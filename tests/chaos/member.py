"""One member in a process of its own, told what to do message by message.

The process is forked from one that has imported the library, which takes longer than to join. A
request is ``{"id": 1, "do": "put", "with": ["key", "value"], "options": {}}``. Each gets an answer,
in any order: ``{"id": 1, "gave": ...}``, or ``"raised"`` with the name of the
error and its text. Acknowledged writes of a load come as
``{"acked": [key, value]}`` at the moment of their acknowledgement, so a kill cannot take them back.
"""

from __future__ import annotations

import ctypes
import faulthandler
import operator
import os
import threading
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import dynamokv
from dynamokv import join, limits
from tests import waiting

PAUSE_SECONDS = 0.004
"""Between two calls of a thread. A load without pauses takes all of the machine from the ring."""

REPLACE_VARIABLE = "TESTS_REPLACE_SECONDS"
"""In the environment, ``limits.REPLACE_SECONDS`` of the members that are started."""


class Load:
    """Threads that call for as long as the load is on, and what became of their calls.

    A key is written by one thread only, with a number that grows. ``acked`` hears of every
    acknowledged write. The load ``a?`` reads what the load ``a`` writes.
    """

    def __init__(
        self,
        kv: dynamokv.Node | dynamokv.Client,
        name: str,
        threads: int,
        reads: bool,
        acked: Callable[[str, str], None],
        pause: float = PAUSE_SECONDS,
    ) -> None:
        self.kv = kv
        self.name = name.rstrip("?")
        self.acked = acked
        self.pause = pause
        self.calls = 0
        self._turns = [0] * threads
        self.errors: dict[str, int] = {}
        self.texts: set[str] = set()
        self._over = threading.Event()
        self._reads = reads
        self._threads = [
            threading.Thread(target=self._run, args=(number,), daemon=True)
            for number in range(threads)
        ]
        for thread in self._threads:
            thread.start()

    def stop(self) -> dict[str, Any]:
        """End it, and say how it went."""
        self._over.set()
        for thread in self._threads:
            thread.join()
        found = {"calls": self.calls, "errors": self.errors}
        return found | {"texts": sorted(self.texts)[:5]}

    def wait_for_progress(self) -> None:
        """Return when every thread has begun and ended a new call: none of them is stuck."""
        goals = [turn + 2 for turn in self._turns]
        waiting.until(lambda: all(map(operator.ge, self._turns, goals)), "every thread goes on")

    def _run(self, number: int) -> None:
        while not self._over.wait(self.pause):
            turn = self._turns[number] = self._turns[number] + 1
            key = f"{self.name}-{number}-{turn % 200}"
            if self._reads:
                self._counted(partial(self.kv.get, key))
                continue
            value = f"{turn}"
            if self._counted(partial(self.kv.put, key, value)):
                self.acked(key, value)

    def _counted(self, call: Callable[[], object]) -> bool:
        try:
            call()
        except dynamokv.DynamoKVError as error:
            name = type(error).__name__
            self.errors[name] = self.errors.get(name, 0) + 1
            self.texts.add(str(error))
            return False
        finally:
            self.calls += 1
        return True


class Worker:
    """What the messages may ask for."""

    def __init__(self, kv: dynamokv.Node, pipe: Connection) -> None:
        self.kv = kv
        self.loads: dict[str, Load] = {}
        self._pipe = pipe
        self._sending = threading.Lock()

    def say(self, message: dict[str, Any]) -> None:
        """One message, whole, at once."""
        with self._sending:
            self._pipe.send(message)

    def hello(self) -> dict[str, str]:
        return {"address": self.kv.address, "node_id": self.kv.node_id}

    def put(self, key: str, value: Any, **options: Any) -> dict[str, Any]:
        receipt = self.kv.put(key, value, **options)
        return {"acks": receipt.acks, "needed": receipt.needed, "replicas": receipt.replicas}

    def get(self, key: str, **options: Any) -> Any:
        return self.kv.get(key, **options)

    def get_many(self, keys: list[str], **options: Any) -> dict[str, Any]:
        found = self.kv.batch_get(keys, **options, partial=True)
        found.raise_for_errors()
        return {str(key): value for key, value in found.items()}

    def put_many(self, items: dict[str, Any], **options: Any) -> int:
        done = self.kv.batch_put(items, **options, partial=True)
        done.raise_for_errors()
        return len(done)

    def siblings(self, key: str) -> list[Any]:
        return self.kv.read(key).values

    def status(self) -> dict[str, Any]:
        return self.kv.status()

    def metrics(self) -> dict[str, Any]:
        return self.kv.metrics()

    def load(self, name: str, threads: int, reads: bool, **options: float) -> None:
        def acked(key: str, value: str) -> None:
            self.say({"acked": [key, value]})

        self.loads[name] = Load(self.kv, name, threads, reads, acked, **options)

    def wait_for_progress(self) -> None:
        for load in self.loads.values():
            load.wait_for_progress()

    def end_load(self, name: str) -> dict[str, Any]:
        return self.loads.pop(name).stop()

    def hold_gil_until(self, pipe: str) -> None:
        """Call C code that keeps the GIL, until the other end of this named pipe is opened."""
        os.close(ctypes.PyDLL(None).open(pipe.encode(), os.O_RDONLY))

    def close(self) -> None:
        self.kv.close()

    def answer(self, request: dict[str, Any]) -> None:
        reply: dict[str, Any] = {"id": request["id"]}
        try:
            reply["gave"] = getattr(self, request["do"])(*request["with"], **request["options"])
        except Exception as error:
            reply["raised"] = [type(error).__name__, str(error)]
        self.say(reply)


def main(pipe: Connection, log: Path, environment: dict[str, str], options: dict[str, Any]) -> None:
    """The life of the process; what it writes to its error stream goes to the log."""
    os.environ.update(environment)
    limits.REPLACE_SECONDS = float(environment.get(REPLACE_VARIABLE, limits.REPLACE_SECONDS))
    with log.open("ab") as stderr:
        os.dup2(stderr.fileno(), 2)
    faulthandler.enable()
    try:
        kv = join(**options)
    except dynamokv.DynamoKVError as error:
        pipe.send({"id": 0, "raised": [type(error).__name__, str(error)]})
        return
    worker = Worker(kv, pipe)
    worker.say({"id": 0, "gave": worker.hello()})
    while request := pipe.recv():
        threading.Thread(target=worker.answer, args=(request,), daemon=True).start()
