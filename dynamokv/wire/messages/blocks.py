"""Streams: the messages by which the next owner of a moving partition gets its first copy in bulk,
and the encoding of the blocks that they carry.

A *block* holds the rows of a key range, in key order. Helper processes encode and decode it, and
members pass it on as bytes::

    data = checksum u64 | CBOR [start, following, keys, records]

In a request, ``id`` is the number that the answer repeats, and ``version`` says how new the
sender's topology is. A ``Position`` and a ``Cursor`` are both places in the order of the row keys,
but only a ``Cursor`` may be empty. ``@message`` takes the number that identifies a message on the
wire, and flags that say how nodes treat it (``Trait``).

Rules:
    - The checksum is made where the rows are read, and checked where their table is built. It
      covers the range too, so a block cannot pass for another one.
    - Each key and each record is validated like those of any other message.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import lt
from typing import Final

from xxhash import xxh3_64_digest

from dynamokv.records.keys import are_data_rows
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import codec
from dynamokv.wire.declaration import Parallel, Trait, message
from dynamokv.wire.fields import Cursor, PartitionNumber, Position, RowKeys

_CHECKSUM_BYTES: Final = 8


@message(76, Trait.ANSWERED_AT_CLOSE)
class AskStreams(NamedTuple):
    """Ask an owner which partitions it would send as streams."""

    id: int
    version: int


@message(77)
class StreamsOffered(NamedTuple):
    """Answers ``AskStreams`` with the partitions that are large enough for a stream; none if the
    store cannot make blocks."""

    id: int
    partitions: list[int]


@message(78, Trait.ANSWERED_AT_CLOSE)
class FetchBlock(NamedTuple):
    """Ask for about ``size_bytes`` of a partition's rows, from the key ``start`` on."""

    id: int
    version: int
    partition: PartitionNumber
    start: Position
    size_bytes: int


@message(79)
class BlockFetched(NamedTuple):
    """Answers ``FetchBlock``. ``data`` is the block of the rows before the key ``following``, where
    the next block starts or the partition ends. If ``data`` is empty, the sender is still copying
    the partition itself, and has to be asked again."""

    id: int
    following: Position
    data: bytes


@message(82, Trait.COMPARISON)
class FetchChanges(NamedTuple):
    """Ask for the rows of these partitions that were written since their first block was read, from
    the key ``start`` on."""

    id: int
    version: int
    partitions: list[int]
    start: Cursor


@message(83)
class ChangesFetched(NamedTuple):
    """Answers ``FetchChanges`` with the first of those rows. ``following`` is the key of the next
    one; empty if there is none."""

    id: int
    following: Cursor
    keys: RowKeys
    records: Parallel[list[bytes]]


@message(148)
class SourceCopied(NamedTuple):
    """A new owner tells a member from which it has copied these partitions that the copy is
    complete and on its disk. For each partition, it has all that the receiver held at some moment
    when the partition had the version in ``versions``. This message is not answered."""

    partitions: list[int]
    versions: Parallel[list[int]]


class Block(NamedTuple):
    """The encoded rows with start <= key < following."""

    start: bytes
    following: bytes
    data: bytes


class BlockSummary(NamedTuple):
    """What the receiver of a block has to know of its rows, without looking at them."""

    tree: bytes
    """The encoded Merkle tree of the rows."""
    rows: int
    passing: int
    """The number of rows that are tombstones, or have an expiry time."""
    latest: int
    """The latest timestamp in the contexts (version vectors) of the rows."""
    has_own: bool
    """Whether the context of some row names the receiver's actor, the id under which it writes."""
    buckets: bytes
    """The encoded ``BucketCounts`` of the rows."""


def encode_block(
    rows: Iterable[tuple[bytes, bytes | None]], start: bytes, end: bytes, size_bytes: int
) -> Block:
    """The first rows of a range, until they fill ``size_bytes``. Deleted rows are left out."""
    keys: list[bytes] = []
    found: list[bytes] = []
    for key, record in rows:
        if keys and size_bytes <= 0:
            end = key
            break
        if record is not None:
            keys.append(key)
            found.append(record)
            size_bytes -= len(key) + len(record)
    body = codec.encode([start, end, keys, found])
    return Block(start, end, xxh3_64_digest(body) + body)


def decode_block(block: Block) -> tuple[list[bytes], list[bytes]]:
    """The keys of a block, and their records, which the caller has to validate.

    Raises:
        ValueError: the block is damaged, or is not that of its range.
    """
    body = block.data[_CHECKSUM_BYTES:]
    if xxh3_64_digest(body) != block.data[:_CHECKSUM_BYTES]:
        raise ValueError("a block of a stream fails its checksum")
    match codec.decode(body):
        case [block.start, block.following, list(keys), list(found)] if len(keys) == len(found):
            # The keys must ascend, from ``start`` on, and stay below ``following``.
            ends = [*keys, block.following]
            are_bytes = {bytes}.issuperset(map(type, keys + found))
            is_sorted = are_bytes and block.start <= ends[0] and all(map(lt, keys, ends[1:]))
            if is_sorted and are_data_rows(keys):
                return keys, found
    raise ValueError("a block of a stream does not hold the sorted rows of its range")
