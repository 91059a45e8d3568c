"""Messages by which a backup or an export reads a ring page by page.

A *fingerprint* identifies all that a partition holds: the versions of its keys, with their expiry
times, and its tombstones. It is a keyed hash of the root of the partition's Merkle tree.

Rules: those of ``wire.messages.polls``. A member without ``Feature.PAGES`` gets a ``Scan`` in
place of a ``ReadPage``.
"""

from __future__ import annotations

from enum import IntEnum
from hashlib import blake2b
from typing import Annotated, Final, TypeAlias

from dynamokv.records.keys import partition_of
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import Cursor, Duration, Label, PartitionNumber, Position, RowKeys

FINGERPRINT_BYTES: Final = 16

UNKNOWN: Final = b""
"""In place of a fingerprint."""


class Content(IntEnum):
    """What a page is to show. Append only."""

    FINGERPRINTS = 1
    """No rows, and only the fingerprints that a quorum of the owners has confirmed."""

    HEADS = 2
    """Rows without their values."""

    RECORDS = 3
    """Rows with their values."""

    UNANIMOUS = 4
    """The merged rows of all owners, with the values that they all have, as far as the coordinator
    is one of them. The answer is always a ``Page``. Needs ``Feature.RELEASE_0_8``."""


_ContentNumber: TypeAlias = Annotated[int, Bounds(min(Content).value, max(Content).value)]


@message(80, Trait.DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class ReadPage(NamedTuple):
    """A ``Scan`` that asks for more. It is answered by ``Page`` if a quorum of the owners has equal
    copies, and otherwise by ``Scanned``, as that scan would be."""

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
        """Sender and receiver must agree on the owners of the first partition. Otherwise a client
        would go on asking a former owner, which can only merge."""
        return (partition_of(self.start),)


@message(81, Trait.CALL_ANSWER)
class Page(NamedTuple):
    """``Scanned``, with the ``content`` that was asked for.

    ``fingerprints`` are those of the partitions from that of ``start`` on, in the state that the
    rows show. ``busy``: the member has lowered its background rate, because requests suffer.
    """

    id: int
    following: Position
    keys: RowKeys
    records: Parallel[list[bytes]]
    content: _ContentNumber
    fingerprints: list[Label]
    busy: bool


def fingerprint_of(root: bytes, context_key: bytes) -> bytes:
    """The fingerprint for this root. The root itself would help a client to guess the secret seed
    of the trees."""
    return blake2b(root, digest_size=FINGERPRINT_BYTES, key=context_key, person=b"root").digest()
