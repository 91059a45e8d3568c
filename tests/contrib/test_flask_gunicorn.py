"""The short form of ``python -m tests.contrib.flask_logouts``."""

from __future__ import annotations

import pytest

from tests.contrib import flask_logouts


@pytest.mark.timeout(180)
def test_logouts_beside_other_requests_hold_and_lose_no_entry():
    assert flask_logouts.run(logouts=6, workers=1) == (0, 0)
