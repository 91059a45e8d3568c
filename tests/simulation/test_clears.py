"""The short runs in which a cache is cleared beside writes, under faults."""

from __future__ import annotations

import pytest

from tests.simulation.campaign.presets import PRESETS
from tests.simulation.campaign.run import play

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]


def test_keys_stay_linearizable_beside_clears() -> None:
    outcome = play(PRESETS["clears"].draw(0))
    assert outcome.findings == []
    assert outcome.happened["caches cleared"]
