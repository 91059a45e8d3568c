"""Finds out whether the key of a command is ordinary, atomic, or a counter.

These kinds have separate keys, even within one bucket. A write to the wrong kind would create a
second key of the same name, which the application never reads.

Rules:
    - Without an option for the kind, a command uses the one kind that has the key. If several kinds
      have it, the command is refused.
    - Keys of the same name but of different kinds may have different owners, so an outage may hide
      just one of the kinds. If no kind is found to have the key, but some kind cannot be read, the
      command fails. The exception is a command with ``--consistency``: it treats the key as
      ordinary, because that option does not apply to atomic keys.
    - If an option such as ``--atomic`` names the kind, a write is refused if the key does not exist
      in that kind but does exist in another.
    - Without such an option, a new key is ordinary. But creating it is refused if its bucket has
      keys of another kind, which the application probably reads instead.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator
from enum import Enum
from os import fsencode
from typing import Any

from dynamokv import Overloaded, QuorumError, UsageError
from dynamokv.api.atomic.calls import exists
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import is_shown
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.sets.stored import is_set
from dynamokv.api.siblings.resolvers import keep_all
from dynamokv.cli.connection import Store
from dynamokv.cli.text import quoted
from dynamokv.records.record import dots_of, live_values


class KindOption(Enum):
    """A kind of key, and the option that names it. Sets count as ordinary keys. Large entries,
    whose values are stored in parts, count as atomic keys. An ordered item may be of either
    kind."""

    ORDINARY = "--ordinary"
    ATOMIC = "--atomic"
    COUNTER = "--counters"


def named_kind(arguments: argparse.Namespace) -> KindOption | None:
    """The kind that an option names. Raises ``UsageError`` for two such options."""
    named = [it for it in KindOption if getattr(arguments, it.value.removeprefix("--"))]
    if len(named) > 1:
        raise UsageError(f"{named[0].value} is not allowed with {named[1].value}: omit one of them")
    return named[0] if named else None


def choose_kind(arguments: argparse.Namespace, key: bytes, kinds: list[KindOption]) -> None:
    """Set the option of the kind that has the key. Raises ``UsageError`` if several have it."""
    if len(kinds) > 1:
        raise UsageError(
            f"the key {quoted(shown(key))} exists in {len(kinds)} kinds, which are separate keys: "
            "pass " + " or ".join(it.value for it in kinds)
        )
    if kinds:
        setattr(arguments, kinds[0].value.removeprefix("--"), True)


class KeyKinds:
    """Looks for a command's key in each kind of key that its bucket can have. The ``choose``
    methods set the option of the right kind in the arguments, as if the user had passed it."""

    def __init__(self, client: Store, arguments: argparse.Namespace, key: bytes) -> None:
        self._arguments = arguments
        self._key = key
        self._named = named_kind(arguments)
        name = fsencode(arguments.bucket)
        self._buckets: dict[KindOption, Any] = {
            KindOption.ORDINARY: client.bucket(name, resolver=keep_all) if name else client,
            KindOption.ATOMIC: client.atomic(name),
        }
        if name and arguments.ordered is None:
            self._buckets[KindOption.COUNTER] = client.counters(name)

    def choose_for_read(self) -> None:
        if not self._named:
            self._choose(self._search())

    def choose_for_explain(self) -> None:
        """Choose the kind by asking each owner, as ``explain`` does, which needs no quorum and
        repairs nothing. If no kind has a value, a kind in which the key was deleted is chosen."""
        if self._named:
            return
        states = {
            kind: {it["state"] for it in self._handle(kind).explain(self._key)["owners"]}
            for kind in self._buckets
        }
        # An owner's state is "held" while a transaction has locked the key there.
        alive = self._kinds_with(lambda kind: bool(states[kind] & {"value", "held"}))
        known = self._kinds_with(lambda kind: bool(states[kind] - {"missing", "unknown"}))
        self._choose(alive or known[:1])

    def choose_for_write(self, *, creates: bool) -> None:
        """Choose the kind for a write. ``creates`` says that the write would create the key if it
        is missing, as ``put`` does."""
        if self._named:
            self._refuse_wrong_option(self._named)
            return
        self._choose(kinds := self._search())
        if not creates or kinds:
            return
        others = list[str]()
        try:
            others += self._other_keys()
        except (QuorumError, Overloaded) as error:
            self._fail_search(error)
        if others:
            raise UsageError(
                f"{self._the_key} does not exist, and its bucket has {' and '.join(others)}: "
                "pass the option for the kind that the application reads, or --ordinary"
            )

    def _search(self) -> list[KindOption]:
        """The kinds that have the key."""
        found, failures = [], []
        for kind in self._buckets:
            try:
                if self._has_value(kind):
                    found.append(kind)
            except (QuorumError, Overloaded) as error:
                failures.append(error)
        if failures and not found:
            self._fail_search(failures[0])
        return found

    def _fail_search(self, error: Exception) -> None:
        """Raise this error of an outage. With ``--consistency``, return instead, so that the key
        counts as ordinary."""
        if self._arguments.consistency is None:
            print(
                "dynamokv: the key's kind cannot be found out: to skip that, pass --ordinary, "
                "--atomic or --counters",
                file=sys.stderr,
            )
            raise error

    @property
    def _the_key(self) -> str:
        return f"the key {quoted(shown(self._key))}"

    def _choose(self, kinds: list[KindOption]) -> None:
        choose_kind(self._arguments, self._key, kinds)

    def _refuse_wrong_option(self, named: KindOption) -> None:
        try:
            if named not in self._buckets or self._has_value(named):
                return
            kinds = self._kinds_with(lambda it: it is not named and self._has_value(it))
        except QuorumError, Overloaded:
            return  # In an outage, the option is the only way to write.
        if kinds:
            raise UsageError(
                f"{self._the_key} does not exist with {named.value}, so nothing was changed. "
                f"Another kind of key has that name: if you mean it, pass {kinds[0].value} instead"
            )

    def _kinds_with(self, test: Callable[[KindOption], bool]) -> list[KindOption]:
        return [*filter(test, self._buckets)]

    def _handle(self, kind: KindOption) -> Any:
        bucket, partition_key = self._buckets[kind], self._arguments.ordered
        return bucket if partition_key is None else bucket.ordered(partition_key)

    def _has_value(self, kind: KindOption) -> bool:
        """Whether the key has a value in this kind. The value is not decoded, because the
        application may have written it with a serializer of its own."""
        if kind is KindOption.COUNTER:
            return self._key in self._handle(kind)
        bucket = Internals(self._handle(kind))
        if kind is KindOption.ATOMIC:
            return bucket.run(exists(bucket.scope, self._key))
        # Whether ``get`` would return a value: the record may be deleted or expired.
        return is_shown(bucket.scope, record_of(bucket, self._key))

    def _other_keys(self) -> Iterator[str]:
        """Describes each kind of key that the bucket has, other than the kind of the new key."""
        ordinary, atomic = self._buckets[KindOption.ORDINARY], self._buckets[KindOption.ATOMIC]
        if any(atomic.partition_keys()):
            yield "atomic items (--atomic --ordered PARTITION_KEY)"
        if self._arguments.ordered is not None:
            return
        if any(atomic.keys()):
            yield "atomic keys (--atomic)"
        if any(ordinary.partition_keys()):
            yield "ordered items (--ordered PARTITION_KEY)"
        if any(self._buckets.get(KindOption.COUNTER, ())):
            yield "counters (which put cannot write)"
        first = next(ordinary.keys(b""), None)
        if first and has_set(Internals(ordinary), record_of(Internals(ordinary), first)):
            yield "sets (which put cannot write)"


def note_siblings(key: bytes, record: bytes | None, advice: str) -> None:
    """Say on standard error if the record has siblings, and how to see them."""
    if record and (siblings := len(dots_of(record))) > 1:
        print(
            f"dynamokv: the key {quoted(shown(key))} has {siblings} siblings from concurrent "
            f"writes, of which the newest counts here: {advice}",
            file=sys.stderr,
        )


def record_of(bucket: Internals, key: bytes) -> bytes:
    """The undecoded record of an ordinary key, with all its siblings; empty if it has none."""
    name = bucket.scope.name(key)
    record, _ = bucket.run(bucket.read_records([name], bucket.scope.level))[name]
    return record


def has_set(bucket: Internals, record: bytes) -> bool:
    """Whether the record of an ordinary key holds a set of ``kv.sets``."""
    return bool(record) and any(map(is_set, live_values(record, bucket.clock.wall_ms())))
