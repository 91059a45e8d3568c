"""Which state of a key a watch shows, given the copies that its owners have reported.

A *watch* tells an application of each change of a key. The member that serves it hears from each
owner separately, and calls these pure functions whenever one reports its copy. One record is
*later* than another if merging the two, by their vector clocks, gives the first.

Showing the latest copy would be wrong: only one owner may have it, and a ``get`` could then still
return the older state. So a watch shows the agreed record.

A record is *agreed* if a majority has it or a later one, and a majority has it or an earlier one.
Of three owners, that is the median.

- The first condition keeps readers from going back in time. Every later quorum includes an owner
  that has the record or a later one, so neither a ``get`` nor another member's watch shows an
  earlier state afterwards.
- The second condition ensures that no write is missing. A write that was acknowledged at ``QUORUM``
  before the owners reported is on at least one owner of every majority. So it is in one of the
  copies that the record includes.

Copies are compared, and never merged with what the watch has shown before. Otherwise, if a key was
deleted and its tombstone collected while the watch was cut off, the watch would go on showing the
old value.

The copies of a busy key may never agree, because each owner reports at another moment. Then the
watch meets the two conditions one after the other. First it merges the copies of a majority, as a
read does, and keeps the result as a *sample*. It shows the sample once a majority of the owners has
reported that record or a later one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache, reduce
from math import inf
from typing import Final

from dynamokv.records import record as records
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

type Groups = tuple[tuple[NodeId, ...], ...]
"""The owners of a key. While its partition moves, the next owners are a second group."""

CACHED_BYTES_MAX: Final = 32 * 1024
"""The same few records are compared again after each report of an owner. So the results of the last
merges are cached, if the two records together have at most this size.
"""

_join_small: Final = lru_cache(maxsize=8)(records.join_records)


class TimedRecord(NamedTuple):
    """A record that includes all that was acknowledged before ``time``."""

    record: bytes
    time: float


def includes(record: bytes, other: bytes) -> bool:
    """Whether ``record`` is the same state as ``other``, or a later one."""
    if record == other or not other:
        return True
    join = _join_small if len(record) + len(other) <= CACHED_BYTES_MAX else records.join_records
    return bool(record) and join(record, other) == record


def is_majority(owners: Collection[NodeId], groups: Groups) -> bool:
    """Whether these are more than half of each group."""
    for group in groups:  # noqa: SIM110 (generators would take three times as long)
        if 2 * sum(map(owners.__contains__, group)) <= len(group):
            return False
    return True


def agreed(copies: Mapping[NodeId, bytes], groups: Groups) -> bytes | None:
    """The agreed record among the copies of these owners; None if there is none."""
    for record in dict.fromkeys(copies.values()):
        if majority_has(record, copies, groups) and is_majority(not_ahead(copies, record), groups):
            return record
    return None


def majority_has(record: bytes, copies: Mapping[NodeId, bytes], groups: Groups) -> bool:
    """Whether a majority has this record or a later one."""
    return is_majority([owner for owner, copy in copies.items() if includes(copy, record)], groups)


def merged(copies: Iterable[bytes]) -> bytes:
    """The record that includes all of these."""
    return reduce(records.join_records, filter(None, copies), records.ABSENT)


def not_ahead(copies: Mapping[NodeId, bytes], record: bytes) -> list[NodeId]:
    """The owners whose copies have nothing that this record lacks."""
    return [owner for owner, copy in copies.items() if includes(record, copy)]


def majority_time(times: Mapping[NodeId, float], groups: Groups) -> float:
    """The latest time that a majority of each group has reached; ``-inf`` if there is none."""
    return min(
        sorted([times.get(owner, -inf) for owner in group])[(len(group) - 1) // 2]
        for group in groups
    )


def sample_of(
    copies: Mapping[NodeId, bytes], times: Mapping[NodeId, float], groups: Groups
) -> TimedRecord | None:
    """Merge the copies of the majority that has answered most recently; None without a majority.
    ``times`` says when each owner had its copy. The copies of owners that answered earlier are left
    out: such a copy may still have a value that has since been deleted, and whose tombstone has
    been collected.
    """
    time = majority_time(times, groups)
    recent = [copy for owner, copy in copies.items() if times[owner] >= time]
    return TimedRecord(merged(recent), time) if time > -inf else None
