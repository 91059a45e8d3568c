"""What the callers asked, and what they were told.

Each process appends to a file of its own, without a buffer: one line before a call, and one after
it. So a process that is killed leaves the calls that were under way, with an unknown outcome. Times
are those of ``perf_counter``, which all processes of a machine share.
"""

from __future__ import annotations

import itertools
import json
import math
import time
from collections import defaultdict
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any


class Outcome(StrEnum):
    OK = "ok"
    REFUSED = "refused"
    """An error that says that the call was not applied."""
    UNKNOWN = "unknown"
    """The call may take effect at any time after it began, or never."""
    BROKEN = "broken"
    """An error that a correct call must never raise."""


@dataclass(slots=True)
class Call:
    """One call. Its ``result`` is the text of the error, if it raised one."""

    process: str
    workload: str
    key: str
    action: str
    argument: Any
    begin: float
    end: float = math.inf
    outcome: Outcome = Outcome.UNKNOWN
    result: Any = None

    @property
    def ok(self):
        return self.outcome is Outcome.OK

    @property
    def refused(self):
        return self.outcome is Outcome.REFUSED

    @property
    def latest_effect(self):
        """The last moment at which the call can have taken effect."""
        return self.end if self.ok else math.inf

    def __str__(self):
        argument = "" if self.argument is None else self.argument
        return (
            f"{self.begin:.4f} to {self.end:.4f} {self.process}: {self.action}({argument}) "
            f"{self.outcome} {self.result!s:.300}"
        )


class Recorder:
    """The history of one process. Its times count from ``origin``, the start of the run."""

    def __init__(self, folder, process, origin):
        self._file = (folder / f"{process}.history").open("ab", buffering=0)
        self._numbers = itertools.count()
        self._origin = origin

    def now(self):
        return time.perf_counter() - self._origin

    def begin(self, workload, key, action, argument):
        """Returns the number of the call, for ``end``."""
        number = next(self._numbers)
        self._write("begin", number, workload, key, action, argument, self.now())
        return number

    def end(self, number, outcome, result):
        self._write("end", number, self.now(), outcome, result)

    def add(self, call):
        """Record a call that has ended."""
        number = next(self._numbers)
        self._write(
            "begin", number, call.workload, call.key, call.action, call.argument, call.begin
        )
        self._write("end", number, call.end, call.outcome, call.result)

    def close(self):
        self._file.close()

    def _write(self, *fields):
        self._file.write(json.dumps(fields).encode() + b"\n")


class Repeats:
    """A recorder for one read that is repeated. Of equal answers in a row, it keeps the first and
    the last: those between them are right if these two are."""

    def __init__(self, recorder):
        self._recorder = recorder
        self._answer = self._last = None

    def begin(self, workload, key, action, argument):
        return Call("", workload, key, action, argument, self._recorder.now())

    def end(self, call, outcome, result):
        call.end, call.outcome, call.result = self._recorder.now(), outcome, result
        if (outcome, result) == self._answer:
            self._last = call
        else:
            self.close()
            self._answer = outcome, result
            self._recorder.add(call)

    def close(self):
        if self._last is not None:
            self._recorder.add(self._last)
            self._last = None


def load(folder: Path) -> list[Call]:
    """The calls of all processes, in the order in which they began."""
    calls = [call for path in folder.glob("*.history") for call in _calls_in(path)]
    return sorted(calls, key=lambda call: call.begin)


def _calls_in(path):
    calls = {}
    # What follows the last line end is a line that was being written.
    for line in path.read_text("utf-8").split("\n")[:-1]:
        match json.loads(line):
            case ["begin", number, *fields]:
                calls[number] = Call(path.stem, *fields)
            case ["end", number, end, outcome, result]:
                call = calls[number]
                call.end, call.outcome, call.result = end, Outcome(outcome), result
    return calls.values()


def grouped(calls, by):
    """The calls for each value of ``by(call)``, in their order."""
    groups = defaultdict(list)
    for call in calls:
        groups[by(call)].append(call)
    return groups


def with_earlier(calls, candidates):
    """Each of ``calls`` in the order in which they began, with the ``candidates`` that have ended
    since the one before it began. So a checker passes over a history once."""
    waiting = sorted(candidates, key=lambda call: call.end, reverse=True)
    for call in sorted(calls, key=lambda call: call.begin):
        ended = []
        while waiting and waiting[-1].end < call.begin:
            ended.append(waiting.pop())
        yield call, ended
