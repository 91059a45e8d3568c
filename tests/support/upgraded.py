"""Rings whose upgrade is not finished."""

from contextlib import contextmanager
from unittest.mock import patch

from dynamokv.protocol.membership.joining import seeker
from dynamokv.ring.record import BASE_LEVEL


@contextmanager
def founded_earlier():
    """Rings that are founded in this block, or in the decorated test, have the level of 0.9.0."""
    with patch.object(seeker, "FEATURE_LEVEL", BASE_LEVEL):
        yield
