"""The children: members, and a writer that also reads, so that the members hold leases."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

from benchmarks.harness import calls, servers, stores
from benchmarks.harness.calls import VALUE
from benchmarks.harness.writer import Writer, writer
from benchmarks.workloads.writes.timeline import probes
from benchmarks.workloads.writes.timeline.path import WORKER
from dynamokv import Node

READ_KEY: Final = "read"


class Caller(Writer):
    """Reads before each write, which keeps the leases. The public methods are jobs."""

    def prepare(self, keys: int) -> None:
        """Write each key once, and read until all members hold leases."""
        super().prepare(keys)
        self._buckets[0].put(READ_KEY, VALUE)
        if stores.node_config({}).read_lease:
            servers.wait_until(lambda: self.leased() == 1, "a read lease")

    def leased(self) -> float:
        """The share of the members that answer reads locally."""
        before = self._local_reads()
        self._read(20)
        return sum(map(int.__gt__, self._local_reads(), before)) / len(before)

    def _begin_work(self) -> None:
        self._read(2)

    def _read(self, times: int) -> None:
        for bucket in self._buckets * times:
            calls.check(bucket.get(READ_KEY))

    def _local_reads(self) -> list[int]:
        return [worker.metrics()["counters"].get("local_reads", 0) for worker in self._workers]


def member(settings: Mapping[str, Any]) -> contextlib.AbstractContextManager[Node]:
    probes.install()
    return stores.blocking_member(settings)


def caller(hosts: Sequence[Mapping[str, Any]]) -> contextlib.AbstractContextManager[Writer]:
    probes.install()
    return writer(hosts, Caller)


def events(subject: Caller | Node) -> list[probes.Event]:
    return probes.take(WORKER if isinstance(subject, Caller) else subject.node_id)
