"""Carries out the core's effects for streams. The store's worker process does the work on the rows,
a thread waits for it, and the event loop passes bytes on.

Rules:
    - Each effect but ``DiscardTable`` is answered by exactly one event, whatever the engine raises.
    - A table is installed between two batches. The core learns of it before the next batch begins,
      with the keys of its ranges that were staged meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from dynamokv.ports import Range
from dynamokv.protocol.base import effects as e
from dynamokv.storage.lsm.compaction.jobs import Ingest
from dynamokv.storage.lsm.streams import Prepared, Streams


class Runner(Protocol):
    """Runs blocking work, and releases its result: ``commit_queue.CommitQueue``."""

    def run_aside(self, work: Callable[[], None], result: Callable[[str], e.After]) -> None: ...

    def run_between_batches(
        self,
        work: Callable[[], None],
        ranges: Sequence[Range],
        result: Callable[[str, list[bytes]], e.After],
    ) -> None: ...


class StreamJobs:
    """The streams of one member. The core has at most one table under way."""

    def __init__(self, queue: Runner, streams: Streams) -> None:
        self._queue = queue
        self._streams = streams
        self._prepared: Prepared | None = None
        self.last_key = streams.last_key
        self.handlers: dict[type[Any], Callable[[Any], None]] = {
            e.ReadBlock: self._read,
            e.BuildTable: self._build,
            e.InstallTable: self._install,
            e.DiscardTable: self._discard,
        }

    def _read(self, effect: e.ReadBlock) -> None:
        result = e.BlockRead(effect.peer, effect.id, None)

        def read() -> None:
            nonlocal result
            block = self._streams.export(effect.start, effect.end, effect.size_bytes)
            result = result._replace(block=block)

        self._queue.run_aside(read, lambda error: result._replace(error=error))

    def _build(self, effect: e.BuildTable) -> None:
        def build() -> None:
            self._prepared = self._streams.build(Ingest(*effect))

        def built(error: str) -> e.TableBuilt:
            return e.TableBuilt(self._prepared.built.summaries if self._prepared else (), error)

        self._queue.run_aside(build, built)

    def _install(self, effect: e.InstallTable) -> None:
        def install() -> None:
            assert self._prepared is not None
            if self._streams.install(self._prepared, effect.ranges):
                self._prepared = None

        def installed(error: str, staged: list[bytes]) -> e.TableInstalled:
            return e.TableInstalled(self._prepared is None, staged, error)

        self._queue.run_between_batches(install, effect.ranges, installed)

    def _discard(self, _: e.DiscardTable) -> None:
        prepared, self._prepared = self._prepared, None
        assert prepared is not None
        self._streams.discard(prepared)
