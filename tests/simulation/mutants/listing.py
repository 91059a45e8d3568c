"""Mutants of listings: what lets every key that stands still be shown once."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.coordinator.agreed_pages import Comparison
from dynamokv.protocol.coordinator.scan import Scans
from tests.protocol.coordinator import test_agreed_pages
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

LISTINGS: Final = (
    Mutant(
        "a page asks one owner",
        "one owner may have missed writes, and a quorum has not",
        (Edit(Scans._ask, "Consistency.QUORUM", "Consistency.ONE"),),
    ),
    Mutant(
        "a page ends where the longest answer does",
        "behind the end of an answer are rows that it did not show",
        (Edit(Scans._merge, "min(following, own.following)", "max(following, own.following)"),),
    ),
    Mutant(
        "an owner lists alone although the roots differ",
        "the other owners of the quorum have writes that it has missed",
        (Edit(Comparison.on_answer, "{*self._asked[peer]}", "set()"),),
        trial=shown_by(test_agreed_pages.test_a_page_ends_before_a_partition_that_differs),
    ),
    Mutant(
        "a page counts a copy that this node has no more",
        "the owners are those under which they were chosen",
        (Edit(Scans._finish, "page.version != state.version", "False"),),
    ),
)
