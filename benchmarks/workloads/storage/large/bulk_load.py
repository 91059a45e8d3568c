"""Bulk load: gives a member millions of rows, without its log and without compactions.

``build`` writes the sorted rows into SSTables once, and computes their Merkle trees on the way.
``load`` adds these files to a stopped member by hard links, so each further copy costs no space.
Both run in the revision that will read the files.
"""

from __future__ import annotations

import itertools
import random
import shutil
import struct
from array import array
from collections.abc import Iterator
from contextlib import closing
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

import cbor2
import rocksdict

from benchmarks.harness import stores
from benchmarks.harness.calls import VALUE_BYTES
from dynamokv.api.values import CBOR, encode_value
from dynamokv.limits import MiB
from dynamokv.merkle.tree import Tree
from dynamokv.ring.consistent_hashing import partition_shift, position_of
from dynamokv.runtime.startup.boot import remembered
from dynamokv.runtime.startup.opening import create_engine
from dynamokv.storage import rocksdb
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lsm.compaction.jobs import Format, Merge
from dynamokv.storage.lsm.compaction.run_job import random_salt
from dynamokv.storage.lsm.file_names import build_name
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.lsm.sstable.builder import TableBuilder
from dynamokv.storage.lsm.tree import TableMeta
from dynamokv.types import Actor
from dynamokv.wire.stored import keys as row_keys
from dynamokv.wire.stored import record as records

OPTIONS: Final = LSMOptions()
ROW_BYTES: Final = 1100
"""A row in a table, with its key and its vector clock."""

TABLE_BYTES: Final = {"lsm": OPTIONS.table_bytes, "rocksdb": 64 * MiB}
WRITER: Final = Actor(b"bulkload")
_POOL: Final = random.Random(0).randbytes(MiB + VALUE_BYTES)

Rows = list[tuple[bytes, bytes]]


def key_of(number: int) -> str:
    """Keys sort like their numbers."""
    return f"user:{number:012}"


def value_of(number: int) -> bytes:
    """A value that does not compress."""
    start = number * 7919 % MiB
    return _POOL[start : start + VALUE_BYTES]


def new_record(state: Any, value: bytes) -> bytes:
    """The record of a put at the present time of this member."""
    time, encoded = state.hybrid.tick(state.clock.wall_ms(), 0), encode_value(value, CBOR)
    return records.encode_over(None, WRITER, time, encoded, tombstone=False, expires_ms=0)


