"""The children: members, and one process that is a worker of each member and a client of Redis."""

from __future__ import annotations

import contextlib
import importlib
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from benchmarks.harness import calls, servers, stores
from benchmarks.harness.calls import VALUE
from benchmarks.workloads.timeline import probes
from benchmarks.workloads.timeline.path import WORKER
from dynamokv import Node

WORK_SECONDS: Final = 0.002
KEYS: Final = calls.KEYS[:500]
READ_KEY: Final = "read"


class Caller:
    """Makes one write at a time. The public methods are jobs, for ``Child.run``."""

    def __init__(self, workers: Sequence[Node]) -> None:
        self._workers = workers
        self._buckets = [worker.atomic("timeline") for worker in workers]
        self._random = random.Random(0)
        self._writes: dict[str, Callable[[str], object]] = {
            "dynamokv": lambda key: self._random.choice(self._buckets).put(key, VALUE)
        }

    def prepare(self) -> None:
        """Write each key once, and read until all members hold leases."""
        entries = dict.fromkeys((*KEYS, READ_KEY), VALUE)
        self._buckets[0].batch_put(entries, timeout=servers.START_SECONDS).raise_for_errors()
        if stores.node_config({}).read_lease:
            servers.wait_until(lambda: self.leased() == 1, "a read lease")

    def leased(self) -> float:
        """The share of the members that answer reads locally."""
        before = self._local_reads()
        self._read(20)
        return sum(map(int.__gt__, self._local_reads(), before)) / len(before)

    def connect(self, plain_port: int, durable_port: int) -> None:
        client = importlib.import_module("redis").Redis
        plain, durable = client(servers.HOST, plain_port), client(servers.HOST, durable_port)
        self._writes["redis"] = lambda key: plain.set(key, VALUE)
        self._writes["durable"] = lambda key: servers.replicated(durable, "SET", key, VALUE)

    def write(self, store: str, count: int) -> list[tuple[float, float]]:
        """When each write began and ended. Before each, it reads, which keeps the leases, and
        computes."""
        write, spans = self._writes[store], []
        for key in self._random.choices(KEYS, k=count):
            done = time.thread_time() + WORK_SECONDS
            self._read(2)
            while time.thread_time() < done:
                pass
            began = time.perf_counter()
            write(key)
            spans.append((began, time.perf_counter()))
        return spans

    def _read(self, times: int) -> None:
        for bucket in self._buckets * times:
            calls.check(bucket.get(READ_KEY))

    def _local_reads(self) -> list[int]:
        return [worker.metrics()["counters"].get("local_reads", 0) for worker in self._workers]


def member(settings: Mapping[str, Any], *, probed: bool) -> contextlib.AbstractContextManager[Node]:
    if probed:
        probes.install()
    return stores.blocking_member(settings)


@contextlib.contextmanager
def caller(hosts: Sequence[Mapping[str, Any]], *, probed: bool) -> Iterator[Caller]:
    if probed:
        probes.install()
    with contextlib.ExitStack() as stack:
        workers = (stores.blocking_member({**host, "shared": "attach"}) for host in hosts)
        yield Caller([stack.enter_context(worker) for worker in workers])


def events(subject: Caller | Node) -> list[probes.Event]:
    return probes.take(WORKER if isinstance(subject, Caller) else subject.node_id)
