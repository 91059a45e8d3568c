"""What must hold whatever fails, a file for each rule of the test plan."""

from __future__ import annotations

from collections.abc import Callable

from tests.simulation.campaign.checkers.acknowledged import AcknowledgedStays
from tests.simulation.campaign.checkers.answers import AnswersAreTrue, RefusedIsNotMade
from tests.simulation.campaign.checkers.convergence import CopiesAreEqual
from tests.simulation.campaign.checkers.deletes import ReplacedStaysAway
from tests.simulation.campaign.checkers.erasure import OnlyTheSeenIsErased
from tests.simulation.campaign.checkers.evictions import EvictedAsDeleted
from tests.simulation.campaign.checkers.fallback_replicas import StandInsAreTold
from tests.simulation.campaign.checkers.once import MadeOnce
from tests.simulation.campaign.checkers.quorum import QuorumsMeet
from tests.simulation.campaign.checkers.replaced import PlainWritesReplace
from tests.simulation.campaign.checkers.touched import TouchedLivesOn
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.history import Checker


def all_checkers(
    report: Callable[[Rule, bytes, str], None], *, durable: bool, repeats: bool = False
) -> list[Checker]:
    """One of each. Not ``durable``: what was acknowledged may be lost, so that rule (a) and the
    reads of rule (c) are not held. ``repeats``: a request may come twice."""
    checkers: list[Checker] = []
    if not repeats:
        checkers += [kind(report, durable=durable) for kind in (MadeOnce, RefusedIsNotMade)]
    return checkers + [
        kind(report, durable=durable)
        for kind in (
            AnswersAreTrue,
            AcknowledgedStays,
            OnlyTheSeenIsErased,
            QuorumsMeet,
            StandInsAreTold,
            ReplacedStaysAway,
            PlainWritesReplace,
            CopiesAreEqual,
            TouchedLivesOn,
            EvictedAsDeleted,
        )
    ]
