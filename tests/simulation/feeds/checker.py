"""What the followers of one feed may get. It knows only calls and their results.

Rules:
    - Each value is written by one call only, so a change names its write. Only a counter may have
      the same value again.
    - The first arrivals of a key form a *chain*: versions rise, and each ``old`` is the last
      ``new``. If the chain also ends at the bucket's value, no change is missing or invented, even
      of a write whose outcome is unknown.
    - An expiry gives no change. So the chain may go on from no value after one that expires soon,
      and the copy leaves such a value out.
    - A follower that got ``FeedGap`` is excused from the rest, but not for what it got before.
    - Times only have to be comparable. Of two calls, one is earlier if it ended before the other
      began.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple


class Arrival(NamedTuple):
    """A delivered change. None stands for no value. A new value that ``expires_soon`` is gone by
    the end of the run."""

    key: Hashable
    version: int
    old: Hashable
    new: Hashable
    is_copy: bool = False
    expires_soon: bool = False


@dataclass
class Writes:
    """The values that were ever sent for the keys of a bucket, and those that were refused."""

    tried: set[tuple[Hashable, Hashable]] = field(default_factory=set)
    refused: set[tuple[Hashable, Hashable]] = field(default_factory=set)


class FeedCopy:
    """The copy of a bucket that one feed keeps, from empty.

    Attributes:
        owed: the key and value of each acknowledged write that began after the feed was created,
            with its version if the call returns one.
    """

    def __init__(self, writes: Writes) -> None:
        self._writes = writes
        self.owed: dict[tuple[Hashable, Hashable], int | None] = {}
        self._last: dict[Hashable, Arrival] = {}
        self._acknowledged_at: dict[Arrival, float] = {}
        self._asked: dict[Arrival, list[tuple[float, float]]] = {}  # the calls that returned it

    @property
    def items(self) -> dict[Hashable, Hashable]:
        lasting = (it for it in self._last.values() if not it.expires_soon)
        return {it.key: it.new for it in lasting if it.new is not None}

    def of_batch(self, batch: Iterable[Arrival], began: float, ended: float) -> Iterator[str]:
        """Apply what one call of a follower has returned."""
        for it in batch:
            if it not in self._asked:
                yield from self._of_first_arrival(it)
                self._last[it.key] = it
            elif not it.is_copy and self._acknowledged_at.get(it, inf) < began:
                yield f"an acknowledged change is back: {it}"
            self._asked.setdefault(it, []).append((began, ended))

    def _of_first_arrival(self, it: Arrival) -> Iterator[str]:
        if it.new is not None and (it.key, it.new) not in self._writes.tried:
            yield f"a change that nobody wrote has arrived: {it}"
        if (last := self._last.get(it.key)) is None:
            return
        if it.version < last.version or (it.version == last.version and not it.is_copy):
            yield f"changes are out of order: {it} after {last}"
        elif it.is_copy and it.new != last.new:
            yield f"a copy differs from the last change: {it} after {last}"
        elif not it.is_copy and it.old != last.new and not (last.expires_soon and it.old is None):
            yield f"a change is missing or was never committed: {it} after {last}"

    def of_acknowledgement(
        self, batch: Iterable[Arrival], got_at: float, began: float, ended: float
    ) -> Iterator[str]:
        """``acknowledge`` has returned True for a batch that its follower had since ``got_at``."""
        for it in batch:
            self._acknowledged_at.setdefault(it, ended)
            if not it.is_copy and any(got_at < a and b < began for a, b in self._asked[it]):
                yield f"a follower acknowledges what another has taken over: {it}"

    def of_refusals(self) -> Iterator[str]:
        """It may be asked at any time, also after a gap."""
        for it in self._asked:
            if (it.key, it.new) in self._writes.refused:
                yield f"a refused write has arrived: {it}"

    def of_end(self, bucket: Mapping[Hashable, Hashable]) -> Iterator[str]:
        """Nobody writes, the followers have had their time, and none has got ``FeedGap``."""
        arrived = {
            (it.key, it.new, version) for it in self._asked for version in (it.version, None)
        }
        for write, version in self.owed.items():
            if (*write, version) not in arrived:
                yield f"an acknowledged write never arrives: {write}, version {version}"
        items = self.items
        for key in sorted(items.keys() | bucket.keys(), key=repr):
            if items.get(key) != bucket.get(key):
                yield f"the copy differs: {key} is {items.get(key)}, and not {bucket.get(key)}"
