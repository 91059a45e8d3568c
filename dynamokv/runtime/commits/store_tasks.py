"""Carries out what the protocol core asks of the store besides reads and writes: to drop a key
range, to forget damage that is repaired, and to stream rows to a new owner.

The core does no I/O, and returns such requests as *effects*. The executor passes each to its
function in ``handlers``. Most need a call of the storage engine that may wait for the disk, and so
leave that call to the *commit queue*, which also writes the member's batches:

``add_task``   runs a call that changes the store, between two batches of writes.
``run_aside``  runs any other call beside the writes. Its second argument then makes the event that
               goes back to the core.

Both report an exception as an error text, which is empty after a success.

The key ranges that a call will change are announced in two places. They are passed to ``add_task``,
so that the queue makes earlier writes durable before the call, and refreshes its cached rows
afterwards. They are also listed in ``queue.changing``, so that the core can ask whether rows there
are about to be dropped or filled.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from dynamokv.ports import Quarantines, Range, ReportsLoss
from dynamokv.protocol.base import effects as e
from dynamokv.runtime.commits.commit_queue import CommitQueue, log
from dynamokv.storage.lsm.compaction.jobs import Ingest
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.streams import Prepared


class StoreTasks:
    """The handlers of these effects, for one member."""

    def __init__(self, queue: CommitQueue) -> None:
        self._queue = queue
        self._engine = queue.engine
        if isinstance(queue.engine, LSMEngine):  # the core asks no other engine for a stream
            self._streams = queue.engine.streams
        self._prepared: Prepared | None = None  # the table that is built, and not yet installed
        self.handlers: dict[type[Any], Callable[[Any], None]] = {
            e.DropRange: lambda effect: self.drop_range(effect.start, effect.end),
            e.LiftQuarantine: lambda effect: self.lift_quarantine(effect.lost),
            e.LossAcknowledged: lambda _: self.acknowledge_loss(),
            e.ReadBlock: self._read,
            e.BuildTable: self._build,
            e.InstallTable: self._install,
            e.DiscardTable: self._discard,
        }

    def drop_range(self, start: bytes, end: bytes) -> None:
        """Delete the rows of a partition that has moved away. If the engine has no ``drop``, or
        fails, the core deletes them one by one."""

        def drop() -> None:
            self._engine.flush()  # or a crash could keep the drop, and lose earlier writes
            with suppress(NotImplementedError):
                getattr(self._engine, "drop", lambda *_: None)(start, end)

        def on_end(error: str) -> None:
            if error:
                log.warning("cannot drop a key range, so its rows go one by one: %s", error)
            self._queue.changing.remove((start, end))
            if self._queue.change_listener is not None:
                # The partition's Merkle tree has not seen these rows go.
                self._queue.change_listener.lost_track(start)

        self._queue.changing.append((start, end))
        self._queue.add_task(drop, [(start, end)], on_end)

    def lift_quarantine(self, lost: Sequence[Range]) -> None:
        """Let the engine read the ranges of a damaged file again: other owners have sent back
        their rows."""
        if isinstance(self._engine, Quarantines):
            self._queue.add_task(partial(self._engine.heal, lost), lost)

    def acknowledge_loss(self) -> None:
        """Tell the engine that its reported data loss is handled, so that it stops reporting it."""
        if isinstance(self._engine, ReportsLoss):
            self._queue.add_task(self._engine.taken_in)

    # A *stream* moves rows in bulk. The sender reads them as encoded *blocks*. The receiver builds
    # an SSTable from some blocks, and installs or discards it before it builds the next. Each of
    # these effects except ``DiscardTable`` is answered by exactly one event, whatever the engine
    # raises.

    def _read(self, effect: e.ReadBlock) -> None:
        result = e.BlockRead(peer=effect.peer, id=effect.id, block=None)

        def read() -> None:
            nonlocal result
            block = self._streams.export(effect.start, effect.end, effect.size_bytes)
            result = result._replace(block=block)

        self._queue.run_aside(read, lambda error: result._replace(error=error))

    def _build(self, effect: e.BuildTable) -> None:
        def build() -> None:
            self._prepared = self._streams.build(Ingest(*effect))

        def built(error: str) -> e.TableBuilt:
            return e.TableBuilt(
                summaries=self._prepared.built.summaries if self._prepared else (), error=error
            )

        self._queue.run_aside(build, built)

    def _install(self, effect: e.InstallTable) -> None:
        queue = self._queue

        def install() -> None:
            assert self._prepared is not None
            if self._streams.install(self._prepared, effect.ranges):  # only if they have no rows
                self._prepared = None

        def report(error: str) -> None:
            for filled in effect.ranges:
                queue.changing.remove(filled)
            # Staged rows wait for the next batch. They were made without the table's rows, and
            # would overwrite them. So the core learns of them: ``release`` passes it an event.
            staged = [
                key
                for key in queue.staged
                if any(start <= key < end for start, end in effect.ranges)
            ]
            queue.release(
                [e.TableInstalled(done=self._prepared is None, staged=staged, error=error)]
            )

        queue.changing += effect.ranges
        # ``at_rest`` runs the report once the task has ended, and before the next batch begins.
        queue.add_task(install, effect.ranges, lambda error: queue.at_rest(partial(report, error)))

    def _discard(self, _: e.DiscardTable) -> None:
        prepared = self._prepared
        self._prepared = None
        assert prepared is not None
        # No event reports the end. If the files stay, the store deletes them when it next opens.
        self._queue.read_aside(partial(self._streams.discard, prepared), lambda _: None)
