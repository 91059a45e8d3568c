"""An application with a member, as the subject of a child. Its methods are the child's jobs."""

from __future__ import annotations

import contextlib
import itertools
import random
import statistics
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from benchmarks.harness import calls
from benchmarks.workloads.storage.life.model import Model, is_building
from dynamokv import Consistency
from dynamokv.limits import MiB

DAY: Final = 86_400
SMALL_BYTES: Final = 100
SESSION_BYTES: Final = 300
TURN_SECONDS: Final = 0.3
PAGE_JOBS: Final = 250
POLLS: Final = 21
WAIT_SECONDS_MAX: Final = 900.0


class Application(contextlib.ExitStack):
    """Writes values that do not compress to all members, and waits for its own compactions."""

    def __init__(self, model: Model, settings: Mapping[str, Any]) -> None:
        super().__init__()
        self._model, self._directory = model, settings["data_dir"]
        self._node = self.enter_context(model.member(settings))
        self._bucket = self._node.bucket("rows")
        self._queue = self._node.bucket("work").ordered("billing")
        self._random = random.Random(0)
        self._noise = self._random.randbytes(4 * MiB)

    def write(self, rows: int, value_bytes: int, still_seconds: float, passes: float = 0) -> None:
        """Put each row once, or else ``passes`` times as many random ones."""
        drawn = (self._random.randrange(rows) for _ in range(round(passes * rows)))
        with self._model.without_pauses():
            self._put(self._bucket, map(_key, drawn if passes else range(rows)), value_bytes)
            self.settle(still_seconds)

    def delete_half(self, rows: int) -> None:
        for batch in self._batches(map(_key, range(0, rows, 2)), SMALL_BYTES):
            self._bucket.batch_delete(batch).raise_for_errors()

    def delete_absent(self) -> None:
        self._bucket.delete("absent")

    def begin_sessions(self, rows: int, turns: int, each: int) -> None:
        """Put sessions, of which ``each`` expire in each turn. Return at the first turn."""
        self._put_sessions(turns * each, rows - turns * each, DAY)
        begins = time.monotonic() + turns * TURN_SECONDS / 10 + rows / 6000
        for turn in range(turns):
            self._put_sessions(turn * each, each, max(0.1, _left(begins + turn * TURN_SECONDS)))
        time.sleep(_left(begins))

    def replace_sessions(self, rows: int, turns: int, each: int) -> None:
        began = time.monotonic()
        for turn in range(turns):
            time.sleep(_left(began + turn * TURN_SECONDS))
            self._put_sessions(rows + turn * each, each, DAY)

    def work_off(self, jobs: int) -> None:
        """Put jobs into the queue, take them and delete them, a page at a time."""
        last = None
        for first in range(0, jobs, PAGE_JOBS):
            names = [f"{it:012}" for it in range(first, min(jobs, first + PAGE_JOBS))]
            self._put(self._queue, names, SMALL_BYTES)
            calls.check([key for key, _ in self._queue.items(after=last, limit=PAGE_JOBS)], names)
            self._queue.batch_delete(names).raise_for_errors()
            last = names[-1]

    def poll(self) -> tuple[float, float, float]:
        """CPU ms of the emptied queue's first poll, of its median one, and of a new queue's."""
        unused = self._node.bucket("work").ordered("unused")
        pairs = [(_poll_ms(self._queue), _poll_ms(unused)) for _ in range(POLLS)]
        emptied, new = zip(*pairs, strict=True)
        return emptied[0], statistics.median(emptied), statistics.median(new)

    def collected(self) -> int:
        return int(self._node.metrics()["counters"].get("collected", 0))

    def wait_for_collection(self) -> None:
        _wait_while(lambda: self._node.status()["horizons"]["passing"], "tombstones", 0.5)

    def settle(self, still_seconds: float) -> None:
        """Wait until no file has come or gone for this long, and no compaction runs."""

        def is_changing() -> bool:
            before = set(self._directory.iterdir())
            time.sleep(still_seconds)
            has_changed = before != set(self._directory.iterdir())
            return has_changed or is_building(self._directory) or self._model.is_behind()

        _wait_while(is_changing, "compactions")

    def _put_sessions(self, first: int, count: int, ttl: float) -> None:
        self._put(self._bucket, map(_key, range(first, first + count)), SESSION_BYTES, ttl)

    def _put(self, bucket: Any, keys: Iterable[str], size: int, ttl: float | None = None) -> None:
        for batch in self._batches(keys, size):
            starts = {key: self._random.randrange(len(self._noise) - size) for key in batch}
            items = {key: self._noise[at : at + size] for key, at in starts.items()}
            bucket.batch_put(items, ttl=ttl, consistency=Consistency.ALL).raise_for_errors()

    def _batches(self, keys: Iterable[str], value_bytes: int) -> Iterator[list[str]]:
        """Batches of at most a third of a memtable, each when the engine has caught up."""
        batch_bytes = min(2_000_000, 10_000_000 // self._model.scale)
        count, left = max(1, min(500, batch_bytes // (value_bytes + 200))), iter(keys)
        while batch := list(itertools.islice(left, count)):
            yield batch
            _wait_while(self._model.is_behind, "compactions")


def _key(number: int) -> str:
    return f"{number * 0x9E3779B97F4A7C15 % 2**64:016x}"


def _left(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())


def _poll_ms(queue: Any) -> float:
    began = time.process_time()
    calls.check(list(queue.items()), [])
    return 1000 * (time.process_time() - began)


def _wait_while(is_pending: Callable[[], object], what: str, pause: float = 0.05) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while is_pending():
        if not _left(deadline):
            raise TimeoutError(f"{what} are left after {WAIT_SECONDS_MAX:.0f} s")
        time.sleep(pause)
