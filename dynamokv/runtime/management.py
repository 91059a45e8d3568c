"""Management calls, as the waiting caller sees them: members leave, are removed or given up, or a
change is only planned.

Rules:
    - A call ends when the change is done. If its time is over first, the change goes on, and the
      error says what it waits for. A call that waits for long logs the same.
    - A client passes its call on to a member. The answer is lost if that member stops, and it may
      be the one that leaves. So the client asks again, by id, and a member that is gone meanwhile
      counts as success.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.errors import ChangeRefused, ChangeTimeout
from dynamokv.logs import get_logger
from dynamokv.ring.record import named, undecidable
from dynamokv.runtime.loop import Runtime
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management, Message

log = get_logger("dynamokv.ring")

REMIND_SECONDS: Final = 30.0
"""A call that waits logs so often how far the change is."""

VIEW_MS: Final = 5000
"""How long a client waits for a member's view of the changes."""

PAUSE_SECONDS: Final = 0.5
"""Pause before a client passes a call on again."""


REQUESTS_SECONDS: Final = 5.0
"""How long a member that has left waits for the requests that it still coordinates: their default
timeout."""

LOOK_SECONDS: Final = 0.01
"""Time between two looks at them."""


class View(NamedTuple):
    """Members and changes by id, as a member sees them. Without members, none has answered."""

    members: dict[str, dict[str, Any]]
    changes: dict[str, dict[str, Any]]

    def text(self, wanted: Sequence[str]) -> str:
        """How far the changes of these members are, and what they wait for."""
        if not self.members:
            return "no member answers"
        voters = [member for member in self.members.values() if member["voter"]]
        silent = [member["address"] for member in voters if member["state"] == "down"]
        # Members of earlier releases do not know about disks.
        full = [it["address"] for it in voters if it.get("disk_full") and it["state"] != "down"]
        if undecided := undecidable(silent, len(voters), full):
            return undecided
        told = []
        for node_id in wanted:
            if node_id not in self.members:
                continue
            name, change = self.members[node_id]["address"], self.changes.get(node_id)
            if change is None:
                told.append(f"the ring has not taken the change of {name} yet")
            elif change["blocked_by"]:
                told.append(f"{name}: {change['blocked_by']}")
            else:
                told.append(f"{name}: {change['partitions']} partitions are left to move")
        return "; ".join(told) or "waiting for the other members"


async def manage(
    runtime: Runtime,
    action: Management,
    names: Sequence[str],
    timeout: float | None,
    *,
    newcomers: int = 0,
    accept_loss: bool = False,
) -> dict[str, Any]:
    """Run a management call, and return its result when the change is done.

    Args:
        names: members, by address or by the start of their ids.
        timeout: in seconds; None waits until the change is done.

    Raises:
        ChangeRefused: nothing was changed.
        ChangeTimeout: the change goes on.
    """
    loop, topology = runtime.loop, runtime.state.topology
    until = loop.time() + (limits.DURATION_MS_MAX / 1000 if timeout is None else timeout)
    found = [named(topology, name) if topology is not None else None for name in names]
    wanted = [
        name if member is None else member.node_id.hex()
        for name, member in zip(names, found, strict=True)
    ]
    departs = action in (Management.LEAVE, Management.REMOVE) and None not in found
    while (left := until - loop.time()) > 0:
        budget_ms = max(1, round(left * 1000))
        request = m.ManageRequest(0, 0, budget_ms, action, wanted, newcomers, accept_loss)
        reply = await _reply(runtime, request, until)
        if type(reply) is m.StatusReply:
            result: dict[str, Any] = codec.decode(reply.document)
            if departs and wanted == [runtime.state.node_id.hex()]:
                await end_requests(runtime)
            return result
        if reply is None:
            break
        assert type(reply) is m.Failed
        view = await _view(runtime)
        if departs and view.members and not view.members.keys() & {*wanted}:
            return {}
        if reply.code == m.FailedCode.USAGE:
            raise ChangeRefused(reply.detail)
        if not view.members:
            raise ChangeTimeout("no member answers, so it is not known whether the change goes on")
        await asyncio.sleep(PAUSE_SECONDS)
    text = (await _view(runtime)).text(wanted)
    raise ChangeTimeout(f"not done within {timeout:g} s, and goes on: {text}")


async def _reply(runtime: Runtime, request: m.ManageRequest, until: float) -> Message | None:
    """The reply to a call; None if there is none in time."""
    future: asyncio.Future[Message] = runtime.loop.create_future()
    ticket = runtime.calls.manage(request, future)
    try:
        while (left := until - runtime.loop.time()) > 0:
            done, _ = await asyncio.wait([future], timeout=min(left, REMIND_SECONDS))
            if done:
                return future.result()
            if left > REMIND_SECONDS:
                log.warning("a change goes on: %s", (await _view(runtime)).text(request.members))
        return None
    finally:
        if not future.done():
            runtime.calls.forget(ticket)
            future.cancel()


async def end_requests(runtime: Runtime) -> None:
    """Wait for the requests that this member still coordinates. The application may close it as
    soon as it has left, and their clients would not know what became of them."""
    until = runtime.loop.time() + REQUESTS_SECONDS
    while True:
        if not runtime.member.pending.operations or runtime.loop.time() >= until:
            return
        await asyncio.sleep(LOOK_SECONDS)


async def _view(runtime: Runtime) -> View:
    """The view of this member, or, for a client, of any member that answers."""
    document = runtime.describe() if runtime.committer is not None else await _ask_status(runtime)
    if not document:
        return View({}, {})
    status = codec.decode(document)["status"]
    return View(status["members"], status["changes"])


async def _ask_status(runtime: Runtime) -> bytes:
    """What any member says about itself; empty if none answers."""
    future: asyncio.Future[Message] = runtime.loop.create_future()
    ticket = runtime.calls.submit(m.StatusRequest(0, 0, VIEW_MS), future)
    try:
        reply = await future
    except asyncio.CancelledError:
        runtime.calls.forget(ticket)
        raise
    return reply.document if type(reply) is m.StatusReply else b""
