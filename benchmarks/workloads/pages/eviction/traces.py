"""The sequences of pages that visitors ask for, and an exact LRU cache to compare with."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, count, cycle, islice
from random import Random
from typing import Final, NamedTuple

SKEW: Final = 0.9
"""The exponent of the Zipf distribution."""

SCAN_PARTS: Final = 10
"""A scan reads one such part of all pages. Three times as many skewed requests follow it."""

SIZES: Final = (50, 2_000_000)
"""The smallest and the largest entry."""

TRAIL: Final = 4
TRAIL_BYTES: Final = 200
"""For each request of a visitor, a crawler leaves this many entries of this size."""


class Entry(NamedTuple):
    """A request for an entry. One that is not read is only written, and is neither hit nor miss."""

    number: int
    size_bytes: int
    is_read: bool = True


def skewed(pages: int, random: Random) -> Iterator[int]:
    """Page ``n`` is asked for in proportion to ``1 / (n + 1) ** SKEW``."""
    weights = list(accumulate(rank**-SKEW for rank in range(1, pages + 1)))
    while True:
        yield from random.choices(range(pages), cum_weights=weights, k=pages)


def with_scans(pages: int, random: Random) -> Iterator[int]:
    """Skewed requests, and between them a crawler that reads the pages in turn."""
    visitors, crawler = skewed(pages, random), cycle(reversed(range(pages)))
    length = max(1, pages // SCAN_PARTS)
    while True:
        yield from chain(islice(crawler, length), islice(visitors, 3 * length))


def of_all_sizes(total_bytes: int, requests: int, random: Random) -> Iterator[list[Entry]]:
    """Skewed requests for entries of log-normal sizes, half of them under 4 kB."""
    sizes, left_bytes = list[int](), total_bytes
    while left_bytes > 0:
        sizes.append(min(max(SIZES[0], round(random.lognormvariate(8.3, 2))), SIZES[1]))
        left_bytes -= sizes[-1]
    sizes[50:50] = SIZES
    return ([Entry(n, sizes[n])] for n in islice(skewed(len(sizes), random), requests))


def with_a_crawler(total_bytes: int, requests: int, random: Random) -> Iterator[list[Entry]]:
    """Skewed requests for pages, among small entries that nobody reads."""
    trail = (Entry(n, TRAIL_BYTES, is_read=False) for n in count())
    for page in _of_one_size(50_000, total_bytes, requests, random):
        yield [*page, *islice(trail, TRAIL)]


def changing_in_size(total_bytes: int, requests: int, random: Random) -> Iterator[list[Entry]]:
    """Fragments fill the cache. Then only large pages are asked for, and then only smaller ones."""
    fragments = iter([Entry(n, 2000, is_read=False) for n in range(total_bytes // 8 // 2000)])
    for fragment in _of_one_size(2000, total_bytes, requests // 3, random):
        yield [*fragment, *islice(fragments, TRAIL)]
    for size_bytes in (100_000, 20_000):
        yield from _of_one_size(size_bytes, total_bytes, requests // 3, random)


def _of_one_size(size: int, total_bytes: int, requests: int, random: Random) -> list[list[Entry]]:
    return [[Entry(n, size)] for n in islice(skewed(total_bytes // size, random), requests)]


def lru_hits(trace: Sequence[int], entries: int) -> Iterator[bool]:
    """For each request, whether a cache of so many entries has the page."""
    cache: OrderedDict[int, None] = OrderedDict()
    for page in trace:
        yield page in cache
        cache[page] = None
        cache.move_to_end(page)
        if len(cache) > entries:
            cache.popitem(last=False)
