"""The version of this release, and the versions of Python that it is tested on."""

import sys

VERSION = "0.10.0"

PREVIOUS_RELEASE = "0.9.0"
"""The release from which a running ring is upgraded, and to which it can go back."""

IS_KNOWN_PYTHON = sys.implementation.name == "cpython" and sys.hexversion < 0x03_10_0000
"""CPython up to 3.15, on which the tests run. Any other Python gets the standard library's named
tuples and event loop, because our faster versions of these depend on private parts of CPython."""
