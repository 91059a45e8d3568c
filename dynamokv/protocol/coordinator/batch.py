"""Batching: groups keys by their owners, so that each group is one request and one message per
peer.

One request carries only keys with the same *owners*, the N members that store a key. So a call for
many keys is split by ``group`` first. Grouping is pure and runs in the caller's process, where the
owners are known. Each group succeeds or fails on its own, and one invalid key fails alone.

A *name* is a key as requests carry it. ``ring.locate(name)`` returns its row key and its owners.

A process that does not own a key forwards its puts to an owner. At a consistency level at which any
two write quorums overlap (``OVERLAPPING``), any owner will do. At lower levels, every put of a key
has to go to that key's first owner, or a later put could miss an earlier one. So those puts are
also grouped by their first owner.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import accumulate

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.records import keys as row_keys
from dynamokv.types import OVERLAPPING, NodeId


def first_owner(state: ProcessState, name: bytes) -> NodeId:
    """The owner that coordinates forwarded puts of this name."""
    key, _ = state.ring.locate(name)
    return state.ring.owners[row_keys.partition_of(key)][0]


def common_owners(state: ProcessState, name: bytes, put_level: int | None = None) -> Hashable:
    """The value by which ``group`` groups names: two names can share a request if this value is the
    same for both. It is ``None`` if all names can share a request."""
    any_owner_will_do = put_level is None or put_level in OVERLAPPING
    # ``shared_owners`` is set if all partitions have the same owners. ``owns_all``: this member is
    # one of those, so it coordinates all puts itself, and the first owner does not matter.
    if state.ring.owns_all or (any_owner_will_do and state.ring.shared_owners is not None):
        return None
    owners = state.ring.locate(name)[1]
    if any_owner_will_do or state.node_id in owners:
        return owners
    return first_owner(state, name), owners


def group(
    state: ProcessState, names: Sequence[bytes], sizes: Sequence[int], put_level: int | None = None
) -> list[list[int]]:
    """Positions of ``names`` in groups that share their owners, each within the limits of one
    message.

    Args:
        sizes: bytes that each name adds to the message (its value).
        put_level: the consistency level, if the names are written.
    """
    # While a partition moves, its tuple of owners also carries the next owners. So its keys are not
    # grouped with those of a partition that has the same owners but is not moving.
    by_owners: defaultdict[object, list[int]] = defaultdict(list)
    if names and common_owners(state, names[0], put_level) is None:
        by_owners[None] += range(len(names))
    elif put_level is None or put_level in OVERLAPPING:
        # As ``common_owners``, but quicker: ``requested[partition]`` is ``locate(name)[1]``.
        for position, partition in enumerate(state.ring.partitions_of(names)):
            by_owners[state.ring.requested[partition]].append(position)
    else:
        for position, name in enumerate(names):
            by_owners[common_owners(state, name, put_level)].append(position)
    return sorted([part for positions in by_owners.values() for part in cut(positions, sizes)])


def cut(positions: list[int], sizes: Sequence[int]) -> Iterator[list[int]]:
    """Split these positions into the longest runs that fit into a message. Each run has at least
    one position, however large its size."""
    # ``totals`` are the running sums of the sizes, in which each run's end is found by bisection.
    totals = [*accumulate(map(sizes.__getitem__, positions))]
    start = 0
    while start < len(positions):
        # ``room`` is the highest running sum that still fits: the sum before this run, plus the
        # limit of a message.
        room = totals[start] - sizes[positions[start]] + limits.BATCH_GROUP_BYTES
        most = min(start + limits.BATCH_GROUP_ITEMS, len(positions))
        end = bisect_right(totals, room, start + 1, most)
        yield positions[start:end]
        start = end
