"""Whether the ring can go back to an earlier release, for the status of a member.

Each release has a feature level (``RELEASES``). The way back to a release is *open* while the ring
uses nothing of a higher level. It is *kept open* if a member still runs that release, or has it as
its setting ``rollback_to``: the ring then does not raise its level.
"""

from __future__ import annotations

from dynamokv.protocol.base.features import needed_level
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.version import PREVIOUS_RELEASE, ROLLBACK_RELEASES
from dynamokv.wire.messages.features import RELEASES
from dynamokv.wire.status import StatusOfRollback


def rollback(state: ProcessState) -> StatusOfRollback:
    """The way back to the oldest release that a member runs or has as ``rollback_to``, and so
    keeps open. If there is none, the way back to the previous release."""
    level, cause = needed_level(state.ring.topology)  # ``cause`` names what needs that level
    # The lowest level that any member has announced, this one included.
    lowest = min([state.named_level, *state.features.last_levels.values()])
    own = state.settings.rollback_to
    wanted = [it for it in ROLLBACK_RELEASES if it == own or lowest <= RELEASES[it]]
    release = wanted[0] if wanted else PREVIOUS_RELEASE
    is_open = level <= RELEASES[release]
    return {
        "to": release,
        "open": is_open,
        "kept_open": is_open and bool(wanted),
        "closed_by": "" if is_open else cause,
    }


def rollback_text(way: StatusOfRollback) -> str:
    """The same in words."""
    if not way["open"]:
        return f"rollback to {way['to']}: not possible, because the ring has {way['closed_by']}"
    return f"rollback to {way['to']}: possible" + (", and kept so" if way["kept_open"] else "")
