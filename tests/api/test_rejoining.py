"""Members in memory that were given up while they were away: the handle stays, and serves again."""

from __future__ import annotations

import asyncio

import pytest

import dynamokv
from dynamokv.protocol.effects import Send
from dynamokv.ring.record import MemberState
from dynamokv.runtime.loop import Runtime
from dynamokv.wire.messages import ChangeRequest
from tests.waiting import pass_time, until


def give_up(runtime: Runtime) -> None:
    """What the others do with a member that is silent for ten seconds. Here it asks for that."""
    leader = runtime.state.leader()
    assert leader is not None
    assert leader != runtime.state.node_id
    request = ChangeRequest(0, runtime.state.node_id, MemberState.LOST)
    runtime.executor.perform([Send(leader, request)])
    runtime.flush()


def test_it_joins_again_under_the_same_handle() -> None:
    with dynamokv.join() as a, dynamokv.join(seeds=[a.address]) as b:
        b["key"] = "value"
        before = b.node_id
        b._session.view(give_up)
        until(lambda: b.node_id != before and b.status()["state"] == "serving", "a new place")
        assert b["key"] == "value"
        b["key"] = "later"
        assert a["key"] == "later"
        assert a.status()["members"].keys() == {a.node_id, b.node_id}


def test_calls_fail_meanwhile_and_can_be_tried_again() -> None:
    async def main() -> None:
        async with dynamokv.AsyncNode() as a, dynamokv.AsyncNode(seeds=[a.address]) as b:
            before = b.node_id
            give_up(b._session.running())
            failed = 0
            async with asyncio.timeout(15):
                while b.node_id == before:
                    try:
                        await b.put("key", 1)
                    except dynamokv.Unavailable:
                        failed += 1
                    await asyncio.to_thread(pass_time, 0.01)
            await b.put("key", 2)
            assert await a.get("key") == 2
            assert failed

    asyncio.run(main())


def test_closing_ends_the_attempt() -> None:
    a = dynamokv.join()
    b = dynamokv.join(seeds=[a.address])
    before = b.node_id
    b._session.view(give_up)
    until(lambda: before not in a.status()["members"], "the member to be given up")
    a.close()
    b.close()
    with pytest.raises(dynamokv.ClosedError):
        b.get("key")
