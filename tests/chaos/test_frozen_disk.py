"""The file system of one of three members is frozen with ``fsfreeze``.

The three hosts, a worker on the frozen one, and a client make calls of all kinds. Each writes
rising numbers to its own keys, and reads those of the others. Run with ``-s`` to see the figures.
"""

from __future__ import annotations

import asyncio
import faulthandler
import itertools
import multiprocessing
import os
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from time import monotonic
from typing import Any, NamedTuple

import pytest

import dynamokv
from tests import waiting
from tests.support import needs
from tests.support.ports import free_addresses

pytestmark = [pytest.mark.slow, needs.root, needs.program("fsfreeze"), needs.program("mkfs.ext4")]

NOTICED_SECONDS = 5.0
PAUSE_SECONDS = 1.0
LONGER = ("fsync", 60), ("interval", 12), ("os", 12)
CALLERS = ("frozen", "second", "third", "worker", "client")
WRITES = {
    "ordinary": lambda kv, key, number: kv.put(key, number),
    "set": lambda kv, key, number: kv.sets("s").add(key, number),
    "atomic": lambda kv, key, number: kv.atomic("a").put(key, number),
}
READS = {
    "ordinary": lambda kv, key: kv.get(key) or 0,
    "set": lambda kv, key: kv.sets("s").get(key),
    "atomic": lambda kv, key: kv.atomic("a").get(key) or 0,
}


class DiskCall(NamedTuple):
    caller: str
    kind: str
    key: str
    written: int  # 0 for a read or a lock
    began: float
    ended: float
    result: Any
    error: str


@pytest.fixture
def volume(tmp_path):
    image, mounted = tmp_path / "image", tmp_path / "volume"
    mounted.mkdir()
    with image.open("wb") as file:
        file.truncate(4 << 30)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    if subprocess.run(["mount", "-o", "loop", image, mounted], check=False).returncode:
        pytest.skip("needs the permission to mount an image")
    yield mounted
    subprocess.run(["umount", "--lazy", mounted], check=True)
    image.unlink()


@contextmanager
def frozen(volume):
    subprocess.run(["fsfreeze", "--freeze", volume], check=True)
    try:
        yield monotonic()
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", volume], check=True)


def hold_lock(kv, key):
    with kv.lock(key):
        return monotonic(), kv.get(key), monotonic()


def make_calls(kv, caller, kind, stop):
    def call(action, key, *number):
        began, result, error = monotonic(), None, ""
        try:
            result = action(kv, key, *number)
        except dynamokv.DynamoKVError as raised:
            error = repr(raised)
        result = None if number else result
        return DiskCall(caller, kind, key, sum(number), began, monotonic(), result, error)

    for number, other in enumerate(itertools.cycle(CALLERS), 1):
        if stop.wait(PAUSE_SECONDS):
            return
        if kind == "lock":
            yield call(hold_lock, f"lock of {other}")
        else:
            yield call(WRITES[kind], f"{caller}{number % 3}", number)
            yield call(READS[kind], f"{other}{number % 3}")


def run_caller(caller, options, pipe, stop):
    kv = dynamokv.connect(options["seeds"]) if caller == "client" else dynamokv.join(**options)
    pipe.send("ready")
    with ThreadPoolExecutor(4) as pool:
        calls = pool.map(list, [make_calls(kv, caller, it, stop) for it in (*WRITES, "lock")])
        while pipe.recv() == "status":
            pipe.send(kv.status())
        pipe.send([*itertools.chain(*calls)])
    pipe.recv()


def answer(pipe, question=None):
    if question:
        pipe.send(question)
    assert pipe.poll(60)
    return pipe.recv()


def shows(result, write):
    return write.written in result if write.kind == "set" else result >= write.written


