"""Bulk load: gives a member millions of rows, without its log and without compactions.

``build`` writes the sorted rows into SSTables once, and computes their Merkle trees on the way.
``load`` adds these files to a stopped member by hard links, so each further copy costs no space.
"""

from __future__ import annotations

import itertools
import multiprocessing
import random
import shutil
import struct
from array import array
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from dataclasses import asdict, dataclass
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Final

import cbor2
import rocksdict
from xxhash import xxh3_64_intdigest, xxh3_128_intdigest

from benchmarks.harness import stores
from benchmarks.harness.calls import VALUE_BYTES
from dynamokv.api.serializers.values import CBOR, encode_value
from dynamokv.limits import MiB
from dynamokv.merkle.tree import FAN_OUT, LEAVES, SUM_BYTES, Tree
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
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

OPTIONS: Final = LSMOptions()
ROW_BYTES: Final = 1100
"""A row in a table, with its key and its vector clock."""

TABLE_BYTES: Final = {"lsm": OPTIONS.table_bytes, "rocksdb": 64 * MiB}
KEY: Final = "user:%012d"
"""Keys sort like their numbers."""

NAME: Final = row_keys.name_of(b"", KEY.encode())
VALUES: Final = 8191
"""The number of distinct values. It is large, so that those of one block rarely overlap."""

WRITER: Final = Actor(b"bulkload")
_POOL: Final = random.Random(0).randbytes(MiB + VALUE_BYTES)

Rows = list[tuple[bytes, bytes]]


def key_of(number: int) -> str:
    return KEY % number


def value_of(number: int) -> bytes:
    """A value that does not compress."""
    start = number % VALUES * 7919 % MiB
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
        names, runs = map("table-{}".format, itertools.count()), []
        write, step = partial(self._write_table, source), TABLE_BYTES[self.engine] // ROW_BYTES
        leaves, counts = [0] * (source.partitions * LEAVES), [0] * source.partitions
        with ProcessPoolExecutor(mp_context=multiprocessing.get_context("spawn")) as pool:
            for level, numbers in sorted_runs(self.engine, self.rows):
                ordered, tables = array("L"), {}
                for partition, its_numbers in enumerate(source.by_partition(numbers)):
                    ordered += its_numbers
                    counts[partition] += len(its_numbers)
                parts = {
                    next(names): ordered[at : at + step] for at in range(0, len(ordered), step)
                }
                each: Any = pool.map if len(parts) > 1 else map
                for name, (meta, sums) in zip(
                    parts, each(write, parts, parts.values()), strict=True
                ):
                    tables[name] = meta
                    for leaf, total in sums.items():
                        leaves[leaf] += total
                runs.append((level, tables))
        trees = list(zip(counts, source.trees(leaves), strict=True))
        (self.folder / "catalog").write_bytes(cbor2.dumps((runs, trees)))

    def _write_table(
        self, source: SortedRows, name: str, numbers: Sequence[int]
    ) -> tuple[object, dict[int, int]]:
        rows, sums = source.rows(numbers)
        write = _write_lsm if self.engine == "lsm" else _write_rocksdb
        return write(self.folder / name, rows), sums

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
            # Version 2 of docs/formats/trees.md, which needs no seal and no journal.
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
    if engine == "lsm":  # Two flushed memtables, and levels within their limits and targets.
        sizes = [(0, min(rows // 10, 10_000))] * 2
        ratio = OPTIONS.level_ratio
        deepest = next(n + 1 for n in range(6) if rows <= 0.9 * level_rows * ratio**n)
        sizes += [(n, rows // ratio ** (deepest - n)) for n in range(1, deepest + 1)]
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
    """Generates the rows and the Merkle trees that a member of one ring would store."""

    def __init__(self, state: Any) -> None:
        self.partitions: int = state.ring.topology.partitions
        self._ring_seed, self._tree_seed = state.ring.topology.seed, state.trees.seed
        self._record = new_record(state, value_of(0))

    def by_partition(self, numbers: Sequence[int]) -> list[array[int]]:
        seed, shift = self._ring_seed, partition_shift(self.partitions)
        found = [array("L") for _ in range(self.partitions)]
        for number in numbers:
            found[position_of(NAME % number, seed) >> shift].append(number)
        return found

    def rows(self, numbers: Sequence[int]) -> tuple[Rows, dict[int, int]]:
        """These rows in key order, and what they add to the leaves of all trees."""
        # The records differ only in their values, which a digest does not cover.
        digest, stored = records.digest(self._record).to_bytes(8), _all_records(self._record)
        rows, sums, seed = [], defaultdict[int, int](int), self._tree_seed
        for partition, its_numbers in enumerate(self.by_partition(numbers)):
            prefix, first = row_keys.row_key(partition, b""), partition * LEAVES
            for number in its_numbers:
                key = prefix + NAME % number
                rows.append((key, stored[number % VALUES]))
                # The sums of ``Tree.replace``, which would take longer than all else here.
                leaf = first + xxh3_64_intdigest(key, seed) % LEAVES
                sums[leaf] += xxh3_128_intdigest(digest + key, seed)
        return rows, sums

    def trees(self, leaves: list[int]) -> Iterator[bytes]:
        """The encoded tree of each partition, from the leaves of all."""
        sums = ((total % 2**128).to_bytes(SUM_BYTES) for total in leaves)
        for _ in range(self.partitions):
            tree = Tree(self._tree_seed)
            tree._leaves = [
                bytearray().join(itertools.islice(sums, FAN_OUT)) for _ in range(FAN_OUT)
            ]
            yield tree.encode()


@lru_cache(maxsize=1)
def _all_records(first: bytes) -> list[bytes]:
    head, tail = first.split(value_of(0))
    return [head + value_of(number) + tail for number in range(VALUES)]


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
