"""The special cases in which a get's coordinator cannot read its own copy yet.

Either the member has only just started, or the row is not in memory. Both cases end within moments.
So the get (``get.py``) is postponed, and starts again shortly. Each function also notes the reason
in ``quorum``, the get's count of answers and failures, so that the error can name the reason if the
get reaches its deadline.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.ports import WouldBlock
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.eligibility import JUST_STARTED, READ_ALONE


def fail_if_just_started(state: NodeState, quorum: Quorum) -> bool:
    """If this node is an owner that has only just started, count it as failed and return True. Such
    a node must not answer alone: it may be running on an outdated copy of its disk, and no peer has
    had the time to tell it so."""
    if state.node_id not in quorum.owners or state.health.why_not(READ_ALONE) is not JUST_STARTED:
        return False
    quorum.fail(state.node_id, JUST_STARTED)
    return True


def try_read(state: NodeState, quorum: Quorum, read: Callable[[NodeState], object]) -> bool:
    """Call ``read(state)`` without waiting for the disk. False if its rows are not in memory, and
    are being fetched from the disk. If the runtime can repeat the present event instead, this
    raises ``WouldBlock``."""
    try:
        state.reader.working_set.attempt(read, state)  # raises at a cold row, and fetches it
    except WouldBlock:
        if state.reader.working_set.may_retry:
            raise  # This is the first step of the get, which the runtime repeats by itself.
        # A later step, as at a timer, has changed things already, and cannot be repeated.
        quorum.fail(state.node_id, "waits for its disk")
        return False
    return True
