"""Tests of features that the oldest supported release of a library does not have."""

from importlib.metadata import version

import pytest
from packaging.version import Version


def since(library, release):
    """A mark that skips a test where the library is older."""
    is_older = Version(version(library)) < Version(release)
    return pytest.mark.skipif(is_older, reason=f"{library} has this from {release} on")
