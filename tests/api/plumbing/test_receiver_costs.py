"""Opening watches, subscriptions and local copies takes work in proportion to their number."""

import asyncio
import contextlib

import pytest

from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.testing import Ring
from tests.cost.counting import bytecodes_of


def watches_of_one_key(kv, count, stack):
    """Each of them then waits for a change."""
    for _ in range(count):
        next(watch := stack.enter_context(kv.watch("k")))
        watch._intake.wait(watch._seen, None, ThreadFuture())


def watches_of_one_atomic_key(kv, count, stack):
    watches_of_one_key(kv.atomic(), count, stack)


def watches_of_many_keys(kv, count, stack):
    for number in range(count):
        next(stack.enter_context(kv.watch(str(number))))


def watches_at_once(kv, count, stack):
    async def run():
        await asyncio.gather(*(kv.asynchronous.wait(str(it), None) for it in range(count)))

    asyncio.run(run())


def subscribers_of_one_channel(kv, count, stack):
    for _ in range(count):
        stack.enter_context(kv.subscribe("news"))


def channels_in_one_call(kv, count, stack):
    stack.enter_context(kv.subscribe(*map(str, range(count))))


def channels_one_by_one(kv, count, stack):
    messages = stack.enter_context(kv.subscribe())
    for number in range(count):
        messages.add(str(number))
        messages.get(timeout=0)


def channels_at_once(kv, count, stack):
    async def run():
        async with kv.asynchronous.subscribe() as messages:
            await asyncio.gather(*(messages.add(str(it)) for it in range(count)))

    asyncio.run(run())


def copies(kv, count, stack):
    flags = kv.bucket("flags", max_stale=1.0)
    for number in range(count):
        flags.get(str(number))


def work_for_each(opening, count):
    """Bytecodes of the whole ring for opening one, and for closing it."""
    with Ring(1) as ring, contextlib.ExitStack() as stack:
        kv = ring.client()
        kv.put("k", 1)
        kv.atomic().put("k", 1)
        opening(kv, 1, stack)
        return bytecodes_of(lambda: (opening(kv, count, stack), stack.close())) / count


@pytest.mark.slow
@pytest.mark.parametrize(
    ("opening", "count"),
    [
        (watches_of_one_key, 10),
        (watches_of_one_atomic_key, 10),
        (watches_of_many_keys, 10),
        (watches_at_once, 30),
        (subscribers_of_one_channel, 10),
        (channels_in_one_call, 30),
        (channels_one_by_one, 15),
        (channels_at_once, 30),
        (copies, 10),
    ],
)
def test_ten_times_as_many_cost_the_same_each(opening, count):
    assert work_for_each(opening, 10 * count) < 1.05 * work_for_each(opening, count)
