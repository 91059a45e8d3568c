"""One process's writes of a key keep their order in a bucket with indexes, however slow one is."""

import asyncio
import re

import pytest

from dynamokv import Index
from dynamokv.api.indexes import index_upkeep
from dynamokv.api.indexes.indexed_writes import IndexedWrite
from dynamokv.api.plumbing.drivers import Wait
from dynamokv.api.plumbing.turns import ForTurn
from dynamokv.api.transactions import queueing


class Gate(Wait):
    """Holds up the first write before its commit, as a slow owner would."""

    def __init__(self):
        self.is_reached, self.is_open = asyncio.Event(), asyncio.Event()

    async def wait_async(self):
        self.is_reached.set()
        await self.is_open.wait()


@pytest.mark.parametrize("is_passed_by_a_thread", [False, True])
def test_a_slow_write_is_not_overtaken(node, key, monkeypatch, is_passed_by_a_thread):
    users = node.atomic(key)
    users.create_index(Index("by", field="by"))
    users["ada"] = {"by": "nobody"}
    gate = Gate()

    def slow_at_first(write, request, commit=IndexedWrite._commit):
        if not gate.is_reached.is_set():
            yield gate
        return (yield from commit(write, request))

    async def write():
        first = asyncio.ensure_future(users.asyncio.put("ada", {"by": "first"}))
        await gate.is_reached.wait()
        if is_passed_by_a_thread:  # calls of different threads have no order
            await asyncio.to_thread(users.put, "ada", {"by": "thread"})
        second = asyncio.ensure_future(users.asyncio.put("ada", {"by": "second"}))
        await asyncio.wait([second], timeout=0.1)
        gate.is_open.set()
        await asyncio.gather(first, second)

    monkeypatch.setattr(IndexedWrite, "_commit", slow_at_first)
    monkeypatch.setattr(queueing, "TURN_SECONDS_MAX", 0.001)
    asyncio.run(write())
    assert users["ada"] == {"by": "second"}


@pytest.mark.parametrize("is_refused_first", [False, True])
def test_a_write_that_the_fence_refuses_keeps_its_place(node, key, monkeypatch, is_refused_first):
    """The handle forgets its catalogs when the ring changes, so a queued write may be sent as a
    plain one. The next write may learn of the index from a write of another key."""
    users = node.atomic(key)
    users.create_index(Index("by", field="by"))
    users["ada"] = {"by": "nobody"}
    refusal, forgetful = Gate(), []

    def wait_for_turn(write, request, wait=IndexedWrite._wait_for_turn):
        write._pending.turn.offer = lambda _: None  # so no earlier write commits this one
        done = yield from wait(write, request)
        if b"second" in request.content and not forgetful:
            forgetful.append(write)
            write._upkeep.known = index_upkeep._UNKNOWN
        elif b"third" in request.content and is_refused_first:
            yield refusal
        return done

    def queue(write, name, enter=IndexedWrite._enter_queue):
        yield from enter(write, name)
        if write in forgetful:
            refusal.is_open.set()

    async def write():
        values = ({"by": it} for it in ("first", "second", "third"))
        return await asyncio.gather(*(users.asyncio.put("ada", it) for it in values))

    monkeypatch.setattr(IndexedWrite, "_wait_for_turn", wait_for_turn)
    monkeypatch.setattr(IndexedWrite, "_enter_queue", queue)
    first, second, third = asyncio.run(write())
    assert refusal.is_open.is_set()
    assert first < second < third
    assert users["ada"] == {"by": "third"}


def test_a_refused_write_commits_no_later_one_past_a_plain_write(node, key, monkeypatch):
    """The second and third are sent as plain writes. The second is refused while the third is still
    under way, and the fourth still waits in the queue."""
    users = node.atomic(key)
    users.create_index(Index("by", field="by"))
    users["ada"] = {"by": "nobody"}
    second_is_done, forgetful = Gate(), set()

    def wait_for_turn(write, request, wait=IndexedWrite._wait_for_turn):
        forgets = write not in forgetful and re.search(b"second|third", request.content)
        if forgets:
            write._pending.turn.offer = lambda _: None  # so the first does not commit this one
        done = yield from wait(write, request)
        if forgets:
            forgetful.add(write)
            write._upkeep.known = index_upkeep._UNKNOWN
        return done

    def run(write, request, was_refused, run=IndexedWrite.run):
        if was_refused and b"third" in request.content:
            yield second_is_done
        done = yield from run(write, request, was_refused)
        if was_refused:
            second_is_done.is_open.set()
        return done

    async def wake_late(step, wait=ForTurn.wait_async):
        await wait(step)
        offer = getattr(step._turn, "offer", None)
        if offer and b"fourth" in offer.request.content:
            await second_is_done.is_open.wait()

    async def write():
        values = ({"by": it} for it in ("first", "second", "third", "fourth"))
        return await asyncio.gather(*(users.asyncio.put("ada", it) for it in values))

    monkeypatch.setattr(IndexedWrite, "_wait_for_turn", wait_for_turn)
    monkeypatch.setattr(IndexedWrite, "run", run)
    monkeypatch.setattr(ForTurn, "wait_async", wake_late)
    versions = asyncio.run(write())
    assert len(forgetful) == 2
    assert versions == sorted(versions)
