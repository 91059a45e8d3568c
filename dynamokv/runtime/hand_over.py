"""The hand-over of a member whose application ends, as its process or one of its workers calls it.
``protocol/hand_over/`` has the rules, and also ends the call if it makes no progress."""

from __future__ import annotations

from dynamokv.errors import ChangeRefused, DynamoKVError
from dynamokv.logs import get_logger
from dynamokv.ring.record_plan import depends_on
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.management import manage
from dynamokv.wire.messages import Management

log = get_logger("dynamokv.ring")


def is_needed(runtime: Runtime, *, for_good: bool) -> bool:
    """Whether ``hand_over`` may have something to do."""
    state, record = runtime.state, runtime.state.topology
    if record is None or not state.is_member(runtime.node_id) or len(state.member_ids) == 1:
        return False
    return for_good or depends_on(record, runtime.node_id)


async def hand_over(runtime: Runtime, *, for_good: bool) -> None:
    """Let the ring go on without this member, or log why it cannot. ``for_good``: the member
    leaves; otherwise it will return with its disk."""
    if not is_needed(runtime, for_good=for_good):
        return
    action = Management.HAND_OVER if for_good else Management.STEP_ASIDE
    try:
        await manage(runtime, action, [runtime.node_id.hex()], None)
    except ChangeRefused as error:
        log.info("this member stays in the ring: %s", error)
    except DynamoKVError as error:
        log.warning("this member stops before its hand-over has ended: %s", error)
    else:
        what = "left the ring" if for_good else "stepped aside"
        log.info("this member has %s, and the others have its data", what)
