"""What came of one run."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from tests.simulation.campaign.findings import Finding
from tests.simulation.campaign.plan import Plan


@dataclass(slots=True)
class Outcome:
    """What came of one plan.

    Attributes:
        fingerprint: of all that happened.
        struck: how often each family did harm.
        happened: events, rare states, requests.
        served: the applications whose calls were answered during the chaos.
    """

    plan: Plan
    findings: list[Finding] = field(default_factory=list)
    fingerprint: str = ""
    struck: Counter[str] = field(default_factory=Counter)
    happened: Counter[str] = field(default_factory=Counter)
    served: list[str] = field(default_factory=list)
    writes: int = 0
    reads: int = 0
