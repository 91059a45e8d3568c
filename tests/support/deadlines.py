"""Finds a deadline that was not reported. Its work would wait until another tick is due."""

from __future__ import annotations

from dynamokv.protocol.base.deadlines import UNKNOWN
from dynamokv.protocol.node import MemberNode


def assert_deadlines_reported(node: MemberNode, event: object) -> None:
    """Nothing is due earlier than ``state.deadlines`` says after this event."""
    state, deadlines = node.state, node.state.deadlines
    if deadlines.background == UNKNOWN:
        return
    for part in (*node.mechanisms, state.load.background_rate):
        is_polled = part is node.builder and state.trees.unknown
        assert is_polled or part.due >= deadlines.background, (
            f"{type(part).__name__} has not reported its deadline after {event}"
        )
    assert min(node.pending.next_deadline(), state.leases.due) >= deadlines.idle_until, (
        f"a request has not reported its deadline after {event}"
    )
