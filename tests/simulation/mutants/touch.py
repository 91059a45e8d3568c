"""Mutants of touches: what keeps the later of two expiry times, and lets no value outlive its
deletion elsewhere."""

from __future__ import annotations

from typing import Final

from dynamokv.causality.vector_clock import Version, join
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import record as records
from tests.causality import test_vector_clock
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

TOUCHES: Final = (
    Mutant(
        "an owner keeps its own expiry",
        "of two expiry times of one write, the later one stays",
        (Edit(join, "v.lasting(by_dot.get(v.dot, v))", "v"),),
        trial=shown_by(test_vector_clock.test_the_later_expiry_stays_on_either_side),
    ),
    Mutant(
        "the earlier expiry wins",
        "what a touch has promised stays so",
        (Edit(Version.lasting, "< self.expires_ms", "> self.expires_ms"),),
    ),
    Mutant(
        "a greater context brings its own expiry",
        "the record that is behind may have the later expiry",
        (Edit(records.join_checked, " and not _may_differ_in_expiry(held, incoming)", ""),),
    ),
    Mutant(
        "a touch revives what others collect",
        "what was dead below a horizon does not live longer",
        (Edit(NodeState.join, "has_ended(self.horizons, key, held)", "None"),),
    ),
)
