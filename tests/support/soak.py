"""The length of the tests that repeat a fault: ``make chaos SOAK=20`` takes hours."""

import os

SOAK = int(os.environ.get("SOAK") or 1)
"""Multiplies their rounds and seeds."""
