"""The two background jobs of a *stream*, which moves a partition between members in bulk.

The sender reads a key range as a *block* of rows (``export``). The receiver validates each block
(``check``), before it writes the rows as an SSTable.

Other jobs treat a row's value as opaque bytes. These two know that it is a *record*: the versions
of a key, with their vector clock. They look at each row anyway, so they also do what the event loop
would otherwise have to: validate the records, and hash their Merkle trees.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import chain
from typing import Final

from dynamokv.limits import KiB
from dynamokv.merkle.tree import Tree
from dynamokv.ports import Row
from dynamokv.records import record as records
from dynamokv.records.bucket_counts import BucketCounts
from dynamokv.storage.lsm.compaction.jobs import Export, Ingest
from dynamokv.storage.lsm.compaction.merge import merge
from dynamokv.storage.lsm.sstable.table import LargeValues, Table, loaded
from dynamokv.storage.lsm.tree import TableMeta
from dynamokv.wire.messages.blocks import Block, BlockSummary, decode_block, encode_block

SLICE_BYTES: Final = 128 * KiB
"""Memory for read-ahead. What is read beyond the end of a block is read again for the next one."""


def export(job: Export, open_table: Callable[[TableMeta], Table]) -> Block:
    """The block of an ``Export``. Raises as a ``Table`` does."""

    def rows_of(run: Sequence[TableMeta]) -> Iterator[list[Row]]:
        for meta in run:
            # Large values are read only by ``loaded``, after the merge. So the table stays open.
            table = opened.enter_context(closing(open_table(meta)))
            yield from table.rows(job.start, job.end, LargeValues.DEFERRED)

    # The job has the rows of the memtables, where ``None`` stands for a delete. These rows are
    # newer than those in ``job.runs``, the sorted runs of SSTables. So they come first in the list
    # for ``merge``, which expects the newest run first.
    in_memtables = dict(zip(job.keys, job.values, strict=True)) | dict.fromkeys(job.deleted)
    newest: list[Row] = sorted(in_memtables.items())
    with ExitStack() as opened:
        runs = [iter([newest] if newest else []), *map(rows_of, job.runs)]
        rows = loaded(chain.from_iterable(merge(runs, SLICE_BYTES)))
        return encode_block(rows, job.start, job.end, job.size_bytes)


def check(job: Ingest, block: Block) -> tuple[list[Row], BlockSummary]:
    """The rows of a block, and a summary of them, such as their Merkle tree and their counts.

    Raises:
        ValueError: the block is damaged, or a record is malformed.
    """
    keys, values = decode_block(block)
    tree = Tree(job.tree_seed)
    buckets = BucketCounts()
    latest = 0  # the highest timestamp in any vector clock
    has_own = False  # whether any vector clock names the receiver
    for key, record in zip(keys, values, strict=True):
        context = records.check(record)
        latest = max(latest, *context.values(), 0)
        has_own |= job.actor in context
        kind, digest = records.kind_and_digest(record)
        tree.replace(key, 0, digest)  # 0: the key had no digest before
        buckets.replace(key, records.NO_ROW, kind)
    summary = BlockSummary(
        tree=tree.encode(),
        rows=len(keys),
        passing=sum(map(records.is_passing, values)),  # tombstones, and values that expire
        latest=latest,
        has_own=has_own,
        buckets=buckets.encode(),
    )
    return list(zip(keys, values, strict=True)), summary
