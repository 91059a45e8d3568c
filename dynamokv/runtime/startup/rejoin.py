"""Rejoining: a member that was away for too long has lost its place. It joins again under a new id,
and the application keeps its handle.

A member with a data directory rejoins only in these cases:

- ``remove_after`` or ``leave_on_exit`` is set;
- it gives way to a rival ring;
- its directory is lost.

In any other case it stays out, because it was removed on purpose, or its place was given to another
member.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import replace
from typing import Final

from dynamokv.config import NodeConfig
from dynamokv.errors import DynamoKVError
from dynamokv.protocol.membership.phase import Phase
from dynamokv.runtime.process.loop import Hooks
from dynamokv.runtime.process.management import finish_requests
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.startup.member import open_node
from dynamokv.util import real_time
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

PAUSE_SECONDS: Final = 1.0
"""Time between two attempts."""


async def rejoin(lost: MemberRuntime, config: NodeConfig, timeout: float) -> MemberRuntime:
    """Close a member that has lost its place, and join the same ring again. Repeated until it
    succeeds or is cancelled."""
    life = lost.core.life
    # A member that has given way to another ring, has lost its directory or has left has logged
    # that already. ``successors`` are the addresses of the ring to which it has given way, if any.
    if not (life.successors or lost.lost_directory or life.phase is Phase.LEFT):
        log.warning(
            "this member was away for too long, and the ring has removed it: joining again as a "
            "new member"
        )
    others = life.ring_addresses
    # Finish the requests that the old member coordinates, so that clients learn their outcome.
    await finish_requests(lost)
    seeds = tuple(dict.fromkeys([*config.seeds, *others]))
    # Without ``expect_members``, it cannot found a ring of its own by mistake. The setting
    # ``replace`` names a lost member whose place to take, which is only for the first start.
    config = replace(config, seeds=seeds, expect_members=None, replace=None)
    # The application's calls wait meanwhile, and are then passed to the new member. That includes
    # the calls in ``retries`` that the old member could not serve, and was going to repeat.
    with closing(lost.calls.hold(lost.core.pending.retries)) as held:
        await _close(lost)
        successor = await _open(config, timeout, lost.hooks)
        held.pass_to(successor.calls)
    return successor


async def _open(config: NodeConfig, timeout: float, hooks: Hooks) -> MemberRuntime:
    while True:
        try:
            return await open_node(config, timeout, hooks)
        except DynamoKVError as error:
            log.warning("joining again failed, and will be retried: %s", error)
            await real_time.sleep(PAUSE_SECONDS)


async def _close(lost: MemberRuntime) -> None:
    """Close the member completely, even if this call is cancelled, so that its sockets are
    freed."""
    task = asyncio.create_task(lost.close())
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await task
        raise
