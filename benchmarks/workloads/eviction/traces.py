"""The sequences of pages that visitors ask for, and an exact LRU cache to compare with."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, cycle, islice
from random import Random
from typing import Final

SKEW: Final = 0.9
"""The exponent of the Zipf distribution."""

SCAN_PARTS: Final = 10
"""A scan reads one such part of all pages. Three times as many skewed requests follow it."""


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


def lru_hits(trace: Sequence[int], entries: int) -> Iterator[bool]:
    """For each request, whether a cache of so many entries has the page."""
    cache: OrderedDict[int, None] = OrderedDict()
    for page in trace:
        yield page in cache
        cache[page] = None
        cache.move_to_end(page)
        if len(cache) > entries:
            cache.popitem(last=False)
