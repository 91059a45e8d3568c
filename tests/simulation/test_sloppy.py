"""Short runs of the simulations of sloppy quorums."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation import many_splits
from tests.simulation.kinds import play

pytestmark = pytest.mark.slow


def test_fallback_coordinators_leave_the_siblings_of_exact_histories():
    findings, happened, _ = zip(*(play("sloppy", seed) for seed in (3, 23, 30)), strict=True)
    assert not any(findings)
    counts = sum(happened, Counter())
    assert counts["coordinated by a fallback member"] > 0
    assert counts["puts that had to succeed"] > 0


def test_a_context_is_short_again_after_many_splits():
    sizes = many_splits.play(20, absent=True, grace=1.0)
    assert sizes.actors > 20
    assert sizes.final_bytes < many_splits.CONTEXT_BYTES_MAX < sizes.peak_bytes
