"""Row keys: the encoding of a bucket and a key for hashing, for messages, and for the store.

::

    name = bucket length u8 | bucket | key                  hashed, and sent by clients
           atomic keys: 128 + bucket length
    row  = partition u16 | keyspace u8 | name               used by stores and replicas

A *bucket* is a namespace of keys, and an *atomic* key is one that is written by Paxos.

A row key begins with its partition, so each partition is one contiguous key range in the store.
Partition numbers from 0x8000 up hold no data. The highest of these numbers are prefixes for the
node's own rows, which are never sent under these keys. The definitions below explain each kind::

    image    = 0xFFF9 | id of a snapshot, 8 bytes | row
    ballot   = 0xFFFA | partition u16
    copy     = 0xFFFB | partition u16
    horizon  = 0xFFFC | partition u16                       0xFFFF: the write watermark
    tree     = 0xFFFD | partition u16                       from 0x8000: their seal and journal
    hint     = 0xFFFE | node id of the target, 16 bytes | row
    the node = 0xFFFF | 0 u8 | a name, such as "identity", "topology" or "votes"
    marks    = 0xFFFF | 0 u8 | "marks" | node id of the other member, 16 bytes
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv import limits
from dynamokv.types import NODE_ID_BYTES, NodeId

KEYSPACE_DATA: Final = 1
"""The keyspace of client data. Numbers are append-only."""

ROW_PREFIX_BYTES: Final = 3
ROW_KEY_BYTES_MAX: Final = (
    ROW_PREFIX_BYTES + 1 + limits.BUCKET_NAME_BYTES_MAX + limits.KEY_BYTES_MAX
)

IMAGES: Final = b"\xff\xf9"
END_OF_IMAGES: Final = b"\xff\xfa"
SNAPSHOT_ID_BYTES: Final = 8
"""The *images*: copies of atomic rows as they were when a backup's snapshot began."""

BALLOTS: Final = b"\xff\xfa"
END_OF_BALLOTS: Final = b"\xff\xfb"
"""The Paxos ballots that this member has promised for atomic keys, one row for each partition."""

COPIES: Final = b"\xff\xfb"
END_OF_COPIES: Final = b"\xff\xfc"
"""One row for each partition. It names the move (the change of owners) during which this member has
copied the partition's data."""

HORIZONS: Final = b"\xff\xfc"
WATERMARK_ROW: Final = HORIZONS + b"\xff\xff"
"""One row for each partition with its *horizon*, the time below which its tombstones may be
collected. They are followed by the row of the *write watermark*: the time below which this member
has promised to create no write."""

TREE_ROWS: Final = b"\xff\xfd"
END_OF_TREES: Final = b"\xff\xfe"
"""The range of the saved Merkle trees: one row for each partition, and then the rows under the next
three constants."""

TREE_SEAL_ROW: Final = TREE_ROWS + b"\x80\x00"
JOURNAL_PAGES: Final = TREE_ROWS + b"\x80\x01"
JOURNAL_TAIL: Final = TREE_ROWS + b"\x80\x02"
"""The *journal* lists the changes since the trees were saved: in pages, and in a tail with one row
for each batch. The *seal* names the journal's start (``replica/saved_trees.py``)."""

HINTS: Final = b"\xff\xfe"
END_OF_HINTS: Final = b"\xff\xff"
"""The range of all hints. The hints for one target are a contiguous part of it."""

IDENTITY_ROW: Final = b"\xff\xff\x00identity"
TOPOLOGY_ROW: Final = b"\xff\xff\x00topology"
VOTES_ROW: Final = b"\xff\xff\x00votes"
DOUBT_ROW: Final = b"\xff\xff\x00doubt"
"""The partitions of which this member may have lost writes."""
LENDING_ROW: Final = b"\xff\xff\x00lending"
"""Present while other processes may cache records that this member has lent."""
LONG_LEASES_ROW: Final = b"\xff\xff\x00long leases"
"""Present while a read lease or a loan may be running that is longer than ``read_lease``."""
LEASE_SETTING_ROW: Final = b"\xff\xff\x00lease setting"
"""The longest ``read_lease`` under which a lease may be running, if that is above the default."""
SUCCESSOR_ROW: Final = b"\xff\xff\x00successor"
"""The addresses of the successor to which this member has given way. The successor is another ring,
or a copy of this member."""
UNCONFIRMED_ROW: Final = b"\xff\xff\x00unconfirmed"
"""After a start at a new address: the stored addresses that this member must not use yet, because
its directory may be a copy from another ring (``joining/remembered.py``)."""
FORMER_SEEDS_ROW: Final = b"\xff\xff\x00former seeds"
"""The seeds (configured addresses of the ring) at which members used to be. They show that the
settings name this ring, even if those members have moved."""
LAST_ADDRESS_ROW: Final = b"\xff\xff\x00last address"
"""The address that this member had before it was removed."""
HANDED_OVER_ROW: Final = b"\xff\xff\x00handed over"
"""Present if this member's leave has completed with no hints left."""
HAS_OWNED_ROW: Final = b"\xff\xff\x00has owned"
"""Present once this member has lost all its partitions, so that it does not start as a newcomer."""
ABANDONED_ROW: Final = b"\xff\xff\x00abandoned"
"""Present from the command ``abandon`` until all indexes and feeds are marked as outdated."""
ABANDONED_WRITES: Final = "writes"
"""The word in ``ABANDONED_ROW`` if the command has also given up the writes of a damaged log."""
RELEASES_ROW: Final = b"\xff\xff\x00releases"
"""The feature level that each other member has last announced."""

