"""The version of this release, and those of Python that it knows."""

import sys

VERSION = "0.10.0"

ROLLBACK_RELEASES = ("0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0")
"""The releases to which a ring can go back, the oldest first. ``wire/messages/features.py`` has
their feature levels."""

PREVIOUS_RELEASE = ROLLBACK_RELEASES[-1]

IS_KNOWN_PYTHON = sys.implementation.name == "cpython" and sys.hexversion < 0x03_10_0000
"""CPython up to 3.15, on which the tests run. Any other Python gets the standard library's named
tuples and event loop, because our faster ones depend on its private parts."""
