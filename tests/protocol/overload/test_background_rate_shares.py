"""Read repairs, hints, transfer pages and exchanges share the background rate.

Read repairs did not wait for a turn. A thousand of them a second took the whole rate of an
overloaded node, and left a fiftieth each to the others. Repairs cannot queue either: a repair does
not come back for its turn, and then got a thousandth of the rate.
"""

from __future__ import annotations

from collections import Counter

import pytest

from dynamokv.limits import BACKGROUND_FLOOR, BACKGROUND_ROW_BYTES
from dynamokv.protocol.overload.background_rate import BackgroundRate

pytestmark = pytest.mark.unmeasured

RATE = 16 << 20
SECONDS = 20
PAGE_BYTES = 64 << 10
OTHERS = ("hints", "pages", "exchanges")


def moved(repairs_per_second: int, repair_bytes: int) -> dict[str, float]:
    """The share of the rate that each kind gets while the others take all they can."""
    background_rate = BackgroundRate(RATE)
    background_rate.share = BACKGROUND_FLOOR
    moved: Counter[str] = Counter()
    due = dict.fromkeys(OTHERS, 0.0)
    for step in range(repairs_per_second * SECONDS):
        now = step / repairs_per_second
        if background_rate.take(now, repair_bytes - BACKGROUND_ROW_BYTES, rows=1):
            moved["repairs"] += repair_bytes
        for kind in [kind for kind, at in due.items() if at <= now]:
            if background_rate.turn(now, kind):
                background_rate.spend(now, PAGE_BYTES)
                moved[kind] += PAGE_BYTES
                due[kind] = now + 0.002
            else:
                due[kind] = now + background_rate.pause(now)
    whole = RATE * BACKGROUND_FLOOR * SECONDS
    return {kind: moved[kind] / whole for kind in ("repairs", *OTHERS)}


@pytest.mark.parametrize("repair_bytes", [3 << 10, 1 << 20])
@pytest.mark.parametrize("repairs_per_second", [1000, 5000])
def test_no_kind_takes_the_whole_rate(repairs_per_second: int, repair_bytes: int) -> None:
    shares = moved(repairs_per_second, repair_bytes)
    assert sum(shares.values()) == pytest.approx(1, abs=0.1)
    assert min(shares.values()) > 0.2, shares


def test_a_few_repairs_are_not_delayed() -> None:
    shares = moved(100, 3 << 10)
    wanted = 100 * (3 << 10) / (RATE * BACKGROUND_FLOOR)
    assert shares["repairs"] == pytest.approx(wanted, rel=0.01)
