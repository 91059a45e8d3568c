"""An application: a member, a worker or a client that runs the workloads, through the public API.

It reads lines of JSON from its input: first its settings, then commands. It writes lines of JSON to
its output: its stage, and how it sees the ring. At the end of its input, it closes its handle in
good order, with calls under way.
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from collections import Counter
from pathlib import Path
from random import Random

import dynamokv
from dynamokv.runtime.reports.local_reads import with_own_reads
from dynamokv.runtime.startup import boot, client
from dynamokv.storage.lsm import engine
from tests.nemesis import slow_disk
from tests.nemesis.caller import FAILED, Caller
from tests.nemesis.history import Recorder
from tests.nemesis.workloads import WORKLOADS
from tests.support.handles import runtime_of
from tests.waiting import pass_time

REPORT_SECONDS = 0.5
CHANGE_SECONDS = 10.0
RETRY_SECONDS = 0.2
BLOCK_SECONDS = 0.02
"""The longest that the application blocks its event loop. Under full load, it does so a tenth of
the time."""
QUIET_SHARE = 0.9
"""Of the turns during a lull."""
LAST_READS_AT_ONCE = 32
LINE_BYTES_MAX = 1 << 26
"""One command lists all keys of the run."""
STREAM_BLOCK_BYTES = 16 << 10
"""A partition has several such blocks after a minute. Each block costs a round trip, which takes up
to 0.1 s on the busy machine, so smaller ones would make a late join outlast the run's patience."""
LEASE_TIME_SCALE = 0.1
"""Of the backoff of slow holders and borrowers, but of no term. With a fault every few seconds, the
usual one would grow until hardly any read was local."""

log = logging.getLogger("nemesis")


def say(**facts):
    sys.stdout.write(json.dumps(facts) + "\n")
    sys.stdout.flush()


class Application:
    def __init__(self, name, seed, workloads, thread_share, pace, options, recorder):
        self._name = name
        self._random = Random(seed)
        self._workloads = [WORKLOADS[workload] for workload in workloads]
        self._thread_share = thread_share
        self._pace = pace
        self._options = options
        self._recorder = recorder
        self._stopping = asyncio.Event()
        self._turns = []
        self._kv = None
        self._is_lull = False
        self._n = None

    async def run(self, commands):
        """An error in any task ends the process, and the run reports that."""
        actions = {
            "leave": self._leave,
            "change n": self._change_n,
            "lull": self._lull,
            "finish": self._finish,
            "read": self._read_all,
        }
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._work(group))]
            async for line in commands:
                command, arguments = json.loads(line)
                tasks.append(group.create_task(actions[command](**arguments)))
            self._stopping.set()
            for task in tasks:
                task.cancel()
            if self._kv is not None:
                await self._kv.aclose()

    async def _work(self, group):
        self._kv = await self._open()
        for workload in self._workloads:
            caller = self._caller(workload, self._name, self._stopping)
            for _ in range(workload.tasks):
                self._turns.append(group.create_task(self._take_turns(workload, caller)))
        self._turns.append(group.create_task(self._block_the_loop()))
        say(stage="working")
        await (self._report_member() if "address" in self._options else self._report_client())

    async def _open(self):
        """Try until it works, as a supervisor does. The run has the deadline."""
        kind = dynamokv.AsyncNode if "address" in self._options else dynamokv.DistributedKVStore
        while True:
            try:
                return await kind(**self._options).start()
            except (dynamokv.JoinError, dynamokv.DiskFull) as error:
                log.warning("the start failed: %r", error)
                await asyncio.to_thread(pass_time, RETRY_SECONDS)

    def _caller(self, workload, name, stopping):
        return Caller(
            self._kv,
            workload.name,
            name,
            self._recorder,
            self._random,
            stopping,
            self._thread_share,
        )

    async def _take_turns(self, workload, caller):
        while not caller.stopping:
            is_quiet = self._is_lull and self._random.random() < QUIET_SHARE
            await (workload.quiet_turn if is_quiet else workload.turn)(caller)
            await caller.rest(self._random.uniform(0, 2 * workload.rest_seconds / self._pace))

    async def _block_the_loop(self):
        """As applications do. Timers of the store then fall due together, and messages pile up."""
        while not self._stopping.is_set():
            if not self._is_lull:
                pass_time(self._random.uniform(0, BLOCK_SECONDS))
            await asyncio.to_thread(pass_time, self._random.uniform(0, 9 * BLOCK_SECONDS))

    async def _lull(self, is_lull):
        self._is_lull = is_lull

    async def _report_client(self):
        """Not by ``status()``, which has no answer while the client is cut off."""
        while True:
            reads = with_own_reads({}, runtime_of(self._kv))["local_reads"]
            say(reads=_counts(reads), **_loans(reads))
            await asyncio.to_thread(pass_time, REPORT_SECONDS)

    async def _report_member(self):
        counted, before = Counter(), None
        while True:
            status, counters = self._kv.status(), self._kv.metrics()["counters"]
            now = Counter(_counts(status["local_reads"]), evicted=counters["evicted"])
            # A shared member may be older than this process, or begin to count again.
            counted, before = counted + (now - (now if before is None else before)), now
            say(
                id=self._kv.node_id,
                members=sorted(status["members"]),
                changes=status["changes"],
                ready=status["ready"],
                has_hints=bool(status["hints"]),
                in_touch=all(map(_takes_part, status["members"].values())),
                reads={kind: counted[kind] for kind in ("local", "other")},
                evicted=counted["evicted"],
                **_loans(status["local_reads"]),
            )
            await asyncio.to_thread(pass_time, REPORT_SECONDS)

    async def _leave(self):
        while True:
            try:
                await self._kv.leave()
            except dynamokv.ChangeError as error:
                log.warning("leave failed: %r", error)
                await asyncio.to_thread(pass_time, RETRY_SECONDS)
            else:
                return say(stage="left")

    async def _change_n(self, n):
        """Until it is done, or a later command asks for another ``n``."""
        self._n = n
        while self._n == n:
            try:
                await self._kv.change_n(n, timeout=CHANGE_SECONDS)
            except (dynamokv.ChangeError, dynamokv.QuorumError) as error:
                log.warning("change_n failed: %r", error)
                await asyncio.to_thread(pass_time, RETRY_SECONDS)
            else:
                return say(n=n)

    async def _finish(self):
        """End the workloads, and show that the ring serves each again."""
        self._stopping.set()
        await asyncio.gather(*self._turns)
        for workload in self._workloads:
            caller = self._caller(workload, f"{self._name} at the end", asyncio.Event())
            while not await workload.probe(caller, f"probe of {self._name}"):
                await caller.rest(RETRY_SECONDS)
        say(stage="finished")

    async def _read_all(self, keys):
        for workload in self._workloads:
            caller = self._caller(workload, f"{self._name} as the last reader", asyncio.Event())
            left = iter(keys.get(workload.name, ()))
            readers = (self._read(workload, caller, left) for _ in range(LAST_READS_AT_ONCE))
            await asyncio.gather(*readers)
        say(stage="done reading")

    async def _read(self, workload, caller, keys):
        for key in keys:
            while await workload.read(caller, key) is FAILED:
                await caller.rest(RETRY_SECONDS)


