"""Asks for the hand-over of a member whose application ends: it gives its data and its vote to the
others, so that the ring can go on without it.

There are two kinds. A member either *leaves* the ring permanently, or *steps aside*: it keeps its
place, and will return with its disk.

The member's own process may ask, or one of its workers. The request has no timeout, because the
member itself refuses it once the hand-over makes no progress.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.errors import ChangeRefused, DynamoKVError
from dynamokv.ring.record_plan import depends_on
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.process.management import manage
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages import Management

log = get_logger("dynamokv.ring")

type IsGuess = Callable[[], bool]
"""Says whether the end of the application is only a guess: perhaps just one worker process ends,
and the server goes on with another."""


def is_needed(runtime: Runtime, *, permanently: bool) -> bool:
    """Whether ``hand_over`` may have something to do. ``permanently``: the member leaves, and will
    not return with its disk.

    Even the last member of a ring may have to wait before it stops. Another member may have left
    because it mistook the end of a worker for the end of its host, and be about to return.
    """
    state = runtime.state
    record = state.ring.topology
    if record is None or not state.ring.is_member(runtime.node_id):
        return False
    if permanently:
        # A ring that is still in its first epoch has never had another member.
        return len(state.ring.member_ids) > 1 or record.epoch > 1
    # The member keeps its place, so it hands over only if the ring is too small for a majority
    # without it. ``or_soon`` also counts the partitions that the member is still copying.
    return depends_on(record, runtime.node_id, or_soon=True)


async def hand_over(
    runtime: Runtime, *, permanently: bool, is_guess: IsGuess = lambda: False
) -> bool:
    """Let the ring go on without this member, or log why it cannot. Returns whether it can.

    Args:
        permanently: the member leaves; otherwise it will return with its disk.
        is_guess: whether its application may go on after all. A hand-over that rests on such a
            guess is given up sooner. If it was given up, and the host is by then known to stop, it
            is tried again.
    """
    if not is_needed(runtime, permanently=permanently):
        return True
    action = Management.HAND_OVER if permanently else Management.STEP_ASIDE
    if permanently and is_guess():
        action = Management.HAND_OVER_ON_GUESS
    try:
        await manage(runtime, action, [runtime.node_id.hex()], None)
    except ChangeRefused as error:
        if action is Management.HAND_OVER_ON_GUESS and not is_guess():
            return await hand_over(runtime, permanently=True)
        log.info("this member stays in the ring: %s", error)
    except DynamoKVError as error:
        log.warning("this member stops before its hand-over has ended: %s", error)
    else:
        if not permanently:  # the member itself logs that it has left
            log.info("this member has stepped aside, and the others have its data")
        return True
    return False
