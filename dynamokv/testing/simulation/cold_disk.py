"""Simulated cold reads: any read may miss the page cache, and none may block the event loop.

A row is *cold* if reading it would have to wait for the disk. On the event loop, such a read raises
``WouldBlock``, and the runtime repeats it on a thread that may wait. This module wraps the reads of
a store, so that a test decides which rows are cold.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from dynamokv.ports import WouldBlock
from dynamokv.runtime.working_set.rows import StoreReads
from dynamokv.storage.page_cache import PageMiss, this_thread
from dynamokv.testing.simulation.chance import Delay
from dynamokv.util.classes import NamedTuple


class ColdDisk(NamedTuple):
    """The reads of a machine's disk.

    Attributes:
        is_cold: asked for each row that the event loop reads, and for the end of each range.
        latency: the delay before a thread reads a cold row. A second such delay passes before the
            event loop has the result.
        polls: a cold read raises ``PageMiss``, as on a fast disk. The event loop then tries again
            itself, before it leaves the read to a thread.
    """

    is_cold: Callable[[bytes], bool]
    latency: Delay
    polls: bool = False

    def reads(self, store: StoreReads) -> StoreReads:
        """The reads of a store on this disk."""

        def check(key: bytes) -> bytes:
            if not this_thread.may_wait and self.is_cold(key):
                # A made-up offset and size of the bytes that the page cache lacks.
                raise PageMiss(0, len(key)) if self.polls else WouldBlock
            return key

        def rows(found: Iterator[Any], end: bytes) -> Iterator[Any]:
            for row in found:
                check(row[0])
                yield row
            check(end)

        def scan(read: Callable[..., Iterator[Any]]) -> Callable[..., Iterator[Any]]:
            return lambda start, end, **options: rows(read(start, end, **options), end)

        return StoreReads(
            get=lambda key: store.get(check(key)),
            head=lambda key: store.head(check(key)),
            scan=scan(store.scan),
            scan_heads=scan(store.scan_heads),
            walk_heads=scan(store.walk_heads),
        )


def refuse_to_wait() -> None:
    """Fail the simulation. Called when protocol code on the event loop is about to wait for the
    disk."""
    raise AssertionError("this read could block the event loop: its step has not fetched the row")
