"""The rows that the stores of a simulated ring read and write while partitions move.

The ring is a model of one with the default settings, at a sixteenth of its size.
So its members flush, ingest and compact about as many tables. They have the real LSM engine.

A row counts as read when a store passes it, whether or not the reader gets it: a dropped row, a
deletion marker, an older version, or a neighbour in a block.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Any, NamedTuple

import pytest

from dynamokv.limits import PARTITIONS_DEFAULT
from dynamokv.protocol.repair.range_transfer import streams
from dynamokv.records.keys import partition_range
from dynamokv.storage import open_scans
from dynamokv.storage.lsm.compaction import jobs, run_job
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.sstable import block, table
from dynamokv.storage.lsm.sstable.builder import TableBuilder
from dynamokv.storage.lsm.sstable.file import TableFile
from dynamokv.testing import Ring

SCALE = 16
PARTITIONS = PARTITIONS_DEFAULT // SCALE
OPTIONS = LSMOptions(
    memtable_bytes=LSMOptions().memtable_bytes // SCALE,
    table_bytes=LSMOptions().table_bytes // SCALE,
    level_bytes=LSMOptions().level_bytes // SCALE,
)
VALUE_BYTES = 1000
BATCH_KEYS = 250

AFTERMATH_SECONDS = 5
"""Virtual time for the compactions that follow the deletion of the last leftover."""


class MoveCost(NamedTuple):
    """Of all members together, for each row that has moved.

    Attributes:
        read: rows that members look up or pass themselves, mostly on the application's loop.
        blocks: blocks of SSTables that they pass meanwhile, also those that they skip unread.
        exported: rows that are read for the blocks of streams.
        logged: rows and deletion markers that are written to a log and its memtable.
        stored: rows that are written to new SSTables, from a stream or a memtable.
        reread, rewritten: rows that compactions and purges read and write.
    """

    read: float
    blocks: float
    exported: float
    logged: float
    stored: float
    reread: float
    rewritten: float


class RowCounter:
    """Counts the work of all LSM stores in this process, by the fields of ``MoveCost``."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.counts, self._job = Counter[str](), None

        def wrap(owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
            inner = getattr(owner, name)
            patch.setattr(owner, name, lambda *args, **named: wrapper(inner, *args, **named))

        wrap(run_job._JobRun, "outcome", self._in_job)
        wrap(LSMEngine, "get", self._look_up)
        wrap(LSMEngine, "head", self._look_up)
        wrap(block, "decode_blocks", self._read_all)
        wrap(table, "decode_blocks", self._read_all)
        wrap(open_scans, "_read", self._read_all)
        wrap(Memtable, "walk", self._read_each)
        wrap(TableFile, "block_keys", self._pass_block)
        wrap(Memtable, "apply", self._log)
        wrap(TableBuilder, "add", self._build)

    def _in_job(self, outcome, job_run, do):
        self._job = job_run._task.job
        try:
            return outcome(job_run, do)
        finally:
            self._job = None

    def _read(self, rows: int) -> None:
        in_job = "exported" if isinstance(self._job, jobs.Export) else "reread"
        self.counts["read" if self._job is None else in_job] += rows

    def _look_up(self, get, *args):
        self._read(1)
        return get(*args)

    def _read_all(self, read, *args):
        self._read(len(rows := read(*args)))
        return rows

    def _read_each(self, walk, *args, **named):
        for row in walk(*args, **named):
            self._read(1)
            yield row

    def _pass_block(self, block_keys, *args):
        self.counts["blocks"] += self._job is None
        return block_keys(*args)

    def _log(self, apply, memtable, rows):
        self.counts["logged"] += len(rows)
        apply(memtable, rows)

    def _build(self, add, builder, rows):
        is_new = isinstance(self._job, jobs.Flush | jobs.Ingest)
        self.counts["stored" if is_new else "rewritten"] += len(rows)
        add(builder, rows)


class Move(NamedTuple):
    """The rows that got a new owner, those of them that came by streams, and their cost."""

    rows: int
    streamed: int
    cost: MoveCost


def join_and_leave(partition_rows: int, patch: pytest.MonkeyPatch) -> Iterator[tuple[str, Move]]:
    """A fourth member joins a ring of three, and then leaves."""
    patch.setattr(streams, "TABLE_BLOCKS_MAX", streams.TABLE_BLOCKS_MAX // SCALE)
    patch.setattr("dynamokv.testing.ring.LSMOptions", lambda **_: OPTIONS)
    keys = [f"key-{number}" for number in range(PARTITIONS * partition_rows)]
    counter, random = RowCounter(patch), Random(0)
    with Ring(3, partitions=PARTITIONS) as ring:
        for first in range(0, len(keys), BATCH_KEYS):
            batch = {key: random.randbytes(VALUE_BYTES) for key in keys[first : first + BATCH_KEYS]}
            ring[0].batch_put(batch).raise_for_errors()
        ring.advance(AFTERMATH_SECONDS)
        yield "join", _move(ring, keys, counter, ring.add)
        yield "leave", _move(ring, keys, counter, ring[3].leave)


def _move(ring: Ring, keys: list[str], counter: RowCounter, change: Callable[[], object]) -> Move:
    copies, streamed = _copies(ring, keys), _streamed(ring)
    counter.counts.clear()
    change()
    leftovers = [it.session.process.core.life.transfers.leftovers for it in ring]
    ring.advance(1)  # until all members know the last ring record
    ring.cluster.run_until(lambda: not any(it.partitions for it in leftovers), every=0.1)
    ring.advance(AFTERMATH_SECONDS)
    counts, rows = counter.counts.copy(), len(_copies(ring, keys) - copies)
    assert _stored_rows(ring) == len(copies), "all copies have arrived, and no leftover remains"
    cost = MoveCost(*(round(counts[name] / rows, 2) for name in MoveCost._fields))
    return Move(rows, (_streamed(ring) - streamed).total(), cost)


def _copies(ring: Ring, keys: Iterable[str]) -> set[tuple[str, str]]:
    return {(key, owner.name) for key in keys for owner in ring.owners(key)}


def _stored_rows(ring: Ring) -> int:
    first, end = partition_range(0)[0], partition_range(PARTITIONS - 1)[1]
    return sum(1 for it in ring for _ in it.session.process.engine.scan(first, end))


def _streamed(ring: Ring) -> Counter[str]:
    return Counter({it.name: it.session.process.state.counters["streamed_rows"] for it in ring})
