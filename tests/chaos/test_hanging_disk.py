"""Reads and writes of one of three disks hang for a minute, during traffic, a scrub and a join.

Each member runs on its application's event loop. Run with ``-s`` to see the figures.
"""

from __future__ import annotations

import asyncio
import itertools
import multiprocessing
import os
import random
import threading
from contextlib import ExitStack
from pathlib import Path
from time import monotonic

import pytest

import dynamokv
from dynamokv.util import libc
from tests import waiting
from tests.chaos.test_frozen_disk import NOTICED_SECONDS, answer
from tests.support import needs
from tests.support.ports import free_addresses

pytestmark = [pytest.mark.slow, pytest.mark.chaos, needs.linux, pytest.mark.timeout(400)]

HANG_SECONDS = 60
STANDSTILL_SECONDS = 0.2
TICK_SECONDS = 0.02
PAUSE_SECONDS = 0.2
KEYS = [f"user{it}" for it in range(2000)]


def value_of(key):
    return random.Random(key).randbytes(2000)


def hanging_disk(directory):
    """While the returned event is clear, this process has no page cache, and its disk hangs."""
    (answers := threading.Event()).set()

    def hanging(name, real):
        def call(file, *arguments, **options):
            if not answers.is_set():
                path = Path(f"/proc/self/fd/{file}").readlink() if type(file) is int else file
                if os.fsdecode(path).startswith(str(directory)):
                    if name.endswith("_nowait"):
                        raise BlockingIOError
                    answers.wait()
            return real(file, *arguments, **options)

        return call

    for name in ("open", "pread", "write", "pwritev", "fsync", "fdatasync"):
        setattr(os, name, hanging(name, getattr(os, name)))
    for name in ("open_nowait", "read_nowait"):
        setattr(libc, name, hanging(name, getattr(libc, name)))
    return answers


async def pause(seconds):
    loop = asyncio.get_running_loop()
    loop.call_later(seconds, (over := asyncio.Event()).set)
    await over.wait()


async def watch_loop(standstills):
    """Note how late each tick is, without the time for which other processes had the CPU."""

    def now():
        return monotonic() - int(Path("/proc/thread-self/schedstat").read_text().split()[1]) / 1e9

    while True:
        began = now()
        await pause(TICK_SECONDS)
        standstills.append(now() - began - TICK_SECONDS)


async def make_calls(kv, calls):
    async def get(key, level="QUORUM"):
        assert await kv.get(key, consistency=level) == value_of(key)

    async def batch(_):
        keys = random.sample(KEYS, 20)
        (found := await kv.batch_get(keys)).raise_for_errors()
        assert dict(found) == {key: value_of(key) for key in keys}

    async def listing(bucket):
        assert sorted([key async for key in bucket.keys("user")]) == KEYS[:10]

    kinds = {
        "get": get,
        "get at ONE": lambda key: get(key, "ONE"),
        "put": lambda key: kv.put(key, value_of(key)),
        "atomic": lambda key: kv.atomic("a").put(key, 1),
        "batch": batch,
        "listing": lambda _: listing(kv.bucket("few")),
        "range": lambda _: listing(kv.bucket("items").ordered("p")),
    }
    for kind, call in itertools.cycle(kinds.items()):
        await pause(PAUSE_SECONDS)
        began, error = monotonic(), ""
        try:
            await call(random.choice(KEYS))
        except Exception as raised:
            error = f"{kind} at {kv.address}: {raised!r}"
        calls.append((began, monotonic() - began, error))


def run_member(options, pipe):
    async def main():
        disk, standstills, calls, tasks = hanging_disk(options["data_dir"]), [], [], []
        async with dynamokv.AsyncNode(**options) as kv:
            commands = {
                "call": lambda: tasks.extend(
                    map(asyncio.create_task, (watch_loop(standstills), make_calls(kv, calls)))
                ),
                "hang": disk.clear,
                "answer": disk.set,
                "metrics": kv.metrics,
                "figures": lambda: (max(standstills), calls),
            }
            pipe.send("ready")
            while True:
                result = commands[await asyncio.to_thread(pipe.recv)]()
                pipe.send(await result if asyncio.iscoroutine(result) else result)

    asyncio.run(main())


def fill(seeds):
    with dynamokv.connect(seeds, request_timeout=30) as kv:
        for bucket in (kv.bucket("few"), kv.bucket("items").ordered("p")):
            bucket.batch_put(dict.fromkeys(KEYS[:10], 1), consistency="ALL").raise_for_errors()
        for at in range(0, len(KEYS), 100):
            items = {key: value_of(key) for key in KEYS[at : at + 100]}
            kv.batch_put(items, consistency="ALL").raise_for_errors()


def test_no_loop_stands_still_and_calls_succeed(tmp_path):
    addresses, context = free_addresses(4), multiprocessing.get_context("spawn")
    common = {"seeds": addresses[:3], "expect_members": 3, "timeout": 300, "partitions": 32}
    common |= {"memtable_bytes": "256KiB", "cache_bytes": "1MiB", "tree_check_interval": 0.2}

    with ExitStack() as stack:

        def start(number):
            options = common | {"address": addresses[number], "data_dir": tmp_path / str(number)}
            pipe, theirs = context.Pipe()
            (process := context.Process(target=run_member, args=(options, theirs))).start()
            stack.callback(process.join)
            stack.callback(process.kill)
            return pipe

        sick, *_ = pipes = [*map(start, range(3))]
        assert all(map(answer, pipes))
        fill(addresses[:3])
        assert any((tmp_path / "0").glob("table-*"))
        for pipe in pipes:
            answer(pipe, "call")
        answer(sick, "hang")
        hung_at, newcomer = monotonic(), start(3)
        threading.Event().wait(HANG_SECONDS)
        assert answer(sick, "metrics")["disk_stalled"]
        answer(sick, "answer")
        answer(newcomer)
        waiting.until(lambda: not answer(sick, "metrics")["disk_stalled"], "the member returns", 60)
        waiting.until(
            lambda: answer(newcomer, "metrics")["counters"].get("filled_rows"),
            "the join copies",
            60,
        )
        standstills, calls = zip(*(answer(pipe, "figures") for pipe in pipes), strict=True)
        blocking = sum(
            answer(pipe, "metrics")["counters"]["blocking_reads"] for pipe in (*pipes, newcomer)
        )

    due = [it for it in itertools.chain(*calls) if it[0] >= hung_at + NOTICED_SECONDS]
    failed = [f"after {began - hung_at:.0f} s, {error}" for began, _, error in due if error]
    print(  # noqa: T201
        f"\nhung for {HANG_SECONDS} s: the loops stood still for at most "
        f"{', '.join(f'{it:.3f}' for it in standstills)} s; {blocking} reads blocked one; "
        f"{len(failed)} of {len(due)} calls failed after the first {NOTICED_SECONDS:.0f} s, "
        f"and the slowest took {max(it[1] for it in due):.2f} s"
    )
    assert not failed, "\n".join(failed)
    assert (max(standstills) <= STANDSTILL_SECONDS, blocking) == (True, 0)
    assert all(len(it) > HANG_SECONDS for it in calls)
