"""Messages by which a backup or an export reads a ring page by page.

A *fingerprint* identifies all that a partition holds: the versions of its keys, with their expiry
times, and its tombstones. It is a keyed hash of the root of the partition's Merkle tree.

A caller sends a ``ReadPage`` to a member, which coordinates the read. Rows are ordered by
partition, and then by name. Each answer says where the next page begins.
"""

from __future__ import annotations

from enum import IntEnum
from hashlib import blake2b
from typing import Annotated, Final

from dynamokv.records.keys import partition_of
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import Cursor, Duration, Label, PartitionNumber, Position, RowKeys

FINGERPRINT_BYTES: Final = 16

UNKNOWN: Final = b""
"""Stands for a fingerprint that cannot be given now: the owners differ or were not compared, or the
partition is being written or cleared."""


class Content(IntEnum):
    """What a page is to show. Append only."""

    FINGERPRINTS = 1
    """No rows, and only the fingerprints that a quorum of the owners has confirmed."""

    HEADS = 2
    """Rows without their values."""

    RECORDS = 3
    """Rows with their values."""

    UNANIMOUS = 4
    """For the build of an index: the merged rows of all owners, not only of a quorum. A row has its
    values only if the coordinator is an owner, and its own copy equals the merge. The answer is
    always a ``Page``."""


_ContentNumber = Annotated[int, Bounds(min(Content).value, max(Content).value)]


@message(80, Trait.DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class ReadPage(NamedTuple):
    """Asks for the next rows of a range of partitions.

    If a quorum of the owners has equal copies, the coordinator reads its own, and answers with a
    ``Page``. Otherwise it merges the rows of a quorum without their values, and answers with
    ``Scanned``. For ``FINGERPRINTS`` and ``UNANIMOUS``, differing copies also yield a ``Page``.

    Attributes:
        start: the row key at which the page begins, inclusive. Its first two bytes are a partition.
        until: the partition before which the range ends, exclusive.
        prefix: only rows whose names begin with this are shown.
        content: a ``Content``.
    """

    id: int
    version: int
    budget_ms: Duration
    start: Position
    until: PartitionNumber
    prefix: Cursor
    content: _ContentNumber

    @property
    def names(self) -> tuple[bytes, ...]:
        """It names no keys, unlike the other requests of applications."""
        return ()

    @property
    def partitions(self) -> tuple[int]:
        """The partitions on whose owners sender and receiver must agree: only the first. So a
        client with an outdated topology is told to fetch the new one. Otherwise it would go on
        asking a former owner, which has no copy to read values from, and can only merge the owners'
        keys."""
        return (partition_of(self.start),)


@message(81, Trait.CALL_ANSWER)
class Page(NamedTuple):
    """The answer to a ``ReadPage``: the first rows of its range, in order.

    Attributes:
        following: the ``start`` of the next page. After the last page, it is the beginning of the
            partition ``until``.
        keys, records: the row keys, and the record of each, with or without its values.
        content: the ``Content`` that was asked for.
        fingerprints: one for each partition that the page covers, wholly or in part, beginning with
            that of ``start``. They describe the state that the rows show. Empty for ``UNANIMOUS``.
        busy: the member has throttled its background work, because gets and puts are slow.
    """

    id: int
    following: Position
    keys: RowKeys
    records: Parallel[list[bytes]]
    content: _ContentNumber
    fingerprints: list[Label]
    busy: bool


def fingerprint_of(root: bytes, context_key: bytes) -> bytes:
    """The fingerprint for this Merkle root, keyed by the ring's secret ``context_key``. The root
    itself would help a client to guess the secret seed of the trees."""
    return blake2b(root, digest_size=FINGERPRINT_BYTES, key=context_key, person=b"root").digest()
