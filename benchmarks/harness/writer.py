"""One process that is a worker of each member and a client of Redis, and writes 1 KB at a time."""

from __future__ import annotations

import contextlib
import importlib
import itertools
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from benchmarks.harness import calls, servers, stores
from benchmarks.harness.calls import VALUE
from dynamokv import Node

BUCKET: Final = "writes"
WORK_SECONDS: Final = 0.002
"""Before each write, the caller computes, as an application does. The store's code then runs with
cold CPU caches, and its threads have to be woken."""


class Writer:
    """Each write has a random key and a random host. The public methods are jobs."""

    def __init__(self, workers: Sequence[Node]) -> None:
        self._workers = workers
        self._buckets = [worker.atomic(BUCKET) for worker in workers]
        self._random, self._keys = random.Random(0), list[str]()
        self._new_keys = map("new-{}".format, itertools.count())
        self._caches = caches = [worker.atomic("cache", evict=True) for worker in workers]
        self._writes: dict[str, Callable[[int, str], object]] = {
            "atomic": lambda host, key: self._buckets[host].put(key, VALUE),
            "ordinary": lambda host, key: workers[host].put(key, VALUE),
            "fill": lambda host, key: caches[host].put(key, VALUE),
            "missed": lambda host, key: caches[host].put(key, VALUE),
        }

    def prepare(self, keys: int) -> None:
        """Create ``keys`` atomic keys, and the same number of ordinary keys."""
        self._keys = calls.names(keys)
        entries = dict.fromkeys(self._keys, VALUE)
        for store in (self._buckets[0], self._workers[0]):
            store.batch_put(entries, timeout=servers.START_SECONDS).raise_for_errors()

    def connect(self, plain_port: int, durable_port: int) -> None:
        """Add the kinds of writes "redis" and "durable"."""
        client = importlib.import_module("redis").Redis
        plain, durable = client(servers.HOST, plain_port), client(servers.HOST, durable_port)
        self._writes["redis"] = lambda _, key: plain.set(key, VALUE)
        self._writes["durable"] = lambda _, key: servers.replicated(durable, "SET", key, VALUE)

    def write(self, kind: str, count: int) -> list[tuple[float, float]]:
        """When each write began and ended. The kinds "fill" and "missed" write evictable entries
        of new keys, and "missed" first reads each in vain."""
        write, spans = self._writes[kind], []
        for key in self._random.choices(self._keys, k=count):
            host = self._random.randrange(len(self._workers))
            name = next(self._new_keys) if kind in ("fill", "missed") else key
            if kind == "missed":
                calls.check(self._caches[host].get(name), None)
            done = time.thread_time() + WORK_SECONDS
            self._begin_work()
            while time.thread_time() < done:
                pass
            began = time.perf_counter()
            write(host, name)
            spans.append((began, time.perf_counter()))
        return spans

    def _begin_work(self) -> None:
        """What a subclass does as a part of the work before each write."""


@contextlib.contextmanager
def writer(hosts: Sequence[Mapping[str, Any]], kind: type[Writer] = Writer) -> Iterator[Writer]:
    """The subject of a child. ``hosts`` are the settings of members that run."""
    with contextlib.ExitStack() as stack:
        workers = (stores.blocking_member({**host, "shared": "attach"}) for host in hosts)
        yield kind([stack.enter_context(worker) for worker in workers])
