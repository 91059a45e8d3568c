"""SSTable verification, for a periodic check of the files: finds damage before a read meets it.

A table consists of *pieces*, each with a checksum: blocks of rows, the index, the Bloom filter and
the properties (metadata such as the number of rows). Checksums find damage by the disk, but not a
table that was written wrongly. So the pieces are also compared with each other, and with the
table's entry in the manifest.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from operator import itemgetter, lt
from typing import Final

from xxhash import xxh3_128

from dynamokv.errors import CorruptionError
from dynamokv.limits import ROW_HEAD_BYTES, MiB
from dynamokv.storage.lsm.cache import Cache
from dynamokv.storage.lsm.sstable import bloom_filter
from dynamokv.storage.lsm.sstable.block import check_block
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.format import BlockIndex, Properties
from dynamokv.storage.lsm.sstable.heads import HeadReader, read_head_layout
from dynamokv.storage.lsm.sstable.parts import TableParts
from dynamokv.storage.lsm.tree import Range, TableMeta
from dynamokv.util.classes import NamedTuple

READ_BYTES: Final = 1 * MiB
"""Bytes per read while the digest is computed."""

_key_of = itemgetter(0)
_value_of = itemgetter(1)


class BadPiece(NamedTuple):
    """A fault in an SSTable, and the keys that it affects."""

    start: bytes
    end: bytes
    """All affected keys have start <= key < end."""
    reason: str


def verify(file: TableFile, meta: TableMeta) -> list[BadPiece]:
    """All faults that can be found; empty for a valid table."""
    return [BadPiece(*keys, reason) for keys, reason in _findings(file, meta)]


def _findings(file: TableFile, meta: TableMeta) -> Iterator[tuple[Range, str]]:
    if file.fault:
        yield file.keys, file.fault
        return
    try:
        if _digest(file) != meta.digest:
            yield file.keys, "the SSTable's digest differs from the digest in the manifest"
    except TableDamaged as damage:
        # Go on: the checks below show which pieces the disk has lost.
        yield file.keys, damage.reason
    try:
        index = file.read_index()
    except TableDamaged as damage:
        yield file.keys, damage.reason
        return
    if not _parts_agree(file, index):
        yield file.keys, "the parts of the SSTable's index do not match the whole index"
    # If the Bloom filter cannot be read, the blocks are checked against one that accepts every key.
    words: Sequence[int] = bloom_filter.OPEN
    try:
        words = file.read_filter()
    except TableDamaged as damage:
        yield file.keys, damage.reason
    counts = _Counts()
    # A table may keep separate copies of the first bytes of its large values, the *heads*.
    layout = read_head_layout(file)
    heads = HeadReader(file, layout, Cache(0)) if layout else None
    for block in range(len(index.last_keys)):
        try:
            _check_block(file, index, block, words, heads, counts)
        except TableDamaged as damage:
            yield (damage.start, damage.end), damage.reason
        except CorruptionError as error:
            yield file.block_keys(index, block), f"block {block}: {error}"
    if not counts.bad:
        yield from _check_counts(file, meta, counts)


@dataclass(slots=True)
class _Counts:
    """Totals of the valid blocks so far. ``bad`` counts the blocks that failed a check."""

    rows: int = 0
    deletions: int = 0
    blocks: int = 0
    raw_bytes: int = 0
    bad: int = 0
    first_key: bytes | None = None


def _digest(file: TableFile) -> bytes:
    digest = xxh3_128()
    for offset in range(0, file.size_bytes, READ_BYTES):
        digest.update(file.read_at(offset, READ_BYTES))
    return digest.digest()


def _parts_agree(file: TableFile, index: BlockIndex) -> bool:
    """Compare the index with its second copy, which a large table keeps in small *parts*. Damaged
    parts are not reported here. They are stored among the table's properties, so the checksum of
    the properties finds that damage."""
    at = 0
    for part in TableParts(file, Cache(0)).slices(b""):
        end = at + len(part.last_keys)
        if part.last_keys != index.last_keys[at:end] or part.offsets != index.offsets[at : end + 1]:
            return False
        at = end
    return True


def _check_block(
    file: TableFile,
    index: BlockIndex,
    block: int,
    words: Sequence[int],
    heads: HeadReader | None,
    counts: _Counts,
) -> None:
    """Check a block against index, filter and heads, and add it to ``counts``."""
    counts.bad += 1  # taken back if no check raises
    raw = file.read_block(index, block)
    rows, tags = check_block(raw)
    keys = list(map(_key_of, rows))
    start, end = file.block_keys(index, block)
    # ``end`` is exclusive: it is the block's last key in the index, followed by a zero byte.
    if keys[0] < start or keys[-1] + b"\0" != end:
        raise CorruptionError("the block's keys do not match the SSTable's index")
    if not all(map(lt, keys, islice(keys, 1, None))):
        raise CorruptionError("the block's keys are not in ascending order")
    hashes = list(map(bloom_filter.key_hash, keys))
    if tags != bytes([hash & 0xFF for hash in hashes]):
        raise CorruptionError("the block's hash tags do not match its keys")
    masks = bloom_filter.masks()
    size = len(words)
    # The filter is stored inverted: a key is absent if its word has any bit of the key's mask set.
    if any(words[hash % size] & masks[hash >> bloom_filter.MASK_SHIFT] for hash in hashes):
        raise CorruptionError("the Bloom filter reports a key of the block as absent")
    place = index.offsets[block : block + 2]
    if heads and heads.has_head(*place):
        # Only a block of one row may have a head. A damaged head is read as ``None``, and is not
        # reported here, because the heads are stored among the table's properties, whose checksum
        # is checked later.
        head = (rows[0][1] or b"")[:ROW_HEAD_BYTES]
        if len(rows) > 1 or not head or heads.head(*place) not in (head, None):
            raise CorruptionError("the block does not match the SSTable's copy of its first bytes")
    counts.bad -= 1
    counts.rows += len(rows)
    counts.deletions += list(map(_value_of, rows)).count(None)
    counts.blocks += 1
    counts.raw_bytes += len(raw)
    if counts.first_key is None:
        counts.first_key = keys[0]


def _check_counts(file: TableFile, meta: TableMeta, counts: _Counts) -> Iterator[tuple[Range, str]]:
    """Compare manifest, properties and blocks. All blocks must be readable."""
    try:
        properties = file.read_properties()
    except TableDamaged as damage:
        yield file.keys, damage.reason
        return
    counted = (counts.rows, counts.deletions, counts.first_key)
    if counted != (meta.rows, meta.deletions, meta.first_key):
        yield file.keys, "the row count in the manifest differs from the SSTable's blocks"
    blocks_agree = counts.blocks == properties.blocks and counts.raw_bytes == properties.raw_bytes
    if not (_agree(properties, meta) and blocks_agree):
        yield file.keys, "the SSTable's properties do not match its entry in the manifest"


def _agree(properties: Properties, meta: TableMeta) -> bool:
    return all(
        getattr(properties, name) == getattr(meta, name)
        for name in (
            "rows",
            "deletions",
            "first_key",
            "last_key",
            "first_sequence",
            "last_sequence",
        )
    )
