"""Merkle tree exchange: two owners of a partition compare roots, branches, leaves and then keys,
and learn which records to fetch and to push.

Replicas drift apart when one misses a write. To send all keys for a comparison would cost as much
as the partition, although mostly nothing differs. So the owners compare hashes first, and list only
the keys under the hashes that differ. At the end, both hold the union of their records.

The initiating side drives (``Exchange``). The answering side (``answer``, ``Listing`` and
``RangeListing``) keeps no state between questions.

``Exchange.next`` names the next step. The caller performs it at its own pace, or drops the exchange
at any moment. If the trees differ, the steps are::

    Ask(CompareRoot)     -> the hashes of the peer's 32 branches
    Ask(CompareLeaves)   -> which leaves of the differing branches differ
    Settle, and Ask(CompareLeaves) again
    Read                 collects a *page* of the own keys in those leaves
    Ask(CompareRanges)   -> which key ranges of the page differ; only for a long page
    Ask(CompareKeys)     -> which keys differ
    Repair               and then the next range, or the next page

``EDGE`` stands for either end of the partition. A *digest* is the hash of a record.

Rules:
    - Concurrent writes, late or repeated answers, and hash collisions never lose or change a
      record, because a difference only causes records to be compared and merged. At worst they
      cost an extra comparison, or leave a difference to the next exchange.
    - Leaves that differ are compared again a moment later. A write that was on its way to one side
      has arrived by then, so it does not cause both stores to be read.
    - Keys are compared in key order, as stores read them: one pass over the partition on either
      side, however many leaves differ. Each side holds only one page in memory.
    - If few leaves differ, a long page is first narrowed down to the key ranges that differ
      (``merkle.ranges``), so that the repair of one key does not list a thousand others.
    - No message exceeds ``limits.SCAN_PAGE_BYTES``.
    - A question may be repeated unchanged until it is answered; any answer to it is valid.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv import limits
from dynamokv.merkle.messages import (
    EDGE,
    Answer,
    Branches,
    Compared,
    CompareKeys,
    CompareLeaves,
    CompareRanges,
    CompareRoot,
    Differing,
    DifferingRanges,
    Question,
)
from dynamokv.merkle.ranges import RANGES, RangeSums, cut_evenly
from dynamokv.merkle.tree import FAN_OUT, LEAVES, Sums, differing
from dynamokv.util.classes import NamedTuple

type Rows = Iterable[tuple[bytes, bytes]]
"""Keys and records in key order, as a scan of the store returns them."""

LISTED_MAX: Final = 4096
"""Keys in one ``CompareKeys``: four leaves of a partition with 10^6 records, 74 KB. The initiating
side keeps their names in memory meanwhile, at most 4.5 MB."""

FEW_DIFFERENCES: Final = RANGES // 2
"""With more differing leaves or ranges, narrowing a page down to ranges would cost many round
trips, and save little."""

HEAD_BYTES: Final = 2048
"""Bytes reserved in an answer for its numbers and its cursor, which may be a key of any length."""

OVERHEAD_BYTES: Final = 3
"""The most bytes that a key adds to its own length, and that an index in ``missing`` takes."""


class Ask(NamedTuple):
    """Send this question, and repeat it if no answer arrives; then call ``on_answer``."""

    question: Question


class Settle(NamedTuple):
    """Wait until writes in progress have reached both sides; then call ``on_settled``."""


class Read(NamedTuple):
    """Read rows of the partition from ``start`` on; then call ``on_rows``."""

    start: bytes


class Repair(NamedTuple):
    """Fetch the keys in ``fetch`` from the peer and merge them, then send it those in ``push``.
    Call ``on_repaired`` when both are durable. A key may be in both lists."""

    fetch: list[bytes]
    push: list[bytes]


class Done(NamedTuple):
    """The exchange has ended."""


type Next = Ask | Settle | Read | Repair | Done


class Listed(NamedTuple):
    """One key of the present page, with its salted hash and the digest of its record."""

    key: bytes
    hash: int
    digest: int


class Exchange:
    """The initiating side of an exchange.

    Args:
        version: the version of the ring, which each question carries.
        new_id: returns the id for another question.
        digest_of: returns the hash of a record.
        settles: False if this side has no rows: then no write in progress can look like a
            difference, and there is nothing to wait for.

    Attributes:
        next: the step that the caller has to perform.
        salt: the id of the first question. It goes into the hashes of keys, so two keys with the
            same hash hide a difference only in one exchange.
    """

    def __init__(
        self,
        tree: Sums,
        partition: int,
        version: int,
        new_id: Callable[[], int],
        digest_of: Callable[[bytes], int],
        *,
        settles: bool = True,
    ) -> None:
        self._settles = settles
        self._narrows = True  # Long pages are narrowed down, until too many ranges differ.
        self._tree = tree
        self._partition = partition
        self._version = version
        self._new_id = new_id
        self._digest_of = digest_of
        self._leaves: list[int] = []  # the leaves that differ
        self._start = self._end = EDGE  # the key range of the page
        self._page: list[Listed] = []
        # The key ranges of the page that are still to be compared, the next one last.
        self._ranges: list[tuple[bytes, bytes]] = []
        self.salt = new_id()
        self.next: Next = Ask(
            CompareRoot(id=self.salt, version=version, partition=partition, root=tree.root())
        )

    def on_answer(self, answer: Answer) -> Next:
        """Handle an answer. A late or repeated answer to an earlier question is ignored.

        Raises:
            ValueError: the answer does not fit the question; the caller gives the exchange up.
        """
        if not isinstance(self.next, Ask) or self.next.question.id != answer.id:
            return self.next
        match self.next.question, answer:
            case CompareRoot(), Branches():
                self.next = self._ask_about_leaves(differing(self._tree.branches(), answer.sums))
            case CompareRoot(), Differing(leaves=[]):
                self.next = Done()
            case CompareLeaves() as question, Differing():
                self.next = self._on_differing_leaves(question, answer.leaves)
            case CompareRanges() as question, DifferingRanges():
                self.next = self._on_differing_ranges(question, answer.ranges)
            case CompareKeys() as question, Compared():
                self.next = self._on_compared_keys(question, answer)
            case _:
                asked = type(self.next.question).__name__
                raise ValueError(
                    f"unexpected answer in a Merkle tree exchange: got {type(answer).__name__} "
                    f"for {asked}"
                )
        return self.next

    def on_settled(self) -> Next:
        """The pause is over: compare the differing leaves again."""
        assert isinstance(self.next, Settle)
        self.next = self._ask_about_leaves(sorted({leaf // FAN_OUT for leaf in self._leaves}))
        return self.next

    def on_rows(self, rows: Rows, following: bytes) -> Next:
        """Add rows to the page, from the requested key on. ``following`` is the first key after
        them, or ``EDGE`` at the end. Rows that no longer fit into the page are requested again
        later."""
        assert isinstance(self.next, Read)
        seed = self._tree.seed
        salted = self._tree.seed ^ self.salt
        digest_of = self._digest_of
        is_differing = table_of(self._leaves)
        page = self._page
        for key, record in rows:
            if not is_differing[xxh3_64_intdigest(key, seed) % LEAVES]:
                continue
            if len(page) == LISTED_MAX:
                self._end = key
                break
            page.append(Listed(key, xxh3_64_intdigest(key, salted), digest_of(record)))
        else:
            if following != EDGE:
                self.next = Read(following)
                return self.next
            self._end = EDGE
        self.next = self._compare(self._start, self._end)
        return self.next

    def on_repaired(self) -> Next:
        """The fetched and the pushed records are durable."""
        assert isinstance(self.next, Repair)
        self.next = self._next_step()
        return self.next

    def _ask_about_leaves(self, branches: list[int]) -> Next:
        if not branches:
            return Done()
        sums = b"".join(map(self._tree.leaves, branches))
        return Ask(
            CompareLeaves(
                id=self._new_id(),
                version=self._version,
                partition=self._partition,
                branches=branches,
                sums=sums,
            )
        )

    def _on_differing_leaves(self, question: CompareLeaves, leaves: list[int]) -> Next:
        if not {leaf // FAN_OUT for leaf in leaves} <= set(question.branches):
            raise ValueError(
                "the peer's answer names Merkle tree leaves outside the requested branches"
            )
        if not self._leaves:  # the first answer
            self._leaves = leaves
            if leaves and not self._settles:
                return Read(EDGE)
            return Settle() if leaves else Done()
        # After the pause, only the leaves that still differ are kept.
        again = table_of(leaves)
        self._leaves = [leaf for leaf in self._leaves if again[leaf]]
        return Read(EDGE) if self._leaves else Done()

    def _between(self, start: bytes, end: bytes) -> list[Listed]:
        return [row for row in self._page if start <= row.key and is_before(row.key, end)]

    def _compare(self, start: bytes, end: bytes) -> Next:
        """Ask the peer about a key range of the page. If it saves enough bytes, send one hash for
        each part of the range. Otherwise list its keys."""
        rows = self._between(start, end)
        # The fields with which both kinds of question begin.
        head = self._new_id(), self._version, self._partition, self._leaves, self.salt, start, end
        narrows = self._narrows and len(self._leaves) <= FEW_DIFFERENCES
        # ``cuts`` is the keys' common prefix, and the suffixes at which the range is divided. It is
        # None if that would save too little.
        if narrows and (cuts := cut_evenly([row.key for row in rows])):
            ranges = RangeSums(*cuts, self._tree.seed ^ self.salt)
            for row in rows:
                ranges.add(row.key, row.digest)
            return Ask(CompareRanges(*head, *cuts, ranges.sums))
        return Ask(CompareKeys(*head, [row.hash for row in rows], [row.digest for row in rows]))

    def _on_differing_ranges(self, question: CompareRanges, indexes: list[int]) -> Next:
        if any(index >= len(question.sums) for index in indexes):
            raise ValueError("the peer's answer refers to key ranges that the request did not list")
        if len(indexes) > FEW_DIFFERENCES:
            self._narrows = False
            return self._compare(question.start, question.end)
        edges = [question.start, *(question.prefix + cut for cut in question.cuts), question.end]
        self._ranges += [(edges[index], edges[index + 1]) for index in reversed(indexes)]
        return self._next_step()

    def _on_compared_keys(self, question: CompareKeys, answer: Compared) -> Next:
        """Fetch the keys in ``answer.keys``, and push those in ``answer.missing``, which has
        indexes into the question's lists. An answer that would be too long ends early, and the rest
        of its range is compared next."""
        end = answer.end
        page = self._between(question.start, question.end)
        ends_inside = end > question.start and is_before(end, question.end)
        if end != question.end and not ends_inside:
            raise ValueError("the peer's answer covers a key range other than the requested one")
        if any(index >= len(page) for index in answer.missing):
            raise ValueError("the peer's answer refers to rows that the request did not list")
        push = [page[index].key for index in answer.missing if is_before(page[index].key, end)]
        if end != question.end:
            self._ranges.append((end, question.end))
        return Repair(answer.keys, push) if answer.keys or push else self._next_step()

    def _next_step(self) -> Next:
        if self._ranges:
            return self._compare(*self._ranges.pop())
        self._page = []
        self._start = self._end
        return Read(self._end) if self._end != EDGE else Done()


def answer(tree: Sums, question: CompareRoot | CompareLeaves) -> Branches | Differing:
    """Answer a question about hashes from the tree.

    Raises:
        ValueError: the question names branches that no tree has.
    """
    if isinstance(question, CompareRoot):
        if question.root == tree.root():
            return Differing(id=question.id, leaves=[])
        return Branches(question.id, tree.branches())
    branches = question.branches
    if any(branch >= FAN_OUT for branch in branches):
        raise ValueError(
            f"the request names a Merkle tree branch above the last one, {FAN_OUT - 1}"
        )
    places = differing(b"".join(map(tree.leaves, branches)), question.sums)
    leaves = [branches[at // FAN_OUT] * FAN_OUT + at % FAN_OUT for at in places]
    return Differing(question.id, leaves)


class Listing:
    """The answer to one ``CompareKeys``, built while rows are read.

    Attributes:
        start: the key from which on the next rows are needed.
    """

    def __init__(self, question: CompareKeys, seed: int, digest_of: Callable[[bytes], int]) -> None:
        """Raises ``ValueError`` for a malformed question."""
        if len(question.hashes) != len(question.digests):
            raise ValueError(
                "malformed CompareKeys request: its lists of hashes and digests differ in length"
            )
        self.start = question.start
        self._question = question
        self._seed = seed
        self._digest_of = digest_of
        self._listed = table_of(question.leaves)  # by leaf, whether the question lists it
        pairs = zip(question.hashes, question.digests, strict=True)
        # The asker's keys that are not matched yet: (hash, digest) -> index in the question.
        self._places = {pair: index for index, pair in enumerate(pairs)}
        self._found = bytearray(len(question.hashes))  # by that index, whether it has matched
        self._keys: list[bytes] = []  # own keys that the asker lacks, or has with another digest
        self._size_bytes = HEAD_BYTES + OVERHEAD_BYTES * len(question.hashes)

    def on_rows(self, rows: Rows, following: bytes) -> Compared | None:
        """Compare rows from ``start`` on. ``following`` is the first key after them, or ``EDGE`` at
        the end. Returns the answer when it is complete."""
        question = self._question
        digest_of = self._digest_of
        seed = self._seed
        salted = seed ^ question.salt
        is_differing = self._listed
        end = question.end
        for key, record in rows:
            if not is_before(key, end):
                return self._answer(end)
            if not is_differing[xxh3_64_intdigest(key, seed) % LEAVES]:
                continue
            pair = xxh3_64_intdigest(key, salted), digest_of(record)
            index = self._places.pop(pair, None)
            if index is not None:
                self._found[index] = True
                continue
            size = self._size_bytes + len(key) + OVERHEAD_BYTES
            if self._keys and size > limits.SCAN_PAGE_BYTES:
                return self._answer(key)
            self._keys.append(key)
            self._size_bytes = size
        if following == EDGE or not is_before(following, end):
            return self._answer(end)
        self.start = following
        return None

    def _answer(self, end: bytes) -> Compared:
        missing = [index for index, found in enumerate(self._found) if not found]
        return Compared(id=self._question.id, end=end, keys=self._keys, missing=missing)


class RangeListing:
    """The answer to one ``CompareRanges``. It is built like a ``Listing``."""

    def __init__(
        self, question: CompareRanges, seed: int, digest_of: Callable[[bytes], int]
    ) -> None:
        """Raises ``ValueError`` for a malformed question."""
        if len(question.sums) != len(question.cuts) + 1:
            raise ValueError("malformed CompareRanges request: it needs one sum for each range")
        self.start = question.start
        self._question = question
        self._seed = seed
        self._digest_of = digest_of
        self._listed = table_of(question.leaves)  # by leaf, whether the question lists it
        self._ranges = RangeSums(question.prefix, question.cuts, seed ^ question.salt)

    def on_rows(self, rows: Rows, following: bytes) -> DifferingRanges | None:
        question = self._question
        is_differing = self._listed
        seed = self._seed
        for key, record in rows:
            if is_differing[xxh3_64_intdigest(key, seed) % LEAVES] and is_before(key, question.end):
                self._ranges.add(key, self._digest_of(record))
        if following != EDGE and is_before(following, question.end):
            self.start = following
            return None
        ours = self._ranges.sums
        indexes = [index for index, theirs in enumerate(question.sums) if theirs != ours[index]]
        return DifferingRanges(question.id, indexes)


def table_of(leaves: list[int]) -> bytearray:
    """A look-up table with one byte for each leaf of a tree, which is 1 for these leaves. Every row
    of a partition is tested for being in one of them, and indexing is the fastest test.

    Raises:
        ValueError: a number is no leaf of any tree.
    """
    table = bytearray(LEAVES)
    for leaf in leaves:
        if leaf >= LEAVES:
            raise ValueError(f"Merkle tree leaf {leaf} does not exist: a tree has {LEAVES} leaves")
        table[leaf] = True
    return table


def is_before(key: bytes, end: bytes) -> bool:
    """Whether a key lies before the end of a range."""
    return end == EDGE or key < end