END_OF_DATA: Final = b"\x80\x00\x00"
"""All data rows, of every possible partition, are below this key."""

# Module constants, because they are used for every key of every message.
_BUCKET_MAX: Final = limits.BUCKET_NAME_BYTES_MAX
_KEY_MAX: Final = limits.KEY_BYTES_MAX
_ATOMIC: Final = 128  # is added to the first byte of an atomic key's name
_ORDINARY: Final = 0

LEASE_BUCKET: Final = "dynamokv.locks"
"""The atomic bucket of all locks and elections."""

_LEASES: Final = bytes((_ATOMIC + len(LEASE_BUCKET),)) + LEASE_BUCKET.encode()

INDEX_BUCKET: Final = b"dynamokv.indexes"
"""The atomic bucket with the entries of all secondary indexes."""

CATALOG_BUCKET: Final = b"dynamokv.catalog"
"""The atomic bucket with the definitions of stored indexes and feeds: one key for each bucket."""

BUILD_BUCKET: Final = b"dynamokv.builds"
"""The atomic bucket of the checkpoints of indexes that are being built."""

RECEIPT_BUCKET: Final = b"dynamokv.requests"
"""The atomic bucket of the receipts of writes with a ``request`` id."""

FEED_BUCKET: Final = b"dynamokv.feeds"
"""The atomic bucket with the queues of all feeds."""

_FEEDS: Final = bytes((_ATOMIC + len(FEED_BUCKET),)) + FEED_BUCKET
_RECEIPTS: Final = bytes((_ATOMIC + len(RECEIPT_BUCKET),)) + RECEIPT_BUCKET
_TRANSIENT: Final = (_LEASES, _RECEIPTS, _FEEDS)

BARRIER_BUCKET: Final = b"dynamokv.barriers"
"""The bucket for *barriers*: deletes whose acknowledgement proves that earlier writes are durable
(``protocol/coordinator/lost_write.py``). The bucket never holds a value."""

_BARRIERS: Final = bytes((len(BARRIER_BUCKET),)) + BARRIER_BUCKET


def _lengths(*kinds: int, prefix_bytes: int = 0) -> list[range]:
    """A table for quick validation. For each first byte of a name, it has the valid lengths of such
    a name, plus ``prefix_bytes``. The first byte is the bucket's length plus one of ``kinds``."""
    lengths = [range(0)] * 256
    for kind in kinds:
        for bucket_bytes in range(_BUCKET_MAX + 1):
            shortest = prefix_bytes + 1 + bucket_bytes + 1  # with the first byte and a 1-byte key
            lengths[kind + bucket_bytes] = range(shortest, shortest + _KEY_MAX)
    return lengths


_NAME_LENGTHS: Final = _lengths(_ORDINARY)
_ATOMIC_NAME_LENGTHS: Final = _lengths(_ATOMIC)
_ROW_LENGTHS: Final = _lengths(_ORDINARY, _ATOMIC, prefix_bytes=ROW_PREFIX_BYTES)
_ATOMIC_ROW_LENGTHS: Final = _lengths(_ATOMIC, prefix_bytes=ROW_PREFIX_BYTES)


def name_of(bucket: bytes, key: bytes) -> bytes:
    """The name of a key in a bucket; the default bucket is ``b""``."""
    return bytes((len(bucket),)) + bucket + key


def atomic_name(bucket: bytes, key: bytes) -> bytes:
    return bytes((_ATOMIC + len(bucket),)) + bucket + key


def split_name(name: bytes) -> tuple[bytes, bytes]:
    """The bucket and the key of an ordinary or an atomic name."""
    end = 1 + name[0] % _ATOMIC
    return name[1:end], name[end:]


def bucket_prefix(row: bytes) -> bytes:
    """The part of a data row's key that all keys of its bucket share in that partition. A row key
    that is too short to name a bucket is returned as it is."""
    length = row[ROW_PREFIX_BYTES] % _ATOMIC if len(row) > ROW_PREFIX_BYTES else 0
    return row[: ROW_PREFIX_BYTES + 1 + length]


def row_key(partition: int, name: bytes) -> bytes:
    return partition.to_bytes(2) + b"\x01" + name


