"""Selections: the keys that a restore or an export takes.

The operator names buckets, partition keys, keys or prefixes; each such name is a *word*. The ring
knows only storage names, which also encode the kind of a key. A ``Selection`` translates the words
into storage names.

Rules:
    - A bucket's name stands for all its kinds of key: ordinary and atomic keys, sets, counters and
      ordered items. A key also matches any kind, so the operator need not know how it is stored.
    - With a partition key, only ordered items are selected, and a key or a prefix means their sort
      key. Without a partition key, a key or a prefix selects no ordered item.
    - If a key, a prefix or a partition key is given but no bucket, it is looked up among the keys
      that are in no bucket, as the command ``get`` does.
    - Each word must match a key. Otherwise a typo in one of two buckets would pass for a success.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final

from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.serializers.key_names import shown
from dynamokv.errors import UsageError
from dynamokv.records.key_kinds import COUNTERS, KeyKind, item_key, kind_of, own_key, split_item
from dynamokv.records.keys import atomic_name, name_of, split_name

type Keys = Key | Iterable[Key] | None
"""One word of a selection, several, or None for no restriction."""

type Word = tuple[str, bytes]
"""What a word names, such as ``"bucket"``, and the word itself."""

PREFIXES_MAX: Final = 64
"""Each prefix costs a listing of the ring. If a selection needs more prefixes than this, whole
buckets are listed instead, or even the whole ring."""


@dataclass(frozen=True)
class Selection:
    """A set of storage names. An empty field restricts nothing, so ``Selection()`` contains every
    name."""

    buckets: frozenset[bytes] = frozenset()
    partition_keys: frozenset[bytes] = frozenset()
    keys: frozenset[bytes] = frozenset()
    key_prefixes: frozenset[bytes] = frozenset()

    @classmethod
    def of(
        cls, bucket: Keys = None, key: Keys = None, prefix: Keys = None, partition_key: Keys = None
    ) -> Selection:
        """The selection of a caller's arguments. Raises ``UsageError``."""
        if key is not None and prefix is not None:
            raise UsageError("select either by key or by prefix, not by both")
        # Each word is made into a storage name, and taken out of it again. That validates and
        # encodes it just as a call of the API would.
        scope = Scope()
        if "" in (prefixes := _listed("prefix", prefix)) or b"" in prefixes:
            raise UsageError("the prefix is empty: leave it out to select the whole bucket")
        partition_keys = frozenset(
            split_item(scope.ordered(it).prefix)[0]
            for it in _listed("partition key", partition_key)
        )
        keys = frozenset(split_name(scope.name(it))[1] for it in _listed("key", key))
        key_prefixes = frozenset(split_name(scope.name(it))[1] for it in prefixes)
        buckets = frozenset(map(bucket_name, _listed("bucket", bucket)))
        if not buckets and (partition_keys or keys or key_prefixes):
            buckets = frozenset({b""})
        return cls(buckets, partition_keys, keys, key_prefixes)

    @property
    def has_whole_buckets(self) -> bool:
        """Whether the selection takes whole buckets, and not just some of their keys."""
        return not (self.partition_keys or self.keys or self.key_prefixes)

    def in_buckets(self, buckets: Iterable[bytes]) -> Selection:
        """A selection of the same keys in other buckets. ``buckets`` must not be empty."""
        return replace(self, buckets=frozenset(buckets))

    @cached_property
    def prefixes(self) -> tuple[bytes, ...]:
        """The prefixes of storage names that have to be listed. Each selected name begins with
        exactly one of them. They may also match names that are not selected.

        One key needs up to three: as an ordinary key or set, as an atomic key, and as a counter,
        whose key is stored after the marker ``COUNTERS``."""
        starts = self.keys | self.key_prefixes or {b""}
        if self.partition_keys:
            starts = {item_key(it, start) for it in self.partition_keys for start in starts}
        names = {make(it, start) for make in _MAKERS for it in self.buckets for start in starts}
        if not self.partition_keys:
            names |= {name_of(it, COUNTERS + start) for it in self.buckets for start in starts}
        if len(names) > PREFIXES_MAX:  # list the whole buckets
            names = {make(it, b"") for make in _MAKERS for it in self.buckets}
        if len(names) > PREFIXES_MAX:  # list the whole ring
            names = set()
        found: list[bytes] = []  # without the prefixes that a shorter one covers
        for name in sorted(names):
            if not (found and name.startswith(found[-1])):
                found.append(name)
        return tuple(found) or (b"",)

    def __contains__(self, name: bytes) -> bool:
        if self.buckets and split_name(name)[0] not in self.buckets:
            return False
        if self.has_whole_buckets:
            return True
        if (kind_of(name) is KeyKind.ITEM) != bool(self.partition_keys):
            return False
        if self.partition_keys and split_item(name)[0] not in self.partition_keys:
            return False
        key = own_key(name)
        if self.key_prefixes:
            return key.startswith(tuple(self.key_prefixes))
        return not self.keys or key in self.keys

    def words(self) -> set[Word]:
        """All words that the caller has given."""
        return {
            (noun, word)
            for noun, words in zip(_NOUNS, self._fields(), strict=True)
            for word in words
        }

    def words_matching(self, name: bytes) -> Iterator[Word]:
        """The words that a selected name matches. The result may include words that the caller has
        not given."""
        yield "bucket", split_name(name)[0]
        if not self.has_whole_buckets:
            key = own_key(name)
            yield "partition key", split_item(name)[0]
            yield "key", key
            yield from (("prefix", it) for it in self.key_prefixes if key.startswith(it))

    def check(self, names: Iterable[bytes], source: str) -> None:
        """Raise ``UsageError`` unless each word matches one of these selected names. ``names`` is
        consumed only until every word has matched. ``source`` says where the names are from, such
        as ``"the ring"``."""
        if not (unmatched := self.words()):
            return
        is_empty = True
        for name in names:
            is_empty = False
            unmatched.difference_update(self.words_matching(name))
            if not unmatched:
                return
        missing = _described(unmatched) + ("" if is_empty else " in this selection")
        raise UsageError(f"{source} has nothing for {missing}: {self._cure()}")

    def _cure(self) -> str:
        cure = "check the spelling"
        if self.buckets == {b""} and not self.has_whole_buckets:
            cure += ", or name the bucket"
        if (self.keys or self.key_prefixes) and not self.partition_keys:
            cure += ". An ordered item also needs its partition key"
        return cure

    def _fields(self) -> tuple[frozenset[bytes], ...]:
        return self.buckets, self.partition_keys, self.keys, self.key_prefixes


_NOUNS = ("bucket", "partition key", "key", "prefix")
_MAKERS = (name_of, atomic_name)  # make the storage name of an ordinary and of an atomic key


def bucket_name(bucket: Key) -> bytes:
    """The stored name of a bucket. The bucket ``""`` stands for the keys that are in no bucket.
    Raises ``UsageError``."""
    if bucket in ("", b""):
        return b""
    scope = Scope().within(bucket, resolver=None, ttl=None, consistency=None, timeout=None)
    return split_name(scope.prefix)[0]


def _listed(noun: str, given: Keys) -> list[Any]:
    if given is None:
        return []
    if isinstance(given, (str, bytes)) or not isinstance(given, Iterable):
        return [given]
    if not (words := list(given)):
        raise UsageError(f"the list for the {noun} is empty, so nothing is selected")
    return words


def _described(words: set[Word]) -> str:
    ordered = sorted(words, key=lambda word: (_NOUNS.index(word[0]), word[1]))
    return ", ".join(
        f"the {noun} {shown(word)!r}" if word else "the default bucket" for noun, word in ordered
    )
