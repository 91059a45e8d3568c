"""The shapes of applications, and the instance that calls a store directly from its threads."""

from __future__ import annotations

import contextlib
import random
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, NamedTuple

import dynamokv
from benchmarks.harness import calls, stores
from benchmarks.harness.servers import HOST

COMPUTE_SECONDS: Final = 0.02
IDLE_PAUSE_SECONDS: Final = 0.01


class Shape(NamedTuple):
    """What each instance of an application does.

    Attributes:
        threads: how many requests it may serve at once.
        busy: the share of the time that its requests compute.
        jobs: the first instance serves no requests, and computes in this many threads.
        gunicorn: it is Flask under gunicorn, with this class of workers.
    """

    title: str
    threads: int = 1
    busy: float = 0.0
    jobs: int = 0
    gunicorn: str = ""

    @property
    def pause(self) -> float:
        """The mean seconds between two requests of one thread."""
        return COMPUTE_SECONDS * (self.threads / self.busy - 1) if self.busy else IDLE_PAUSE_SECONDS


class Plan(NamedTuple):
    """How an instance reaches its store: the arguments of that store's client, as JSON values."""

    store: str
    settings: dict[str, Any]


class Turn(NamedTuple):
    """One measurement. All stores of a round get the same turn."""

    shape: Shape
    seconds: float
    keys: int
    seed: int


class Sample(NamedTuple):
    """The seconds of one request's two calls, and the steps that it computed between them."""

    get: float
    put: float
    steps: int


class Tally(NamedTuple):
    """What an instance did in a turn. ``steps`` are those of its long jobs."""

    requests: list[Sample]
    steps: int = 0


class Calls(NamedTuple):
    get: Callable[[str], Any]
    put: Callable[[str, bytes], object]


def compute(seconds: float, clock: Callable[[], float] = time.thread_time) -> int:
    """Run Python code that never releases the GIL by itself, and return the steps done: at least
    one, also if the thread's turn comes late."""
    end, steps = clock() + seconds, 0
    while not steps or clock() < end:
        steps += 1
        sum(number % 7 for number in range(500))
    return steps


def compute_in_threads(threads: int, seconds: float) -> int:
    """The total steps that the given number of threads compute in the given time."""
    end = time.monotonic() + seconds

    def job(_: int) -> int:
        return compute(end - time.monotonic(), time.monotonic)

    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(job, range(threads)))


def paced(threads: Sequence[Callable[[random.Random], Sample]], turn: Turn) -> Tally:
    """Repeat each request in a thread of its own, at least once, after random pauses."""
    end = time.monotonic() + turn.seconds

    def repeat(number: int) -> list[Sample]:
        chance = random.Random(f"{turn.seed}.{number}")
        samples: list[Sample] = []
        while True:
            pause, left = chance.expovariate(1 / turn.shape.pause), end - time.monotonic()
            if samples and pause > left:
                return samples
            time.sleep(max(0.0, min(pause, left)))
            samples.append(threads[number](chance))

    with ThreadPoolExecutor(len(threads)) as pool:
        return Tally([one for samples in pool.map(repeat, range(len(threads))) for one in samples])


def handle(plan: Plan) -> dynamokv.Node | dynamokv.Client:
    if plan.store == "client":
        return dynamokv.Client(config=dynamokv.ClientConfig(nodes=tuple(plan.settings["nodes"])))
    return dynamokv.Node(config=stores.node_config(plan.settings))


@contextlib.contextmanager
def instance(plan: Plan) -> Iterator[Calls]:
    if plan.store == "redis":
        import redis

        with redis.Redis(host=HOST, **plan.settings) as client:
            yield Calls(client.get, client.set)
    else:
        with handle(plan) as kv:
            yield Calls(kv.get, kv.put)


# Jobs, for ``Child.run``.


def fill(store: Calls, keys: int) -> None:
    for key in calls.names(keys):
        store.put(key, calls.VALUE)


def serve(store: Calls, turn: Turn) -> Tally:
    def request(chance: random.Random) -> Sample:
        key = f"key-{chance.randrange(turn.keys)}"
        began = time.perf_counter()
        session = store.get(key)
        get = time.perf_counter() - began
        calls.check(session)
        steps = compute(COMPUTE_SECONDS) if turn.shape.busy else 0
        began = time.perf_counter()
        store.put(key, session)
        return Sample(get, time.perf_counter() - began, steps)

    return paced([request] * turn.shape.threads, turn)


def long_jobs(_: Calls, turn: Turn) -> Tally:
    return Tally([], compute_in_threads(turn.shape.jobs, turn.seconds))
