"""A busy key's context over many network partitions."""

from __future__ import annotations

import pytest

from tests.simulation import many_splits

pytestmark = pytest.mark.slow


def test_a_context_is_short_again_after_many_splits():
    sizes = many_splits.play(20, absent=True, grace=1.0)
    assert sizes.actors > 20
    assert sizes.final_bytes < many_splits.CONTEXT_BYTES_MAX < sizes.peak_bytes
