"""Which cases run for every commit (``program``), and which only in the long tests (``chaos``)."""

import pytest


def case(*values, always=False):
    return pytest.param(*values, marks=pytest.mark.program if always else pytest.mark.chaos)


def releases(names, *, always=()):
    """Runs a test with each of these releases as its fixture ``old``."""
    cases = [case(name, always=name in always) for name in names]
    return pytest.mark.parametrize("old", cases, indirect=True)