def partition_range(partition: int) -> tuple[bytes, bytes]:
    """The key range of a partition: first key, and end (exclusive)."""
    return partition.to_bytes(2) + b"\x00", (partition + 1).to_bytes(2) + b"\x00"


def ordinary_range(partition: int) -> tuple[bytes, bytes]:
    """The range of a partition's ordinary keys. Its atomic keys follow."""
    return row_key(partition, b""), row_key(partition, bytes((_ATOMIC,)))


def prefix_range(partition: int, prefix: bytes) -> tuple[bytes, bytes]:
    """The range of the data rows in a partition whose names begin with this prefix."""
    first = row_key(partition, prefix)
    return first, end_of_prefix(first)


def end_of_prefix(prefix: bytes) -> bytes:
    """The first key after all those with this prefix; empty if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem and stem[:-1] + bytes((stem[-1] + 1,))


def partition_of(row: bytes) -> int:
    """The partition of a data row, or of any key with such a prefix."""
    return row[0] << 8 | row[1]


def tree_row(partition: int) -> bytes:
    """The row key of a partition's saved Merkle tree."""
    return TREE_ROWS + partition.to_bytes(2)


def hint_row(target: NodeId, row: bytes) -> bytes:
    """The row key of the hint that ``target`` missed a write of ``row``."""
    return HINTS + target + row


def split_hint_row(key: bytes) -> tuple[NodeId, bytes]:
    """The target and the missed row of a hint's key."""
    end = len(HINTS) + NODE_ID_BYTES
    return NodeId(key[len(HINTS) : end]), key[end:]


def marks_row(peer: NodeId) -> bytes:
    """The row key of the *marks* for a peer: the highest counters that this member has told the
    peer, and has heard from it. They reveal a member whose disk is an old copy."""
    return b"\xff\xff\x00marks" + peer


def ballot_row(partition: int) -> bytes:
    """The row key of a partition's promised ballot."""
    return BALLOTS + partition.to_bytes(2)


def horizon_row(partition: int) -> bytes:
    return HORIZONS + partition.to_bytes(2)


def copy_row(partition: int) -> bytes:
    """The key of the row that names the move in which this member has copied a partition."""
    return COPIES + partition.to_bytes(2)


def is_name(name: bytes) -> bool:
    """Whether these bytes are a valid name, with bucket and key within their limits."""
    return len(name) in _NAME_LENGTHS[name[0]] if name else False


def is_any_name(name: bytes) -> bool:
    """Whether this is the name of an ordinary or of an atomic key."""
    return is_name(name) or is_atomic_name(name)


def is_atomic_name(name: bytes) -> bool:
    """Whether these bytes are a valid name of an atomic key."""
    return len(name) in _ATOMIC_NAME_LENGTHS[name[0]] if name else False


def is_lease_name(name: bytes) -> bool:
    """Whether this is the name of a lock or an election."""
    return name.startswith(_LEASES)


def is_lock_row(key: bytes) -> bool:
    """Whether this is the key of the row of a lock or an election."""
    return key.startswith(_LEASES, ROW_PREFIX_BYTES)


def is_receipt_row(key: bytes) -> bool:
    """Whether this is the key of the row of a receipt."""
    return key.startswith(_RECEIPTS, ROW_PREFIX_BYTES)


def is_feed_row(key: bytes) -> bool:
    """Whether this is the key of a row of a feed."""
    return key.startswith(_FEEDS, ROW_PREFIX_BYTES)


def is_transient_name(name: bytes) -> bool:
    """Whether this is the name of a lock, an election, a receipt or a key of a feed. They are no
    data of the application, so lists of buckets, backups and exports leave them out."""
    return name.startswith(_TRANSIENT)


def is_transient_row(key: bytes) -> bool:
    """``is_transient_name`` for the key of a row."""
    return key.startswith(_TRANSIENT, ROW_PREFIX_BYTES)


def is_barrier_row(key: bytes) -> bool:
    return key.startswith(_BARRIERS, ROW_PREFIX_BYTES)


def is_atomic_row(key: bytes) -> bool:
    """Whether these bytes are a valid key of an atomic key's row."""
    try:
        fits = len(key) in _ATOMIC_ROW_LENGTHS[key[ROW_PREFIX_BYTES]]
    except IndexError:
        return False
    return fits and key[2] == KEYSPACE_DATA and key < END_OF_DATA


def is_data_row(key: bytes) -> bool:
    """Whether these bytes are a valid key of a data row."""
    try:
        fits = len(key) in _ROW_LENGTHS[key[ROW_PREFIX_BYTES]]
    except IndexError:
        return False
    return fits and key[2] == KEYSPACE_DATA and key < END_OF_DATA


def are_data_rows(keys: Iterable[bytes]) -> bool:
    """Whether all of these are valid keys of data rows."""
    return all(map(is_data_row, keys))
