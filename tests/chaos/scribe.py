"""A member that writes rising numbers to its own keys, and checks its reads of everybody's keys.

The *ledger* is a file that all members map into memory, so it outlives a kill. For each key it has
the last number that a write has begun with, and the highest that any read must now return. A reader
looks at the second before its read and at the first after it, so the check needs no clock.
"""

import mmap
import os
import random
import signal
import threading
from collections import Counter
from itertools import product
from pathlib import Path
from typing import Final

import dynamokv
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.ring.record import MovePhase
from tests.chaos.member import Worker

MEMBERS: Final = 6
KEYS: Final = [*product(("ordinary", "atomic"), range(8), range(MEMBERS))]
"""The kind, the number and the writer of each key, in the order of the ledger."""

EMPTY_LEDGER: Final = bytes(16 * len(KEYS))

READS_PER_WRITE: Final = 5
PAUSE_SECONDS: Final = 0.1
"""Between two turns, each of a write and its reads."""


class Scribe(Worker):
    """Its thread makes one call at a time. What goes wrong is written to the member's log."""

    def begin_work(self, path, writer):
        with Path(path).open("r+b") as file:
            ledger = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self._begun, self._certain = ledger[: len(KEYS)], ledger[len(KEYS) :]
        self._own = [at for at, key in enumerate(KEYS) if key[-1] == writer]
        self._counts, self._over = Counter(), threading.Event()
        self._thread = threading.Thread(target=self._work, daemon=True)
        self._thread.start()

    def counts(self):
        assert self._thread.is_alive()
        return self._counts.copy()

    def end_work(self):
        self._over.set()
        self._thread.join()
        return self._counts

    def die_on_the_way_to(self, n):
        """SIGKILL at the first record in which old and new owners both count, or at the last one if
        this member misses those. A lowering is over too soon for a kill from outside."""
        adopt = RingMap.set_topology

        def adopt_or_die(ring, record):
            is_joint = any(it and it.phase is MovePhase.JOINT for it in record.moves)
            if record.n == n and (is_joint or {*map(len, record.owners)} == {n}):
                self.say({"acked": ["last words", (self._counts.copy(), is_joint)]})
                signal.raise_signal(signal.SIGKILL)
            return adopt(ring, record)

        RingMap.set_topology = adopt_or_die

    def read_all(self):
        for at in range(len(KEYS)):
            self._read(at)

    def _work(self):
        while not self._over.wait(PAUSE_SECONDS):
            self._counted("writes", self._write, random.choice(self._own))
            for at in random.choices(range(len(KEYS)), k=READS_PER_WRITE):
                self._counted("reads", self._read, at)

    def _counted(self, name, call, at):
        try:
            call(at)
        except (dynamokv.QuorumError, dynamokv.Overloaded) as error:
            os.write(2, f"failed call: {KEYS[at]}: {error!r}\n".encode())
        else:
            self._counts[f"{KEYS[at][0]} {name}"] += 1

    def _write(self, at):
        self._begun[at] += 1
        number = self._begun[at]
        if KEYS[at][0] == "atomic":
            # Unlike a put, an increment that failed cannot lower the number by taking effect late.
            number = self._checked(at, self.kv.atomic("numbers").incr, step=1)
        else:
            self.kv.put(str(KEYS[at]), number)
        self._certain[at] = number

    def _read(self, at):
        if KEYS[at][0] == "atomic":
            number = self._checked(at, self.kv.atomic("numbers").get)
            # No later read may go back. A race between two readers only weakens the check.
            if number > self._certain[at]:
                self._certain[at] = number
        else:
            self._checked(at, self.kv.get)

    def _checked(self, at, call, step=0):
        lowest = self._certain[at] + step
        number = call(str(KEYS[at])) or 0
        highest = self._begun[at]
        assert lowest <= number <= highest, f"{KEYS[at]} is {number}, not {lowest} to {highest}"
        return number


def main(pipe, log, environment, options):
    """The life of the process."""
    os.environ.update(environment)
    with log.open("ab") as stderr:
        os.dup2(stderr.fileno(), 2)
    scribe = Scribe(dynamokv.join(**options), pipe)
    scribe.say({"id": 0, "gave": scribe.hello()})
    while request := pipe.recv():
        scribe.answer(request)
