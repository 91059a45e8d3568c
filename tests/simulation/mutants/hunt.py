"""Mutation testing: a mutant's test, or seeds of its simulation, are run without the safeguard.

Rules:
    - A failure counts only if the same run passes with the product as it is.
    - A mutant that uses an undefined name fails for that, and shows nothing about its safeguard.
    - No seed is pinned, because any change of the protocol makes another run of it.
"""

from __future__ import annotations

import io
import re
from contextlib import redirect_stderr, redirect_stdout
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.simulation.kinds import KINDS
from tests.simulation.mutants.patch import Misfit, Mutant
from tests.simulation.watchdog import limited

TESTS: Final = Path(__file__).parents[2]

SEEDS_MAX: Final = 30
"""For one mutant. One of the first few finds it as a rule."""

TEST_SECONDS_MAX: Final = 60.0
"""Of CPU time. A mutant may turn its test into an endless loop."""

_UNDEFINED: Final = re.compile(
    r"NameError|UnboundLocalError|AttributeError: (?!'NoneType')|ImportError"
)


def hunt(mutant: Mutant) -> tuple[bool, str]:
    """Whether the mutant is found, and the failure that shows it, or why none does."""
    finder = mutant.found_by
    # A test runs first as it is, so that nothing is imported under a mutant.
    if finder not in KINDS and (failure := _failure_as_it_is(finder, 0)):
        return False, f"its test does not pass without it\n{failure}"
    for seed in range(SEEDS_MAX if finder in KINDS else 1):
        try:
            with mutant.edit.applied():
                failure = _failure(finder, seed)
        except Misfit as misfit:
            return False, f"it is stale: {misfit}"
        if _UNDEFINED.search(failure):
            return False, f"it is stale: {failure}"
        if failure and not _failure_as_it_is(finder, seed):
            return True, failure
    return False, f"it survives {finder}"


def _failure(finder: str, seed: int) -> str:
    """What a simulation or a test reports, or nothing if it passes."""
    if finder in KINDS:
        findings = KINDS[finder].play(seed).findings
        return f"seed {seed} of {finder}: {findings[0]}" if findings else ""
    # The time limit of the tests would end this process, and name no mutant.
    options = ["-qx", "--timeout=0", "--tb=short", "--assert=plain", "-p", "no:cacheprovider"]
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(out), limited(TEST_SECONDS_MAX):
        code = pytest.main([*options, f"{TESTS}/{finder}"])
    return out.getvalue() if code else ""


_failure_as_it_is = cache(_failure)
