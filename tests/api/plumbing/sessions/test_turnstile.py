"""The order of the calls that wait for their handle to open."""

import asyncio
from itertools import count

import pytest

import dynamokv
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from tests.support.handles import session_of
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.asyncio


@pytest.mark.parametrize("cancelled", range(4))
@pytest.mark.parametrize("rounds", range(3))
async def test_tasks_go_on_in_their_order_whichever_is_cancelled(cancelled, rounds):
    turnstile, passed = Turnstile(), []
    openings = [asyncio.Event() for _ in range(4)]

    async def call(number):
        await turnstile.wait(openings[number].wait)
        passed.append(number)

    tasks = [asyncio.create_task(call(it)) for it in range(4)]
    await asyncio.sleep(0)
    for opening in reversed(openings):
        opening.set()
    for _ in range(rounds):
        await asyncio.sleep(0)
    tasks[cancelled].cancel()
    await asyncio.wait(tasks, timeout=SECONDS)
    assert passed == [it for it in range(4) if not tasks[it].cancelled()]
    assert not turnstile


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
async def test_the_first_writes_of_lazy_handles_keep_their_order(node, key, kind):
    """They were woken in any order, and a new one found the handle open before they ran."""
    url = f"dynamokv://{node.address}"
    with dynamokv.from_url(url) as one, dynamokv.from_url(url) as other:
        early, late = (getattr(it, kind)("meters").asyncio for it in (one, other))
        puts = [asyncio.create_task(early.put(key, it)) for it in range(20)]
        await asyncio.sleep(0)
        until(lambda: session_of(one).opened, "it is open")
        await late.put(key, "last")
        await asyncio.gather(*puts)
        assert await early.get(key) == "last"


async def test_no_write_overtakes_those_that_have_waited_for_a_client_to_connect(node, key):
    kv, numbers = dynamokv.AsyncClient([node.address]), count(1)

    async def write():
        await kv.put(key, next(numbers))

    async def start_and_write():
        await kv.start()
        await write()

    try:
        await asyncio.gather(start_and_write(), *(write() for _ in range(20)))
        assert await kv.get(key) == 21
    finally:
        await kv.aclose()
