"""(b) None is invented: a request makes its write once, or, for a reason, twice.

A write without a context is made again when other owners have shown its coordinator what the first
one did not cover. The second one replaces the first, and all that was shown. None is made after the
user was told: it would replace what was written since.

Knows: that no two requests of a workload have the same value. Not to be held where the network
repeats frames: the transport does not, and a coordinator relies on it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Checker, Mint
from tests.simulation.campaign.key_history import Minted


class MadeOnce(Checker):
    """Held at every write."""

    def __init__(self, report: Callable[[Rule, bytes, str], None], *, durable: bool) -> None:
        super().__init__(report, durable=durable)
        self._again: dict[bytes, int] = {}
        self._written: Counter[tuple[bytes, bytes]] = Counter()

    def on_mint(self, mint: Mint) -> None:
        """Each request has a value of its own; only deletes look alike, and discards of sets."""
        if mint.first is not None:
            self._made_again(mint, mint.first)
            return
        version = mint.minted.version
        if version.tombstone or mint.history.values_repeat:
            return
        if version.value in mint.history.repeated:
            return  # ``lost_writes.py`` judges these
        self._written[mint.key, version.value] += 1
        times = self._written[mint.key, version.value]
        if times > 1:
            text = f"{mint.minted.label} was written {times} times, and asked for once"
            self.report(Rule.ERASURE, mint.key, text)

    def _made_again(self, mint: Mint, first: Minted) -> None:
        """For a reason, in time, once, over the first one, and as it was."""
        again = self._again.get(mint.key, 0)
        self._again[mint.key] = again | mint.minted.bit
        news = mint.shown & ~(first.saw | first.bit)
        wrong = {
            "though nothing was shown that it did not cover": not news,
            "after its user was told": bool(mint.history.acknowledged & first.bit),
            "more than once": bool(again & first.bit),
            "beside the first one": not mint.minted.saw & first.bit,
            "and changed": mint.minted.version._replace(dot=first.version.dot) != first.version,
        }
        for why, is_so in wrong.items():
            if is_so:
                self.report(Rule.ERASURE, mint.key, f"{first.label} was made again {why}")
