"""What the processes of a split ring do. These are jobs for ``dynamokv.bench.child``.

The load is an open loop: each call begins on schedule, whether or not the earlier ones have ended.
Members call from tasks, and clients from threads, which have connections of their own.
"""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from benchmarks.harness.wan import enter
from dynamokv import AsyncNode, DynamoKVError, QuorumError, connect
from tests.waiting import pass_time, until_moment

THREADS = 200
"""More than the calls of a client that can wait for the cut to be detected."""


def member_on(host, **settings):
    enter(f"/run/netns/{host.name}")
    return AsyncNode(address=host.address, insecure=True, **settings)


def client_on(host, **settings):
    enter(f"/run/netns/{host.name}")
    return connect(host.address, **settings)


def is_settled(member, size):
    """Whether this member sees all others up, and no partition moves."""
    status = member.status()
    states = [(it["state"], it["membership"], it["filling"]) for it in status["members"].values()]
    return states == [("up", "up", False)] * size and not status["changes"]


async def write_in_tasks(member, writes, cut_at):
    """Make these writes, and return them with their outcomes."""

    async def call(write):
        try:
            return _ended(write, cut_at, await _begin(member, write))
        except DynamoKVError as error:
            return _ended(write, cut_at, error)

    tasks = []
    for write in writes:
        await until_moment(cut_at + write.due)
        tasks.append(asyncio.create_task(call(write)))
    return await asyncio.gather(*tasks)


def write_in_threads(client, writes, cut_at):
    """As ``write_in_tasks``."""

    def call(write):
        try:
            return _ended(write, cut_at, _begin(client, write))
        except DynamoKVError as error:
            return _ended(write, cut_at, error)

    futures = []
    with ThreadPoolExecutor(THREADS) as threads:
        for write in writes:
            pass_time(max(0, cut_at + write.due - time.monotonic()))
            futures.append(threads.submit(call, write))
    return [future.result() for future in futures]


def stored_values(client, writes):
    """The values that the owners have for the keys of these writes. Hints do not count."""
    found = client.batch_get(
        [it.key for it in writes if it.kind == "put"], consistency="ALL", partial=True
    )
    stored = {key: [value] for key, value in found.items()}
    for key in {it.key for it in writes if it.kind == "add"}:
        with suppress(QuorumError):
            stored[key] = client.sets("carts").get(key, consistency="ALL")
    return stored


def _begin(store, write):
    call = store.put if write.kind == "put" else store.sets("carts").add
    return call(write.key, write.value)


def _ended(write, cut_at, outcome):
    return write._replace(
        seconds=time.monotonic() - cut_at - write.due,
        error=f"{type(outcome).__name__}: {outcome}" if isinstance(outcome, Exception) else "",
        sloppy=getattr(outcome, "sloppy", False),
    )
