"""Whether the ring can go back to the previous release, for the status of a member."""

from __future__ import annotations

from dynamokv.protocol.base.features import needed_level
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.version import PREVIOUS_RELEASE
from dynamokv.wire.messages.features import PREVIOUS_LEVEL
from dynamokv.wire.status import StatusOfRollback


def rollback(state: ProcessState) -> StatusOfRollback:
    """``kept_open``: a member runs the previous release, or has the setting ``rollback_to``."""
    level, cause = needed_level(state.ring.topology)
    is_open = level <= PREVIOUS_LEVEL
    named = [state.named_level, *state.features.last_levels.values()]
    return {
        "to": PREVIOUS_RELEASE,
        "open": is_open,
        "kept_open": is_open and min(named) <= PREVIOUS_LEVEL,
        "closed_by": "" if is_open else cause,
    }


def rollback_text(way: StatusOfRollback) -> str:
    """The same in words."""
    if not way["open"]:
        return f"rollback to {way['to']}: not possible, because the ring has {way['closed_by']}"
    until = "kept so" if way["kept_open"] else "only the setting rollback_to keeps it so"
    return f"rollback to {way['to']}: possible, and {until}"
