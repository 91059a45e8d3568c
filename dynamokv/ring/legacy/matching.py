"""Bounded-load matching: assigns partitions to *bins* (zones or members), each of which takes a
limited number of partitions. A partition prefers the bins that are nearest to it on the hash ring.

First, each partition in order takes the nearest bins that have room. If the bounds are tight, the
last partitions may find room only in bins that they hold already. Then another partition has to
move: P takes a full bin B from Q, and Q takes a bin C with room. The shortest such chain is an
augmenting path of the bipartite graph. It exists whenever the bounds can be met at all.

Rules:
    - The result depends only on the arguments: no set is iterated. Otherwise two members could
      compute different owners.
    - Chains are as short as possible, so that few partitions leave their nearest bins.

Sources: Mirrokni, Thorup, Zadimoghaddam, "Consistent Hashing with Bounded Loads" (arXiv 1608.01350)
for the first pass; Ford and Fulkerson 1956, in the shortest-path form of Edmonds and Karp 1972, for
the repair.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping

type Choices = Callable[[int], Iterable[int]]
"""Partition -> the bins that it may hold, nearest first, possibly with repetitions. All calls for a
partition return the same bins."""


def match(
    demands: Mapping[int, int], choices: Choices, bounds: Mapping[int, int]
) -> dict[int, list[int]]:
    """Assign to each partition as many distinct bins as it demands, with no bin above its bound.

    Args:
        demands: partition -> number of bins, 1 or more.
        choices: see ``Choices``; yields only bins that have a bound.
        bounds: bin -> how many partitions it may serve. The bounds must leave room for all demands.

    Returns:
        Partition -> bins, in the order of ``demands``; the bins of one partition in no particular
        order.
    """
    held: dict[int, list[int]] = {partition: [] for partition in demands}
    room = dict(bounds)
    for partition, demand in demands.items():
        mine = held[partition]
        for bin_ in choices(partition):
            if room[bin_] > 0 and bin_ not in mine:
                mine.append(bin_)
                room[bin_] -= 1
                if len(mine) == demand:
                    break
    for partition, demand in demands.items():
        while len(held[partition]) < demand:
            _make_room(partition, choices, held, room)
    return held


def _make_room(
    start: int, choices: Choices, held: dict[int, list[int]], room: dict[int, int]
) -> None:
    """Give ``start`` one more bin, by the shortest chain of partitions that each pass on a bin."""
    taker_of: dict[int, int] = {}
    """Bin -> the partition that takes it."""
    given_by: dict[int, int] = {start: -1}
    """Partition -> the bin that it passes on; ``start`` passes on none."""
    full: deque[int] = deque()
    takers = [start]
    # A breadth-first search for a bin with room. If the takers find only full bins, the partitions
    # that hold the next of those bins become the takers, and look for another bin in its place.
    while True:
        for taker in takers:
            for bin_ in choices(taker):
                if bin_ in taker_of or bin_ in held[taker]:
                    continue
                taker_of[bin_] = taker
                if room[bin_] > 0:
                    _hand_on(start, bin_, taker_of, given_by, held, room)
                    return
                full.append(bin_)
        assert full, "internal error: the load bounds leave no room for a partition"
        wanted = full.popleft()
        takers = [p for p, bins in held.items() if wanted in bins and p not in given_by]
        given_by.update(dict.fromkeys(takers, wanted))


def _hand_on(
    start: int,
    bin_: int,
    taker_of: Mapping[int, int],
    given_by: Mapping[int, int],
    held: dict[int, list[int]],
    room: dict[int, int],
) -> None:
    """Walk the chain back from the bin with room to ``start``: each partition takes a bin and
    passes one on."""
    room[bin_] -= 1
    taker = taker_of[bin_]
    held[taker].append(bin_)
    while taker != start:
        bin_ = given_by[taker]
        held[taker].remove(bin_)
        taker = taker_of[bin_]
        held[taker].append(bin_)
