"""Salvage: reads what is left of a damaged SSTable.

A table is a sequence of *pieces*, each with a checksum and a length: first the blocks of rows, then
the index and other metadata. The index tells which keys a damaged block held. Without an index, the
pieces are read one after the other, each by its own length field. If a length leads to no valid
piece, the rest of the table is lost.
"""

from __future__ import annotations

from collections.abc import Iterator

from dynamokv.ports import Row
from dynamokv.storage.lsm.framing import HEADER_BYTES
from dynamokv.storage.lsm.sstable.block import decode_block
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.format import (
    PIECE_HEADER_BYTES,
    BlockIndex,
    PieceKind,
    piece_bytes,
)
from dynamokv.storage.lsm.tree import LostRange


def salvage(file: TableFile) -> Iterator[list[Row] | LostRange]:
    """Rows of valid blocks, and key ranges of damaged ones, in key order."""
    try:
        index = file.read_index()
    except TableDamaged as damage:
        yield from _walk(file, damage.reason)
    else:
        yield from _by_index(file, index)


def _by_index(file: TableFile, index: BlockIndex) -> Iterator[list[Row] | LostRange]:
    for block in range(len(index.last_keys)):
        try:
            yield decode_block(file.read_block(index, block))
        except TableDamaged as damage:
            yield LostRange(file.name, damage.start, damage.end, damage.reason)


def _walk(file: TableFile, reason: str) -> Iterator[list[Row] | LostRange]:
    """Read a table without its index. ``reason``: why the index is unreadable."""
    # Every key below ``accounted_to`` was yielded, is lost, or never existed. A series of damaged
    # blocks becomes one lost range, which ends at the first key of the next valid block.
    accounted_to, end = file.keys  # the table's key range, whose end is exclusive
    offset = HEADER_BYTES
    is_in_damage = False
    while accounted_to < end and (size := _size_at(file, offset)):
        try:
            rows = decode_block(file.read_piece(offset, offset + size, PieceKind.BLOCK))
        except TableDamaged as damage:
            if not is_in_damage:
                reason = damage.reason
            is_in_damage = True
        else:
            (first_key, _), (last_key, _) = rows[0], rows[-1]
            if is_in_damage:
                yield LostRange(file.name, accounted_to, first_key, reason)
                is_in_damage = False
            yield rows
            accounted_to = last_key + b"\0"
        offset += size
    if accounted_to < end:
        yield LostRange(file.name, accounted_to, end, reason)


def _size_at(file: TableFile, offset: int) -> int:
    """Size of the piece at this offset, from its own length field; 0 if that is invalid."""
    try:
        head = file.read_at(offset, PIECE_HEADER_BYTES)  # only the piece's header
    except TableDamaged:
        return 0
    size = piece_bytes(head) if len(head) == PIECE_HEADER_BYTES else 0
    return size if offset + size <= file.size_bytes else 0
