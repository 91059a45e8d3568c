"""Split nine members six to three under load. Report failures, latencies and lost writes."""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
import time
from dataclasses import replace

from dynamokv.bench.child import Processes
from tests.nemesis import machines
from tests.nemesis.split import load
from tests.nemesis.split.checker import SIDES, Write, judge, missing_from
from tests.waiting import until_moment

CALM_SECONDS = 4
"""Of load before the cut, and after its repair."""

SETTLE_SECONDS = 120
"""For the ring to form, and for the hints to arrive."""


def parse(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.nemesis.split", description=__doc__)
    parser.add_argument("--seconds", type=int, default=20, help="length of the cut")
    parser.add_argument("--rate", type=int, default=200, help="calls a second, of all processes")
    parser.add_argument("--p99-ms", type=float, default=50, help="a slower side fails the run")
    parser.add_argument("--level", default="SLOPPY_QUORUM")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args(arguments)


async def start(processes, hosts, level):
    """The members and the clients, each with its side, once the ring has settled."""
    places = [replace(it, port=it.port + at) for it in hosts for at in range(SIDES[it.name])]
    settings = {"seeds": [it.address for it in places], "consistency": level}
    starts = [
        processes.spawn(load.member_on, place, data_dir=processes.folder / str(number), **settings)
        for number, place in enumerate(places)
    ]
    members = dict(zip(await asyncio.gather(*starts), (it.name for it in places), strict=True))
    async with asyncio.timeout(SETTLE_SECONDS):
        for member in members:
            while not await member.run(load.is_settled, len(members)):
                await until_moment(time.monotonic() + 0.5)
    return members, {
        await processes.spawn(load.client_on, host, consistency=level): host.name for host in hosts
    }


def schedule(sides, options):
    """The writes of each process, from the side of each."""
    rng, planned = random.Random(options.seed), {process: [] for process in sides}
    carts = options.rate  # few enough that both sides add to most of them
    for number in range(options.rate * (options.seconds + 2 * CALM_SECONDS)):
        process, due = rng.choice([*sides]), number / options.rate - CALM_SECONDS
        kind, key = rng.choice([("put", f"key-{number}"), ("add", f"cart-{rng.randrange(carts)}")])
        planned[process].append(Write(sides[process], kind, key, f"item-{number}", due))
    return planned


async def run(options):
    """All writes with their outcomes, and those that stay missing."""
    six, three = hosts = machines.in_namespaces(SIDES)
    async with Processes() as processes:
        members, clients = await start(processes, hosts, options.level)
        planned, cut_at = schedule(members | clients, options), time.monotonic() + CALM_SECONDS + 1
        calling = asyncio.gather(
            *(it.run(load.write_in_tasks, planned[it], cut_at) for it in members),
            *(it.run(load.write_in_threads, planned[it], cut_at) for it in clients),
        )
        await until_moment(cut_at)
        with machines.dropping(six, [three]), machines.dropping(three, [six]):
            await until_moment(cut_at + options.seconds)
        writes = [write for part in await calling for write in part]
        reader, deadline = next(iter(clients)), time.monotonic() + SETTLE_SECONDS
        while True:
            missing = missing_from(await reader.run(load.stored_values, writes), writes)
            if not missing or time.monotonic() > deadline:
                break
            await until_moment(time.monotonic() + 3)
        for process in members | clients:
            await process.kill()
    return writes, missing


def main(arguments):
    options = parse(arguments)
    if not options.inside:
        return machines.run_inside("tests.nemesis.split", arguments)
    writes, missing = asyncio.run(run(options))
    lines, findings = judge(writes, missing, cut_seconds=options.seconds, p99_ms=options.p99_ms)
    sys.stdout.write("\n".join([*lines, *findings, "FAILED\n" if findings else "passed\n"]))
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
