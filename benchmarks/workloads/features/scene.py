"""What a case is, and what it is given."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.workloads.features.redis_bucket import RedisBucket
from benchmarks.workloads.features.shapes import Shapes
from benchmarks.workloads.features.steps import Steps, play, play_async, whole

INTERFACES: Final = ("member", "member-aio", "client", "client-aio")
BLOCKING: Final = ("member", "client")
CLIENT: Final = ("client",)

THREADS: Final = 16


class Lacking(Exception):
    """This revision of dynamokv does not have the feature."""


class Play(NamedTuple):
    """A case that is set up.

    Attributes:
        call: the step that is timed. It gets a number that grows with each call.
        prepare: a step before each turn, which is not timed.
        calls: how many calls ``call`` makes.
    """

    call: Callable[[int], Any]
    prepare: Callable[[], Any] | None = None
    calls: int = 1


@dataclass(frozen=True, slots=True)
class Case:
    """One feature at one size.

    Attributes:
        feature: its name. With "atomic-" in front, ``Scene.bucket`` is an atomic one.
        size: the bytes, fields, items or keys; 0 if the feature has no size.
        set_up: returns the ``Play``, or the steps that do so.
        calls_max: the most calls of a turn.
        size_max: the largest size that a seed may draw.
        in_mean: it is one of the 111 cases whose geometric mean has a target.
        rereads: it reads the same keys again and again, so a client can borrow them.
    """

    feature: str
    size: int
    set_up: SetUp
    interfaces: Sequence[str] = INTERFACES
    calls_max: int = 1_000_000
    size_max: int = 1_000_000
    in_mean: bool = True
    rereads: bool = False

    @property
    def name(self) -> str:
        return f"{self.feature}-{self.size}" if self.size else self.feature


def cases(features: str, sizes: Sequence[int], set_up: SetUp, **options: Any) -> list[Case]:
    """Each of the features, which blanks separate, at each size."""
    return [Case(it, size, set_up, **options) for it in features.split() for size in sizes or [0]]


@dataclass(slots=True)
class Scene:
    """One case in one caller. It has ``kv``, a handle of dynamokv, or else ``redis``.

    Attributes:
        caller: the interface. Keys that contain it are used by no other caller of the store.
        nodes: the addresses of the members, or of Redis's primary.
        rounds: the most turns that the caller will have.
        at_end: steps that release what the case holds.
    """

    kv: Any
    redis: Any
    caller: str
    nodes: Sequence[str]
    folder: Path
    case: Case
    shapes: Shapes
    rounds: int
    at_end: list[Callable[[], Any]] = field(default_factory=list)
    _threads: ThreadPoolExecutor = field(default_factory=lambda: ThreadPoolExecutor(THREADS))
    _programs: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @property
    def size(self) -> int:
        return self.case.size

    @property
    def is_async(self) -> bool:
        return self.caller.endswith("-aio")

    def bucket(self, name: str = "", **typed: Any) -> Any:
        """The case's own bucket, or one that cases share by ``name``."""
        is_atomic = self.case.feature.startswith("atomic-")
        name = f"{'atomic-' * is_atomic}{name}-{self.size}" if name else self.case.name
        if self.redis:
            return RedisBucket(self.redis, name, **typed)
        if is_atomic:
            return self.kv.atomic(name, **typed)
        return self.kv.bucket(name, resolver="latest", **typed)

    def atomic(self) -> Any:
        """The case's own bucket, for a feature that only atomic buckets have."""
        return self.bucket() if self.redis else self.kv.atomic(self.case.name)

    def together(self, steps: Iterable[Steps[Any]]) -> Any:
        """The step that plays each of these in a task or thread of its own."""
        if self.is_async:
            return asyncio.gather(*map(play_async, steps))
        return list(self._threads.map(play, steps))

    def start(self, *command: object) -> subprocess.Popen[bytes]:
        """Start a program. It is reaped when the case ends, so its CPU time can still be read."""
        program = subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL)
        self._programs.enter_context(program)
        self._programs.callback(program.kill)
        return program

    def run(self, *command: object) -> None:
        if status := exit_status(self.start(*command)):
            raise subprocess.CalledProcessError(status, list(map(str, command)))

    def close(self) -> Steps[None]:
        while self.at_end:
            yield self.at_end.pop()()
        self._threads.shutdown()
        self._programs.close()


type SetUp = Callable[[Scene], Play | Steps[Play]]


def exit_status(program: subprocess.Popen[bytes]) -> int:
    """Wait for the end of a program, without reaping it."""
    result = os.waitid(os.P_PID, program.pid, os.WEXITED | os.WNOWAIT)
    assert result is not None
    return result.si_status


def keys(count: int) -> list[str]:
    return [f"k{number}" for number in range(count)]


def filled(bucket: Any, count: int, value: Any) -> Steps[Any]:
    """The bucket, with ``keys(count)``. The last key is written last, and shows later callers that
    nothing is left to do."""
    *others, last = keys(count)
    if (yield bucket.get(last)) is None:
        if others:
            yield whole(bucket.batch_put(dict.fromkeys(others, value)))
        yield bucket.put(last, value)
    return bucket