def check(calls, frozen_at, thawed_at, kv):
    """Print the figures, and fail for each promise that is broken."""
    due = [it for it in calls if it.began >= frozen_at + NOTICED_SECONDS]
    done = [it for it in calls if not it.error]
    writes, stale, lost = {}, [], []
    for write in (it for it in done if it.written):
        writes.setdefault((write.kind, write.key), []).append(write)
    for read in (it for it in done if not it.written):
        earlier = [it for it in writes.get((read.kind, read.key), ()) if it.ended < read.began]
        stale += [read] if not all(shows(read.result, it) for it in earlier) else []
    for (kind, key), acknowledged in writes.items():
        result = READS[kind](kv, key)
        lost += [it for it in acknowledged if not shows(result, it)]
    holds = sorted((it.key, it.result[0], it.result[2]) for it in done if it.kind == "lock")
    overlaps = [a for a, b in itertools.pairwise(holds) if a[0] == b[0] and b[1] < a[2]]
    failed, meanwhile = [it for it in due if it.error], [it for it in due if it.ended < thawed_at]
    print(  # noqa: T201
        f"\nfrozen for {thawed_at - frozen_at:.0f} s: {len(failed)} of {len(due)} calls failed "
        f"after the first {NOTICED_SECONDS:.0f} s, and {len(calls) - len(done)} in all; "
        f"the slowest of the former took {max(it.ended - it.began for it in due):.2f} s; "
        f"{len(lost)} of {sum(map(len, writes.values()))} writes lost, {len(stale)} stale reads, "
        f"{len(overlaps)} of {len(holds)} locks overlap"
    )
    assert (lost, stale, overlaps) == ([], [], [])
    is_busy = os.getloadavg()[0] > 2 * os.cpu_count()
    if failed and is_busy and all(it.error.startswith("Overloaded") for it in failed):
        pytest.skip("needs a machine that is not so busy that members shed load")
    assert not failed, "\n".join(map(str, failed))
    assert len(Counter((it.caller, it.kind) for it in meanwhile)) == 4 * len(CALLERS)


@pytest.mark.parametrize(
    ("durability", "seconds"),
    [("fsync", 12), *(pytest.param(*it, marks=pytest.mark.chaos) for it in LONGER)],
)
def test_calls_succeed_while_one_file_system_is_frozen(tmp_path, volume, durability, seconds):
    seeds, context = free_addresses(3), multiprocessing.get_context("spawn")
    common = {"seeds": seeds, "expect_members": 3, "durability": durability, "timeout": 60}
    hosts = [
        {**common, "address": address, "data_dir": folder / "data", "shared": folder == volume}
        for address, folder in zip(seeds, (volume, tmp_path / "2", tmp_path / "3"), strict=True)
    ]
    stop, pipes = context.Event(), []

    def faults():
        return {answer(pipe, "status")["degraded_because"] for pipe in pipes}

    with ExitStack() as stack:
        for caller, options in zip(CALLERS, hosts + hosts[:2], strict=True):
            pipe, theirs = context.Pipe()
            process = context.Process(target=run_caller, args=(caller, options, theirs, stop))
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
            pipes.append(pipe)
            for started in {"third": pipes, "client": pipes[3:]}.get(caller, ()):
                answer(started)
        with frozen(volume) as frozen_at:
            stop.wait(seconds)
            assert all(f"{seeds[0]} has a stalled disk" in it for it in faults())
            thawed_at = monotonic()
        waiting.until(lambda: faults() == {""}, "the member returns", 30)
        stop.set()
        calls = [call for pipe in pipes for call in answer(pipe, "calls")]
        with dynamokv.connect(seeds) as kv:
            check(calls, frozen_at, thawed_at, kv)
            kv.put("back", 1, consistency="ALL")


def close_on_frozen_disk(options, is_async, pipe):
    faulthandler.dump_traceback_later(20)  # shows where it hangs

    async def on_own_loop():
        async with dynamokv.AsyncNode(**options) as kv:
            await asyncio.to_thread(answer, pipe, "ready")
            with pytest.raises(dynamokv.QuorumError):
                await kv.put("k", 1, timeout=0.5)

    if is_async:
        asyncio.run(on_own_loop())
    else:
        with dynamokv.join(**options) as kv:
            answer(pipe, "ready")
            if not options["shared"]:  # The other member has to notice while it is idle.
                with pytest.raises(dynamokv.QuorumError):
                    kv.put("k", 1, timeout=0.5)
            waiting.until(lambda: kv.metrics()["disk_stalled"], "the member notices")
    pipe.send("closed")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("shared", [False, True])
def test_the_loop_runs_and_close_ends_on_a_frozen_file_system(volume, shared, is_async):
    options = {"address": "127.0.0.1:0", "data_dir": volume / "data", "durability": "os"}
    context = multiprocessing.get_context("spawn")
    pipe, theirs = context.Pipe()
    arguments = options | {"shared": shared}, is_async, theirs
    process = context.Process(target=close_on_frozen_disk, args=arguments)
    process.start()
    try:
        answer(pipe)
        with frozen(volume):
            assert answer(pipe, "frozen") == "closed"
    finally:
        process.kill()
        process.join()
