"""Rings whose upgrade is not finished."""

from contextlib import contextmanager
from unittest.mock import patch

from dynamokv.protocol.membership.joining import seeker


@contextmanager
def founded_earlier():
    """Rings that are founded in this block, or in the decorated test, have no level, like those of
    a release before 0.7."""
    with patch.object(seeker, "FEATURE_LEVEL", 0):
        yield
