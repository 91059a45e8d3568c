"""Messages of the Merkle tree exchange between two owners of a partition.

A tree has a root, 32 branches, and 32 leaves in each branch. Each has a hash, called a *sum*. The
*initiating side* asks, and narrows a difference down from the root to single keys. An answer
repeats the ``id`` of its question. ``version`` is the asker's version of the ring.

A *cursor* is a key, or ``EDGE``. At the start of a range ``EDGE`` means the first key of the
partition, and at its end the position after the last key.

``@message`` gives each type its number on the wire, and its traits. A message with the trait
``NEEDS_STORED_TOPOLOGY`` or ``COMPARISON`` waits until the receiver has stored the asker's ring.
The annotations say how a received field is validated: a ``Parallel`` list has as many items as the
list before it, a ``ParallelOrEmpty`` list may also have none, and a ``Bulk`` is an integer that
counts towards the size of its message.
"""

from __future__ import annotations

from typing import Annotated, Final

from dynamokv.merkle.tree import BRANCH_BYTES, FAN_OUT, LEAVES, SUM_BYTES
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, ParallelOrEmpty, Trait, message
from dynamokv.wire.fields import Bulk, Cursor, Position, RowKeys, exactly

EDGE: Final = b""


_Leaf = Annotated[int, Bounds(most=LEAVES - 1)]


def _has_whole_branches(sums: bytes) -> bool:
    return len(sums) % BRANCH_BYTES == 0


@message(46, Trait.NEEDS_STORED_TOPOLOGY)
class CompareRoots(NamedTuple):
    """Compares the roots of many partitions at once: ``roots`` has the asker's, one for each
    partition. Answered by ``SameRoots``."""

    id: int
    version: int
    partitions: list[int]
    roots: ParallelOrEmpty[list[bytes]]


@message(47)
class SameRoots(NamedTuple):
    """The partitions whose roots are equal."""

    id: int
    partitions: list[int]


@message(28, Trait.COMPARISON)
class CompareRoot(NamedTuple):
    """Compares the roots. Answered by ``Differing`` without leaves if they are equal, else by
    ``Branches``."""

    id: int
    version: int
    partition: int
    root: Annotated[bytes, exactly(SUM_BYTES)]


@message(29)
class Branches(NamedTuple):
    """The roots differ. ``sums`` are the hashes of the answering side's branches."""

    id: int
    sums: Annotated[bytes, Bounds(BRANCH_BYTES, BRANCH_BYTES)]


@message(30, Trait.COMPARISON)
class CompareLeaves(NamedTuple):
    """Asks which leaves of these branches differ. ``sums`` are the hashes of the initiating side's
    leaves, branch after branch. Answered by ``Differing``."""

    id: int
    version: int
    partition: int
    branches: list[Annotated[int, Bounds(most=FAN_OUT - 1)]]
    sums: Annotated[bytes, Bounds(test=_has_whole_branches)]


@message(31)
class Differing(NamedTuple):
    """The leaves that differ, in ascending order."""

    id: int
    leaves: list[_Leaf]


@message(32, Trait.COMPARISON)
class CompareKeys(NamedTuple):
    """Asks which keys differ in these leaves, from ``start`` up to ``end`` (exclusive). The lists
    contain every such key of the initiating side. Answered by ``Compared``.

    ``hashes`` stand for the keys, which can be long, and ``digests`` has the hash of each key's
    record. Each exchange hashes the keys with its own ``salt``, so that two keys with the same hash
    hide a difference only in one exchange.
    """

    id: int
    version: int
    partition: int
    leaves: list[_Leaf]
    salt: int
    start: Cursor
    end: Cursor
    hashes: list[Bulk]
    digests: ParallelOrEmpty[list[Bulk]]


@message(33)
class Compared(NamedTuple):
    """The answer to ``CompareKeys``.

    ``keys`` are the answering side's keys that the initiating side lacks, or holds with another
    digest. ``missing`` names the keys that the answering side lacks, or holds with another digest,
    by their indexes in the lists of the question.

    The answer covers only the keys before ``end``. If a full answer would be too long, this ``end``
    lies before that of the question.
    """

    id: int
    end: Cursor
    keys: RowKeys
    missing: list[int]


@message(144, Trait.COMPARISON)
class CompareRanges(NamedTuple):
    """Asks in which key ranges these leaves differ (``merkle.ranges``). The keys from ``start`` up
    to ``end`` are divided into ranges, with a boundary at ``prefix + cut`` for each of ``cuts``.
    ``sums`` has the hash of each range. Answered by ``DifferingRanges``."""

    id: int
    version: int
    partition: int
    leaves: list[_Leaf]
    salt: int
    start: Cursor
    end: Cursor
    prefix: Cursor
    cuts: list[Cursor]
    sums: list[Bulk]


@message(145)
class DifferingRanges(NamedTuple):
    """The indexes of the sums that differ."""

    id: int
    ranges: list[int]


@message(146)
class StillReading(NamedTuple):
    """The store is still being read for this question. Its answer, or another such message, follows
    within ``wait_ms``."""

    id: int
    wait_ms: int


@message(178)
class DamagedCopy(NamedTuple):
    """Answers ``CompareRoot`` in place of ``Branches``, to say that the answering side may have
    lost keys. Each affected range reaches from an entry of ``starts`` up to the matching entry of
    ``ends`` (exclusive). A key in these ranges may still exist although the answering side does not
    list it. The initiating side goes on as if all branches differed.

    This message is sent if the copies of both sides are damaged, or may have lost writes. A side
    that has lost writes, and does not know of which keys, sends it for every ``CompareRoot``.
    """

    id: int
    starts: list[Position]
    ends: Parallel[list[Position]]


Question = CompareRoot | CompareLeaves | CompareRanges | CompareKeys
Answer = Branches | Differing | DifferingRanges | Compared | DamagedCopy
"""The questions and answers in the exchange of one partition."""