@dataclass(frozen=True, slots=True)
class Dataset:
    """A folder with SSTables, their catalog, and the empty member for whose ring they are."""

    folder: Path
    engine: str
    rows: int

    def settings(self, directory: Path) -> dict[str, Any]:
        """The default settings, for a member in this directory."""
        return {"data_dir": directory, "engine": self.engine, "durability": "fsync"}

    def build(self) -> None:
        """Write the folder, unless an earlier run has finished it."""
        if (self.folder / "catalog").exists():
            return
        shutil.rmtree(self.folder, ignore_errors=True)
        with stores.blocking_member(self.settings(self.folder / "founder")) as node:
            source = node._session.view(lambda runtime: SortedRows(runtime.state))
        write = _write_lsm if self.engine == "lsm" else _write_rocksdb
        names, runs = map("table-{}".format, itertools.count()), []
        for level, numbers in sorted_runs(self.engine, self.rows):
            rows, tables = source.rows(numbers), {}
            while part := list(itertools.islice(rows, TABLE_BYTES[self.engine] // ROW_BYTES)):
                name = next(names)
                tables[name] = write(self.folder / name, part)
            runs.append((level, tables))
        trees = list(zip(source.counts, map(Tree.encode, source.trees), strict=True))
        (self.folder / "catalog").write_bytes(cbor2.dumps((runs, trees)))

    def copy_founder(self, directory: Path) -> None:
        shutil.copytree(self.folder / "founder", directory)

    def load(self, directory: Path) -> None:
        """Add all rows to an empty member of the founder's ring, which has stopped cleanly."""
        runs, trees = cbor2.loads((self.folder / "catalog").read_bytes())
        engine: Any = create_engine(stores.node_config(self.settings(directory)), directory)
        with closing(engine):
            for level, tables in reversed(runs):
                links = [directory / build_name("bulk", at) for at in range(len(tables))]
                for link, name in zip(links, tables, strict=True):
                    link.hardlink_to(self.folder / name)
                if self.engine == "lsm":
                    merge = Merge((), level, keep_deletions=False, table_bytes=0)
                    built = [TableMeta(**fields) for fields in tables.values()]
                    engine.store.install_merge(merge, "bulk", built)
                else:  # RocksDB puts each run one level above the one before it.
                    options = rocksdict.IngestExternalFileOptions()
                    options.set_move_files(True)
                    engine._db.ingest_external_file(list(map(str, links)), options)
            # Version 2 of docs/formats/trees.md, which all compared revisions read.
            actor = remembered(engine, random.Random()).identity.actor
            saved = engine.scan(row_keys.TREE_ROWS, row_keys.END_OF_TREES)
            batch: dict[bytes, bytes | None] = {key: None for key, _ in saved}
            for partition, (count, tree) in enumerate(trees):
                head = struct.pack(">B8sQQI", 2, actor, count, 0, 0)
                batch[row_keys.tree_row(partition)] = head + tree
            engine.apply(list(batch.items()), sync=True)


def sorted_runs(engine: str, rows: int) -> list[tuple[int, range]]:
    """The level and the row numbers of each sorted run, newest first, as the engine's compactions
    leave them. Each run spans all partitions, and no compaction is due."""
    level_rows = OPTIONS.level_bytes // ROW_BYTES
    if engine == "lsm":  # Two flushed memtables, and levels that fill from the top.
        sizes = [(0, min(rows // 10, 10_000))] * 2
        sizes += [(n + 1, int(0.9 * level_rows * OPTIONS.level_ratio**n)) for n in range(6)]
    else:  # RocksDB derives the size of each level from the one below it.
        sizes = [(6, rows)]
        while sizes[0][1] > level_rows:
            sizes.insert(0, (sizes[0][0] - 1, sizes[0][1] // 12))
    runs, left = [], range(rows)
    for level, size in sizes:
        runs.append((level, left[:size]))
        left = left[size:]
    return [(level, numbers) for level, numbers in runs if numbers]


class SortedRows:
    """Generates rows as a member stores them, and adds them to each partition's tree and count."""

    def __init__(self, state: Any) -> None:
        self._topology = state.ring.topology
        self._record = new_record(state, value_of(0))
        self.trees = [Tree(state.trees.seed) for _ in range(self._topology.partitions)]
        self.counts = [0] * len(self.trees)

    def rows(self, numbers: range) -> Iterator[tuple[bytes, bytes]]:
        """The rows with these numbers, in key order."""
        seed, shift = self._topology.seed, partition_shift(len(self.trees))
        bucket, partitions = row_keys.name_of(b"", b""), [array("L") for _ in self.trees]
        for number in numbers:
            partitions[position_of(bucket + key_of(number).encode(), seed) >> shift].append(number)
        # The records differ only in their values, which a digest does not cover.
        (head, tail), digest = self._record.split(value_of(0)), records.digest(self._record)
        for partition, its_numbers in enumerate(partitions):
            prefix, tree = row_keys.row_key(partition, bucket), self.trees[partition]
            self.counts[partition] += len(its_numbers)
            for number in its_numbers:
                key = prefix + key_of(number).encode()
                tree.replace(key, 0, digest)
                yield key, head + value_of(number) + tail


def _write_lsm(path: Path, rows: Rows) -> dict[str, Any]:
    layout = Format(OPTIONS.block_bytes, OPTIONS.compression, OPTIONS.bloom_bits)
    with closing(RealFiles()) as files:
        builder = TableBuilder(
            files, path, layout, salt=random_salt(), inputs=(), first_sequence=0, last_sequence=0
        )
        builder.add(rows)
        return asdict(builder.finish())


def _write_rocksdb(path: Path, rows: Rows) -> None:
    options = rocksdict.Options(raw_mode=True)
    rocksdb.tuned(OPTIONS.cache_bytes, OPTIONS.memtable_bytes, OPTIONS.bloom_bits, None)(options)
    # RocksDB would try each block, and then store it uncompressed as well.
    options.set_compression_type(rocksdict.DBCompressionType.none())
    writer = rocksdict.SstFileWriter(options)
    writer.open(str(path))
    for key, value in rows:
        writer[key] = value
    writer.finish()
