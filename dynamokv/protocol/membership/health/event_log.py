"""Event log: one line at INFO for each step in a member's life, and for each change of members.

These lines have both the address and the id of a member. All other messages use the address.
They are ``Report`` effects, whose first field, ``"ring"``, is the area of the operator's log.
"""

from __future__ import annotations

from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.ring.record import RingRecord, addresses_of
from dynamokv.types import NodeId


def full_name(address: str, node_id: NodeId) -> str:
    return f"{address} (id {node_id.hex()[:8]})"


def own_event(state: ProcessState, done: str) -> Report:
    """The line that says what this member has done. ``done`` is a phrase, as "left the ring"."""
    name = full_name(state.settings.address, state.node_id)
    return Report("ring", "INFO", f"this member, {name}, has {done}")


def member_changes(before: RingRecord | None, after: RingRecord) -> list[Effect]:
    """A line for each member that has gone or come between two topologies."""
    if before is None:
        return []
    old = addresses_of(before)
    new = addresses_of(after)
    changes = (old, new, "is no longer in the ring"), (new, old, "is new in the ring")
    return [
        Report("ring", "INFO", f"member {full_name(address, member)} {what}")
        for these, others, what in changes
        for member, address in these.items()
        if member not in others
    ]


def n_changes(state: ProcessState, after: RingRecord) -> list[Effect]:
    """A log line if this topology changes ``n``, the number of copies of each key.

    The first topology after a start causes a warning if its ``n`` differs from the setting ``n``,
    because the operator may believe that the setting applies.
    """
    before = state.ring.topology
    setting = state.settings.n
    if before is not None:
        text = f"the ring's n has changed from {before.n} to {after.n}, whatever the setting n says"
        return [Report("ring", "INFO", text)] if before.n != after.n else []
    text = (
        f"the ring has n={after.n}, which wins over this member's setting n={setting}: the setting "
        f"only founds a ring. Set it to {after.n}; `python -m dynamokv change-n` changes the ring's"
    )
    return [Report("ring", "WARNING", text)] if setting != after.n else []
