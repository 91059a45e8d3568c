"""A value whose expiry was extended lives on: no replica forgets that, nor collects the value.

Knows: until when answers have promised each version. A later write may replace it at any time.
"""

from __future__ import annotations

from dynamokv.limits import CLOCK_DRIFT_MAX_MS
from dynamokv.records import record as records
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Checker
from tests.simulation.campaign.key_history import KeyHistory, Seen


class TouchedLivesOn(Checker):
    """Held when an owner forgets a row, and for all replicas in the end."""

    def on_collected(self, key: bytes, history: KeyHistory, seen: Seen, wall_ms: int) -> None:
        """What an owner forgets."""
        for minted in history.minted:
            until_ms = history.lives_until.get(minted.version.dot, 0)
            is_promised = minted.bit & seen.present & ~(seen.removed & history.marked)
            if is_promised and until_ms > wall_ms + CLOCK_DRIFT_MAX_MS:
                text = f"collected, and promised until {until_ms} ms: {minted.label}"
                self.report(Rule.DELETES, key, text)

    def at_the_end(self, key: bytes, history: KeyHistory, copies: list[bytes | None]) -> None:
        """What every replica holds."""
        for copy in dict.fromkeys(filter(None, copies)):
            for version in records.decode(copy).versions:
                until_ms = history.lives_until.get(version.dot, 0)
                if self.durable and 0 < version.expires_ms < until_ms:
                    text = f"{version.value!r} ends {until_ms - version.expires_ms} ms early"
                    self.report(Rule.ACKNOWLEDGED, key, text)
