"""Lets a backup or an export wait for hinted handoff, and warns of the hints that remain.

A backup or an export reads a quorum of each key's owners. A sloppy write may be on fewer owners
than that, or only in the hints of fallback members.

Rules:
    - The members are asked about their hints before the first key is read. A hint that is delivered
      later may reach its owner after that key was read.
    - If hints are meant for a member that answers, the task waits for their delivery, so that a
      backup just after an outage has the writes of that outage.
    - Hints for a member that does not answer cannot be delivered. They cause a warning, not an
      error, because a backup matters most while members are failing.
"""

from __future__ import annotations

from typing import Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.bulk.pace import RETRY_SECONDS
from dynamokv.util.logs import get_logger

DELIVERY_SECONDS: Final = 30.0
"""The longest wait for hints to be delivered. A limit is needed because two members may both answer
this process, and yet be unable to reach each other."""

LOOK_SECONDS: Final = 0.5
"""The time between two polls of the members."""

_log = get_logger("dynamokv.backup")


def warn_of_hints(store: BlockingStore, task: str) -> None:
    """Wait for the hints that can be delivered. Then log a warning if a member has hints, or may
    have some. ``task`` is the word for the caller in the warning, such as "backup"."""
    ring = Internals(store)
    until = ring.clock.monotonic() + DELIVERY_SECONDS
    found = ring.hint_holders(RETRY_SECONDS)  # the longest wait if a rate limit refuses it
    while found.are_deliverable and ring.clock.monotonic() < until:
        ring.sleep(LOOK_SECONDS)
        found = ring.hint_holders(RETRY_SECONDS)
    holders, silent, _ = found
    reasons = [f"hints wait on {', '.join(holders)}"] if holders else []
    if silent:
        reasons.append(f"{', '.join(silent)} did not answer, and may hold hints")
    if reasons:
        _log.warning(
            "this %s may miss acknowledged sloppy writes that have not reached their owners (%s): "
            "repeat it when `status` shows all members up and no hints",
            task,
            "; ".join(reasons),
        )
