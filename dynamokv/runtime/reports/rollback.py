"""Whether the ring can go back to the previous release, for the status of a member.

The way back is *open* until the upgrade is finished. Finishing it raises the ring's feature level,
which enables formats that the previous release cannot read. The way is *kept open* while a member
still runs the previous release, or has the setting ``rollback_to``. The upgrade then cannot be
finished.
"""

from __future__ import annotations

from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.version import PREVIOUS_RELEASE, VERSION
from dynamokv.wire.status import StatusOfRollback


def rollback(state: ProcessState) -> StatusOfRollback:
    """The way back to the previous release."""
    # ``BASE_LEVEL`` is the feature level of the previous release. A member announces it if it runs
    # that release, or has ``rollback_to`` while the ring is still at that level.
    is_open = state.ring.topology is None or state.ring.topology.level == BASE_LEVEL
    # The level that this member announces, and the last one heard from each of the others.
    announced_levels = state.named_level, *state.features.last_levels.values()
    return {
        "to": PREVIOUS_RELEASE,
        "open": is_open,
        "kept_open": is_open and BASE_LEVEL in announced_levels,
        "closed_by": "" if is_open else f"enabled the features of {VERSION}",
    }


def rollback_text(way: StatusOfRollback) -> str:
    """The result of ``rollback`` as a line of text for an operator."""
    if not way["open"]:
        return f"rollback to {way['to']}: not possible, because the ring has {way['closed_by']}"
    return f"rollback to {way['to']}: possible" + (", and kept so" if way["kept_open"] else "")
