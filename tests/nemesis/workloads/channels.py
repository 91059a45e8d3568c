"""Channels: a subscriber gets a message at most once, in the order of its publisher. If it does not
get one that was acknowledged, a later message has ``missed`` set.

A publisher is a process. Its messages are in order if one's call ended before the other's began.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.history import grouped
from tests.nemesis.workloads.workload import Finding, Workload

CHANNELS = 2
LISTEN_SECONDS = (1.0, 20.0)
LOOK_SECONDS = 0.5
BURST_MAX = 3

OVERTAKING_SECONDS = 10.0
"""A message may arrive after those of other publishers, but not after one that is so much newer."""


class Channels(Workload):
    name = "channels"
    tasks = 1
    rest_seconds = 0.3
    needed: ClassVar = {"published": 60, "received without a mark": 100}

    async def turn(self, caller):
        channel = caller.key(among=CHANNELS)
        until = caller.now() + caller.random.uniform(*LISTEN_SECONDS)
        await asyncio.gather(self._listen(caller, channel, until), self._talk(caller, until))

    async def probe(self, caller, key):
        """Returns whether a message of this process has come back to it."""
        async with self._subscribed(caller, key) as receive:
            if receive is None or await self._publish(caller, key) is FAILED:
                return False
            return await receive() not in (None, FAILED)

    async def _talk(self, caller, until):
        while caller.now() < until and not caller.stopping:
            channel, size = caller.key(among=CHANNELS), caller.random.randint(1, BURST_MAX)
            await asyncio.gather(*(self._publish(caller, channel) for _ in range(size)))
            await caller.rest(caller.random.uniform(0, 2 * self.rest_seconds))

    async def _publish(self, caller, channel):
        value, bucket = caller.unique(), caller.kv.bucket(self.name)
        return await caller.call(channel, "publish", value, bucket.publish(channel, value))

    async def _listen(self, caller, channel, until):
        async with self._subscribed(caller, channel) as receive:
            while receive and caller.now() < until and not caller.stopping:
                if await receive() is FAILED:
                    await caller.rest(self.rest_seconds)

    @contextlib.asynccontextmanager
    async def _subscribed(self, caller, channel):
        """Yields what receives the next message, or None if the subscription has failed."""
        subscriber, messages = caller.unique(), None

        async def subscribe():
            nonlocal messages
            subscription = caller.kv.bucket(self.name).subscribe(channel)
            messages = await stack.enter_async_context(subscription)

        async def get():
            message = await messages.get(LOOK_SECONDS)
            return message and {"value": message.value, "missed": message.missed}

        async with contextlib.AsyncExitStack() as stack:
            if await caller.call(channel, "subscribe", subscriber, subscribe()) is FAILED:
                yield None
            else:
                yield lambda: caller.call(channel, "get", subscriber, get())

    def check(self, calls, counts):
        sent = {call.argument: call for call in calls if call.action == "publish"}
        counts["published"] += sum(call.ok for call in sent.values())
        others = [call for call in calls if call.action != "publish" and call.ok]
        for subscribe, *gets in grouped(others, lambda call: call.argument).values():
            received = [(get, sent.get(get.result["value"])) for get in gets if get.result]
            for get, _ in received:
                counts[f"received {'with' if get.result['missed'] else 'without'} a mark"] += 1
            if findings := list(_invented(received)):
                yield from findings
                continue
            yield from _repeated_or_out_of_order(received)
            due = [call for call in sent.values() if call.ok and call.begin > subscribe.end]
            yield from _lost_without_a_mark(due, received)


def _invented(received):
    for get, publish in received:
        if publish is None or publish.begin > get.end:
            yield Finding("a message arrived that no call had published", (get,))
        elif publish.refused:
            yield Finding("a message that was said not to be sent has arrived", (publish, get))


def _repeated_or_out_of_order(received):
    first_gets, newest = {}, {}
    for get, publish in received:
        first = first_gets.setdefault(publish.argument, get)
        other = newest.setdefault(publish.process, publish)
        if first is not get:
            yield Finding("a message arrived twice", (publish, first, get))
        elif publish.end < other.begin:
            yield Finding("messages of one publisher are out of order", (publish, other, get))
        elif publish.begin > other.begin:
            newest[publish.process] = publish


def _lost_without_a_mark(due, received):
    """The mark has to come after the lost message was published, and no later than with a message
    that cannot have overtaken it."""
    arrived = {publish.argument for _, publish in received}
    for lost in (publish for publish in due if publish.argument not in arrived):
        for get, publish in received:
            if get.result["missed"] and get.end > lost.begin:
                break
            lead = 0.0 if publish.process == lost.process else OVERTAKING_SECONDS
            if publish.begin > lost.end + lead:
                yield Finding("a message is lost, and none has missed set", (lost, publish, get))
                break
