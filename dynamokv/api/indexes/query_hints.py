"""Refuses a query whose arguments have other types than the entries of its index.

Such a query would return a wrong result without any error. If the index has the texts ``"5"`` and
``"30"``, the number ``start=20`` would select both. And the partition key ``7`` would not find
``"7"``. An *entry* is a key by which the index points at an item.

Rules:
    - The types of the query's bounds, such as ``start``, are compared with those of each match.
    - If the first page is empty, further requests list the partition key without bounds. They also
      list the partition key's *lookalikes*: the same value in other types, and the first parts of a
      tuple.
    - A process stops making these requests once a query with the same types has found entries, or
      after ``LOOKS`` empty queries. Otherwise each empty query would cost twice as much.
    - An error names types and no values, which may be secrets.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from itertools import islice
from typing import Any, Final

from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.ordered.first_times import is_noted, note_if_first
from dynamokv.api.ordered.sort_keys import is_sort_key, sort_key, sort_key_parts
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.errors import UsageError
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire.messages.ranges import ListRange, RangeListed

SAMPLE_KEYS: Final = 8
"""How many entries each request lists to find out why a result is empty."""

LOOKS: Final = 8
"""How many empty queries are examined, for one index and the same argument types. One is not
enough, because its value may be absent in every type, and then the mistake does not show."""

LOOKALIKES_MAX: Final = 6
"""The most lookalike partition keys that are tried for one query."""

_TYPES: Final = {"s": "text", "b": "bytes", "t": "time", "d": "timedelta", "u": "UUID"}
"""The type of a part of an encoded sort key, by its first letter. All other letters stand for
numbers."""

SAMPLE_BUDGET_MS: Final = 500
"""The timeout of the further requests. The caller's result is ready, and should not wait long for
this check."""


class QueryHints:
    """The check of one query. ``bounds`` has encoded sort keys, by the names of their arguments."""

    def __init__(
        self, bucket: Scope, index: str, partition_key: str, bounds: dict[str, str]
    ) -> None:
        self._bucket = bucket
        self._index = index
        self._partition_key = partition_key
        self._bounds = bounds
        types = [(name, *_types(bound)) for name, bound in bounds.items()]
        # Equal for the queries of one index whose arguments have the same types.
        self._shape = (index, *_types(partition_key), *types)

    def check_matches(self, keys: list[bytes]) -> None:
        """Raise ``UsageError`` if a bound cannot be compared with one of these entries."""
        for key in keys if self._bounds else ():
            self._refuse(self._wrong_bound(key))

    def check_listing(self, request: ListRange, *, is_empty: bool) -> Call[None]:
        """Raise ``UsageError`` if the first request has listed nothing because of a wrong type."""
        if not is_empty:
            if note_if_first(self._bucket, (self._shape, "listed")):
                self._use_looks(LOOKS)  # these types can find entries, so no miss is examined
        elif not is_noted(self._bucket, (self._shape, LOOKS - 1)):  # the last look is still unused
            self._refuse((yield from self._look_around(request)))
            self._use_looks(1)

    def _refuse(self, mistake: str) -> None:
        if mistake:
            raise UsageError(
                f"a query of the index {self._index!r} of the bucket {self._bucket.bucket!r} was "
                f"refused, because {mistake}"
            )

    def _use_looks(self, count: int) -> None:
        """Use up this many of the ``LOOKS``."""
        # ``note_if_first`` returns True only the first time that this process passes it a value. So
        # each number stands for one look, which stays used up in later queries.
        unused = (it for it in range(LOOKS) if note_if_first(self._bucket, (self._shape, it)))
        for _ in range(count):
            next(unused, None)

    def _look_around(self, request: ListRange) -> Call[str]:
        """After an empty page, list without bounds and under the lookalikes. Returns the mistake
        that this shows, or an empty text."""
        budget_ms = min(request.budget_ms, SAMPLE_BUDGET_MS)
        sample = request._replace(start=b"", stop=b"", limit=SAMPLE_KEYS, budget_ms=budget_ms)
        given = sort_key_parts(self._partition_key)
        # The prefix to list for each partition key. If the query has no bounds, its own partition
        # key is known to be empty, and is not listed again.
        names = {given: request.names[0]} if self._bounds else {}
        # ``place`` is the reserved bucket of all entries. There, the partition keys of this index
        # begin with ``stem``.
        place, stem = place_of_entries(self._bucket, self._index)
        for other in islice(_lookalikes(given), LOOKALIKES_MAX):
            with suppress(ValueError):  # no valid key
                names[other] = place.ordered(stem + sort_key(other)).prefix
        # Yielding a list of requests sends them all, and gives their replies in the same order.
        replies = (yield [sample._replace(names=[it]) for it in names.values()]) if names else []
        for parts, reply in zip(names, replies, strict=True):
            if type(reply) is not RangeListed or not reply.sort_keys:
                continue
            if parts == given:
                mistakes = [*map(self._wrong_bound, reply.sort_keys)]
                return mistakes[0] if all(mistakes) else ""  # one entry that fits is enough
            cure = "pass the same types"
            if len(parts) < len(given):
                cure = "pass the partition key alone, and the sort key as equals="
            return (
                f"its partition key is {_described(self._partition_key)}, but the index has it as "
                f"{_described(sort_key(parts))}: {cure}"
            )
        return ""

    def _wrong_bound(self, key: bytes) -> str:
        # An entry's key is the item's sort key in the index, a space, and a tie-breaker.
        entry_sort_key = key.decode(errors="replace").partition(" ")[0]
        for name, bound in self._bounds.items():
            if cure := _cure(name, bound, entry_sort_key):
                found = (
                    f"the sort key {_described(entry_sort_key)}"
                    if entry_sort_key
                    else "no sort key"
                )
                return f"the bound {name}= is {_described(bound)}, and entries have {found}: {cure}"
        return ""


def _cure(argument: str, bound: str, entry_sort_key: str) -> str:
    """The advice for the error message if a bound does not fit the sort key of an entry. Empty if
    it fits."""
    given = _types(bound)
    found = _types(entry_sort_key)
    if not found:
        return "leave the bound out, or give the index a sort key"
    if _is_encoded_twice(bound) and not _is_encoded_twice(entry_sort_key):
        return "pass plain values, without sort_key(), and an included end as through="
    if argument == "equals" and len(given) != len(found):
        return "pass all parts as a tuple, or the first ones as prefix=(part,)"
    # A date sorts before the times of its day. So dates and times may be mixed in ``start`` and
    # ``stop``, but not in the other bounds.
    alike = {"date", "time"} if argument in ("start", "stop") else set()
    if any(a != b and {a, b} != alike for a, b in zip(given, found, strict=False)):
        return "pass the same types, or convert the values in the items"
    return ""


def _types(encoded: str) -> list[str]:
    """The type of each part of a ``sort_key``. A part is a letter, a value, and ``!``."""
    return [
        "date" if it[:1] == "t" and "T" not in it else _TYPES.get(it[:1], "number")
        for it in encoded.split("!")[:-1]
    ]


def _described(encoded: str) -> str:
    return f"({', '.join(_types(encoded))})"


def _is_encoded_twice(encoded: str) -> bool:
    """Whether this encodes a single text that is itself a result of ``sort_key``. The caller has
    then encoded an argument that should be plain."""
    # Within a text, ``sort_key`` escapes ``!`` as ``$21``.
    if _types(encoded) != ["text"] or "$21" not in encoded or not is_sort_key(encoded):
        return False
    return is_sort_key(sort_key_parts(encoded)[0].rpartition("!")[0] + "!")


def _lookalikes(parts: tuple[Any, ...]) -> Iterator[tuple[Any, ...]]:
    yield from (parts[:length] for length in range(1, len(parts)))
    for at, part in enumerate(parts):
        for other in in_other_types(part):
            yield (*parts[:at], other, *parts[at + 1 :])


def in_other_types(part: object) -> Iterator[object]:
    """The same value as text, or the values that a text stands for."""
    if isinstance(part, bytes):
        yield part.decode(errors="replace")
    elif isinstance(part, date):
        yield part.isoformat()
    elif not isinstance(part, str):
        yield str(part)
    else:
        for parse in Decimal, _uuid, date.fromisoformat, datetime.fromisoformat, str.encode:
            try:
                other: Any = parse(part)
                sort_key(other)  # refuses NaN, and a time without a zone
            except (ValueError, ArithmeticError) as error:
                raise_interrupt(error)
            else:
                yield other


def _uuid(text: str) -> object:
    return sort_key_parts(f"u{text.lower()}!")[0]
