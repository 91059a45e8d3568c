"""Warns that a backup or an export may miss writes that wait for hinted handoff.

Both read a quorum of each key's owners. A sloppy write may be on fewer owners than that, or only in
the hints of fallback members.

Rules:
    - The members are asked before the first key is read. A hint that is delivered later may reach
      its owner after that key was read.
    - It is a warning, not an error, because a backup matters most while members are failing.
"""

from __future__ import annotations

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.bulk.pace import RETRY_SECONDS
from dynamokv.util.logs import get_logger

_log = get_logger("dynamokv.backup")


def warn_of_hints(store: BlockingStore, task: str) -> None:
    """Log a warning if a member has hints, or may have some. ``task`` is what the warning names."""
    holders, silent = Internals(store).hint_holders(RETRY_SECONDS)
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
