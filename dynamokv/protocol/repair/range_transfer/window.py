"""The window of streams: how many blocks are under way at a time, each of another partition.

One block in each round trip would leave a long link idle. So the window for distant sources follows
the delay of their answers, as in TCP Vegas (Brakmo and Peterson, 1995).

Rules:
    - It begins with one block, and grows by one with each answer that took less than two round
      trips. A later answer shrinks it. So requests that share the link wait behind blocks for about
      one round trip at most.
    - The only block under way from a source may take as long as TCP's slow start, with which an
      idle connection begins again. Otherwise a window of one block that rotates over the sources
      would leave each connection idle, and never grow.
    - It also shrinks while the background rate is used up, because blocks are charged on arrival.
    - Near sources get one request at a time between them. So do those of an earlier release, which
      would refuse a second one.
    - Each importer (``offers``) gets a few requests at a time. It reads them between the tables
      that it builds, and has hardly any calls to serve yet.
"""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.types import NodeId
from dynamokv.wire.messages.features import Feature

WINDOW_BLOCKS_MAX: Final = 32
"""Blocks under way from distant sources, and so their memory: 200 MiB/s at 150 ms."""

SLOW_START_ROUND_TRIPS: Final = 8
"""In these, a connection that begins with ten packets of 1,500 bytes carries more than a block."""

IMPORTER_BLOCKS: Final = 4
"""Blocks under way from one importer."""


class StreamWindow:
    """The block requests of one node that are under way.

    Attributes:
        size: how many of them may be at distant sources.
    """

    def __init__(self, state: ProcessState) -> None:
        self._state = state
        self.size = 1.0
        self._near: set[int] = set()
        self._far: dict[int, NodeId] = {}
        self._importers: dict[int, NodeId] = {}

    @property
    def is_open(self) -> bool:
        """Whether some source may be asked."""
        has_far = bool(self._state.round_trips.distances)
        return not self._near or (has_far and len(self._far) + 1 <= self.size)

    def has_room(self, source: NodeId, *, is_importer: bool = False) -> bool:
        if is_importer:
            return [*self._importers.values()].count(source) < IMPORTER_BLOCKS
        return len(self._far) + 1 <= self.size if self._is_far(source) else not self._near

    def enter(self, id: int, source: NodeId, *, is_importer: bool = False) -> None:
        if is_importer:
            self._importers[id] = source
        elif self._is_far(source):
            self._far[id] = source
        else:
            self._near.add(id)

    def leave(self, id: int) -> None:
        self._near.discard(id)
        self._far.pop(id, None)
        self._importers.pop(id, None)

    def adapt(self, source: NodeId, seconds: float, now: float) -> None:
        """A request was answered, or has timed out, after this time."""
        state = self._state
        if not self._is_far(source):
            return
        round_trips = 2 if source in self._far.values() else SLOW_START_ROUND_TRIPS
        is_in_time = seconds < round_trips * state.round_trip(source)
        if is_in_time and state.load.background_rate.may_work(now):
            self.size = min(WINDOW_BLOCKS_MAX, self.size + 1)
        else:
            self.size = max(1, self.size - 1 / 2)

    def _is_far(self, source: NodeId) -> bool:
        state = self._state
        is_distant = source in state.round_trips.distances
        return is_distant and state.features.supports(source, Feature.REGIONS)
