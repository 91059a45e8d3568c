"""Merkle tree of one partition: 1,024 leaves with hashes of its records, updated with every write.

Owners compare their trees to find the records that differ. In a textbook tree, a leaf is a hash of
all its records, so each write would have to read them again. Here a leaf is the sum, modulo 2^128,
of one keyed hash for each record. That hash covers the key and the record's *digest*, a 64-bit hash
of its content. A branch is the sum of 32 leaves, and the root the sum of 32 branches. So a write
subtracts one hash and adds another at each level, without reading any other record.

Rules:
    - The tree depends only on the contents, never on the order or number of writes. So equal
      replicas have equal trees.
    - Hashes are added, not combined by exclusive-or. With exclusive-or, a record counted twice
      would look like a missing one, and among any 129 hashes some always cancel out.
    - The hash covers key and digest together. So records that swap their values, or change in the
      same way, never cancel out.
    - A branch is a sum of its leaves instead of a hash of them. A sum does not show which leaf
      contributed what, but that hides no difference: a key is always in the same leaf.
    - The low bits of a key's hash select its leaf. The high bits may have selected the partition,
      and would then be the same for all its keys.
    - Digest 0 means "no record", as in ``records.record``.
    - All owners use the same seed, which is secret. Otherwise a client could choose keys that all
      fall into one leaf. The hash is not cryptographic, because members are trusted.
    - Hash, leaf and encoding never change, because members of different versions compare their
      trees.

Sources: Bellare and Micciancio, "A New Paradigm for Collision-Free Hashing: Incrementality at
Reduced Cost" (EUROCRYPT 1997), for sums of hashes; Dynamo (DeCandia et al., SOSP 2007) section 4.7
for a tree for each partition.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import repeat
from struct import Struct
from typing import Final, Protocol

from xxhash import xxh3_64_intdigest, xxh3_128_intdigest

FAN_OUT: Final = 32
"""The number of branches under the root, and of leaves in a branch. So a differing leaf is found
with two messages, each with 512 bytes of hashes."""

LEAVES: Final = FAN_OUT * FAN_OUT
"""With 10^6 records in a partition, a leaf has about a thousand records, and listing them takes 18
KB."""

SUM_BYTES: Final = 16
BRANCH_BYTES: Final = FAN_OUT * SUM_BYTES

TREE_VERSION: Final = 1

_MODULUS: Final = 1 << 8 * SUM_BYTES
_U64_MAX: Final = (1 << 64) - 1
_ZEROS: Final = bytes(BRANCH_BYTES)
# A sum is read as two halves of 64 bits. To slice 16 bytes and convert them costs twice as much.
_SUM: Final = Struct(">QQ")
_HALVES: Final = Struct(f">{2 * FAN_OUT}Q")
# Masks for a branch that is read as one integer: one selects the even leaves, one the odd leaves.
_EVEN_LEAVES: Final = int.from_bytes((b"\xff" * SUM_BYTES + bytes(SUM_BYTES)) * (FAN_OUT // 2))
_EVERY_SECOND_LEAF: Final = (_EVEN_LEAVES, _EVEN_LEAVES >> 8 * SUM_BYTES)
_HEAD: Final = Struct(">B3xI")
_CHECKSUM_BYTES: Final = 8


class Sums(Protocol):
    """The hashes of a tree, as an exchange needs them."""

    seed: int

    def root(self) -> bytes:
        """The root hash, ``SUM_BYTES`` long."""

    def branches(self) -> bytes:
        """The hashes of all branches, concatenated."""

    def leaves(self, branch: int) -> bytes:
        """The hashes of all leaves of a branch, concatenated."""


class Tree:
    """The hashes of one partition in one store.

    The leaves of a branch are allocated with its first record: an empty tree takes 1 KB, a full one
    20 KB.
    """

    __slots__ = ("_branches", "_leaves", "_root", "seed")

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._branches = [0] * FAN_OUT
        self._leaves: list[bytearray | None] = [None] * FAN_OUT
        self._root = b""  # as last computed; empty after a change

    def replace(self, key: bytes, old: int, new: int) -> None:
        """Replace the digest ``old`` of a key's record by ``new``; 0 means no record.

        ``old`` must be the digest last passed for this key. The tree cannot check that, and would
        be wrong from then on.
        """
        if old == new:
            return
        self._root = b""
        seed = self.seed
        change = xxh3_128_intdigest(new.to_bytes(8) + key, seed) if new else 0
        if old:
            change -= xxh3_128_intdigest(old.to_bytes(8) + key, seed)
        branch, leaf = divmod(xxh3_64_intdigest(key, seed) % LEAVES, FAN_OUT)
        self._branches[branch] = (self._branches[branch] + change) % _MODULUS
        leaves = self._leaves[branch]
        if leaves is None:
            leaves = self._leaves[branch] = bytearray(BRANCH_BYTES)
        high, low = _SUM.unpack_from(leaves, leaf * SUM_BYTES)
        total = (high << 64) + low + change
        _SUM.pack_into(leaves, leaf * SUM_BYTES, total >> 64 & _U64_MAX, total & _U64_MAX)

    def add(self, other: Tree) -> None:
        """Add the records of ``other``. The two trees must have the same seed, and no key in
        common."""
        self._root = b""
        for branch, theirs in enumerate(other._leaves):
            ours = self._leaves[branch]
            if theirs is None or ours is None:
                self._leaves[branch] = ours or (theirs and theirs.copy())
            else:
                ours[:] = _added(ours, theirs)
            self._branches[branch] = (self._branches[branch] + other._branches[branch]) % _MODULUS

    def root(self) -> bytes:
        if not self._root:
            self._root = (sum(self._branches) % _MODULUS).to_bytes(SUM_BYTES)
        return self._root

    def branches(self) -> bytes:
        return b"".join(map(int.to_bytes, self._branches, repeat(SUM_BYTES)))

    def leaves(self, branch: int) -> bytes:
        """The hashes of all leaves of a branch, concatenated; leaf number ``branch * FAN_OUT``
        comes first."""
        leaves = self._leaves[branch]
        return _ZEROS if leaves is None else bytes(leaves)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Tree):
            return NotImplemented
        return self.encode() == other.encode()

    def encode(self) -> bytes:
        """The tree as bytes, to be stored at a clean shutdown. Big-endian::

        version u8 = 1 | zero 3 bytes | bit set of branches with leaves u32, branch 0 lowest

        for each of these branches: 32 leaves, u128 each

        checksum u64, hashed with the seed
        """
        present = 0
        parts = [b""]
        for branch, leaves in enumerate(self._leaves):
            if leaves is not None and any(leaves):
                present |= 1 << branch
                parts.append(bytes(leaves))
        parts[0] = _HEAD.pack(TREE_VERSION, present)
        body = b"".join(parts)
        return body + xxh3_64_intdigest(body, self.seed).to_bytes(_CHECKSUM_BYTES)


def decode(data: bytes, seed: int) -> Tree:
    """Decode a stored tree.

    Raises:
        ValueError: the bytes are damaged, of another version, or of a tree with another seed. The
            tree then has to be built from the store.
    """
    body = data[:-_CHECKSUM_BYTES]
    if len(body) < _HEAD.size or xxh3_64_intdigest(body, seed).to_bytes(8) != data[len(body) :]:
        raise ValueError(
            "the stored Merkle tree fails its checksum: it is damaged, or from another ring"
        )
    version, present = _HEAD.unpack_from(body)
    if version != TREE_VERSION:
        raise ValueError(
            f"the stored Merkle tree has format version {version}, but this release reads "
            f"{TREE_VERSION}"
        )
    if len(body) != _HEAD.size + present.bit_count() * BRANCH_BYTES:
        raise ValueError("the stored Merkle tree's length does not match its number of branches")
    tree = Tree(seed)
    at = _HEAD.size
    for branch in range(FAN_OUT):
        if present >> branch & 1:
            leaves = body[at : at + BRANCH_BYTES]
            at += BRANCH_BYTES
            tree._leaves[branch] = bytearray(leaves)
            tree._branches[branch] = _sum_of(leaves)
    return tree


def branch_of(key: bytes, seed: int) -> int:
    """The branch that has a key, in a tree with this seed."""
    return xxh3_64_intdigest(key, seed) % LEAVES // FAN_OUT


def root_after(root: bytes, seed: int, changes: Iterable[tuple[bytes, int, int]]) -> bytes:
    """The root that a tree with this root and seed would have after these changes. Each change is a
    tuple of the arguments of ``Tree.replace``."""
    difference = Tree(seed)
    for change in changes:
        difference.replace(*change)
    total = int.from_bytes(root) + int.from_bytes(difference.root())
    return (total % _MODULUS).to_bytes(SUM_BYTES)


def _sum_of(leaves: bytes) -> int:
    halves: tuple[int, ...] = _HALVES.unpack(leaves)
    return ((sum(halves[::2]) << 64) + sum(halves[1::2])) % _MODULUS


def _added(ours: bytearray, theirs: bytearray) -> bytes:
    """Add each leaf of one branch to the same leaf of another.

    Each branch is read as one large integer. If these were simply added, the carry of a leaf would
    spill into its neighbour. So the even and the odd leaves are added separately, and the mask cuts
    the carries off.
    """
    one = int.from_bytes(ours)
    other = int.from_bytes(theirs)
    total = sum(((one & mask) + (other & mask)) & mask for mask in _EVERY_SECOND_LEAF)
    return total.to_bytes(BRANCH_BYTES)


def differing(ours: bytes, theirs: bytes) -> list[int]:
    """Indexes at which two lists of concatenated hashes differ.

    Raises:
        ValueError: the lists have different lengths.
    """
    if len(ours) != len(theirs):
        raise ValueError("cannot compare Merkle tree hashes: the two lists differ in length")
    slices = (slice(at, at + SUM_BYTES) for at in range(0, len(ours), SUM_BYTES))
    return [place for place, part in enumerate(slices) if ours[part] != theirs[part]]