def _takes_part(member):
    return member["state"] == "up" and not member["disk_stalled"]


def _counts(reads):
    return {"local": reads["hits"], "other": sum(reads["misses"].values())}


def _loans(reads):
    return {"borrows": any(reads["borrowed"].values()), "why_not": reads["why_not"]}


def log_in_the_time_of(recorder):
    """So that logs can be read beside the history, whatever the wall clock says."""

    def stamp(record):
        record.moment = recorder.now()
        return True

    handler = logging.StreamHandler()
    handler.addFilter(stamp)
    layout = "%(moment).4f %(levelname)s %(name)s: %(message)s"
    logging.basicConfig(level=logging.INFO, format=layout, handlers=[handler])


async def main():
    commands = asyncio.StreamReader(LINE_BYTES_MAX)
    protocol = asyncio.StreamReaderProtocol(commands)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    settings = json.loads(await commands.readline())
    recorder = Recorder(Path(settings.pop("folder")), settings["name"], settings.pop("origin"))
    log_in_the_time_of(recorder)
    if data_dir := settings["options"].get("data_dir"):
        slow_disk.obey(Path(data_dir).parent)
    await Application(**settings, recorder=recorder).run(commands)
    recorder.close()


def stream_all_partitions():
    """The workloads have few keys. They are to move as large partitions do: in several blocks, and
    through worker processes."""
    member, small = boot.member, {"stream_rows_min": 1, "stream_block_bytes": STREAM_BLOCK_BYTES}
    boot.member = lambda known, given, **more: member(known, given._replace(**small), **more)
    engine.CHILD_BYTES_MIN = 0


def shorten_backoff():
    member, core, short = boot.member, client.client_core, {"lease_time_scale": LEASE_TIME_SCALE}
    boot.member = lambda known, given, **more: member(known, given._replace(**short), **more)
    client.client_core = lambda given, **more: core(given._replace(**short), **more)


if __name__ == "__main__":
    stream_all_partitions()
    shorten_backoff()
    asyncio.run(main())
