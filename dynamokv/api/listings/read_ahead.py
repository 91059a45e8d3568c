"""Read-ahead for range scans: the pages of several partitions are requested together, and handed
out in order.

A scan that asks for one page after the other spends most of its time waiting, and keeps only one
member busy. But each page names the start of the next one, so the pages of one partition cannot be
requested together. The scan is therefore cut into *lanes*: runs of partitions, each of which has at
most one request under way.

A *position* is a partition's number, followed by the storage name of a key. ``next_page`` is a
generator for a driver: it yields a list of requests, and receives their replies.

Rules:
    - The first request goes alone, and the number of lanes grows with each success. So a caller
      that wants a few keys pays for one page.
    - Lanes behind the first one stop when they hold ``PAGES_AHEAD`` pages. So memory is bounded.
    - Only an error of the first lane is raised, and the call can then be repeated. After any error,
      the scan goes on with one lane.
    - If partitions have few rows, more of them share a lane. Otherwise listing an empty store would
      take as many requests as there are partitions.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.replies import error_of
from dynamokv.records.keys import ordinary_range, partition_of, partition_range
from dynamokv.wire import messages as m

LANES: Final = 4
"""The most requests under way: enough to keep the members of a small ring busy."""

PAGES_AHEAD: Final = 8
"""Pages that a lane holds at most. A page has up to 1 MiB, and one record more."""

FIRST_WIDTH: Final = 8
"""Partitions of the first lane."""

LANE_KEYS: Final = 4 * limits.SCAN_PAGE_ITEMS
"""A lane is given as many partitions as are expected to have this many keys. That is about half of
a page from one replica."""

_LOAD_REFUSALS: Final = (m.FailedCode.OVERLOADED, m.FailedCode.RATE_LIMITED)

Span = tuple[bytes, int]
"""A position, and the partition before which a scan from there ends."""


class _Lane:
    """One lane. ``start`` and ``until`` are the part that is still to be read. ``pages`` has the
    pages that are read but not yet handed out, each with its start position."""

    def __init__(self, start: bytes, until: int) -> None:
        self.start = start
        self.until = until
        self.pages: deque[tuple[bytes, m.Scanned | m.Page]] = deque()

    @property
    def is_read(self) -> bool:
        return partition_of(self.start) >= self.until


class ReadAhead:
    """The pages of some spans, in their order.

    Args:
        request: makes the ``Scan`` or ``ReadPage`` for a span.
        skips_atomic: if a page ends among the atomic keys of a partition, skip the rest of them,
            and go on with the next partition.
    """

    def __init__(
        self,
        spans: Iterable[Span],
        request: Callable[[bytes, int], Any],
        *,
        skips_atomic: bool = False,
    ) -> None:
        self._skips_atomic = skips_atomic
        self._spans = deque(spans)
        self._request = request
        self._lanes: deque[_Lane] = deque()
        self._at_once = 1
        self._width = FIRST_WIDTH  # the partitions of the next lane

    @property
    def over(self) -> bool:
        """Whether all pages were handed out."""
        return not self._lanes and not self._spans

    def next_page(self) -> Call[tuple[bytes, m.Scanned | m.Page]]:
        """The position at which the next page starts, and the page."""
        while not self._lanes or not self._lanes[0].pages:
            yield from self._read()
        lane = self._lanes[0]
        page = lane.pages.popleft()
        if lane.is_read and not lane.pages:
            self._lanes.popleft()
        return page

    def skip_to(self, position: bytes) -> None:
        """Skip the rows before ``position``, which lies further on in the present partition.
        Nothing is skipped if the next page has been read already."""
        if not self._lanes[0].pages:
            self._lanes[0].start = position

    def _read(self) -> Call[None]:
        """Request one more page for each of the first lanes."""
        while self._spans and len(self._lanes) < self._at_once:
            self._lanes.append(self._next_lane())
        lanes = [it for it in self._lanes if not it.is_read and len(it.pages) < PAGES_AHEAD]
        del lanes[self._at_once :]
        replies = yield [self._request(lane.start, lane.until) for lane in lanes]
        self._at_once = min(LANES, 2 * self._at_once)
        for lane, reply in zip(lanes, replies, strict=True):
            if type(reply) is m.Failed:
                self._at_once = 1
            else:
                self._take(lane, reply)
        # If the first lane was refused because of load while other lanes were read too, those lanes
        # may have caused the load. So the error is not raised, and ``next_page`` repeats the first
        # lane's request alone.
        first = replies[0]
        if type(first) is m.Failed and (len(lanes) == 1 or first.code not in _LOAD_REFUSALS):
            raise error_of(first)

    def _next_lane(self) -> _Lane:
        start, end = self._spans.popleft()
        until = min(end, partition_of(start) + self._width)
        if until < end:
            self._spans.appendleft((partition_range(until)[0], end))
        return _Lane(start, until)

    def _take(self, lane: _Lane, page: m.Scanned | m.Page) -> None:
        """Keep a page. Also adjust how many partitions later lanes get, so that a lane needs about
        one page."""
        # ``following`` is where the next page starts. Within a partition, the atomic keys come
        # after the ordinary ones.
        last = partition_of(page.following)
        if self._skips_atomic and last < lane.until and page.following >= ordinary_range(last)[1]:
            page = page._replace(following=partition_range(last)[1])
        covered = partition_of(page.following) - partition_of(lane.start)
        lane.pages.append((lane.start, page))
        lane.start = page.following
        # If this lane has ended without filling its page, widen later lanes: the emptier the page,
        # the wider. If this lane needs a further page, narrow later lanes to as many partitions as
        # this page has covered.
        if len(page.keys) < limits.SCAN_PAGE_ITEMS and lane.is_read:
            self._width = max(self._width, covered * LANE_KEYS // (len(page.keys) + 1))
        elif not lane.is_read:
            self._width = max(1, covered)
