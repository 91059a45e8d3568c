"""The processes of a run, seen from outside: start them, signal them, wait for them."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from pathlib import Path

from tests.documents import clean_environment
from tests.waiting import until

ROOT = Path(__file__).resolve().parents[2]

PATIENCE_SECONDS = 120.0
"""For anything that a ring without faults has to get done. A member whose clock was far ahead has
left timestamps that the others only accept when their time has come."""

THREAD_SHARE = 0.4
"""Of the calls of a process, which use the blocking API."""

SCRIPT_WORKLOADS = (
    "named counters", "merging counters", "quorum keys", "regional keys", "local copies",
    "hot keys", "hot registers",
)  # fmt: skip
"""Those with few calls at once."""

PHASES = (0, 1 / 2, 1 / 4, 3 / 4, 1 / 8, 5 / 8)
"""Of the machines' clocks. While that of the first runs fast, that of the second runs slow."""

CLIENT_OPTIONS = {"request_timeout": 2.0}
MEMBER_OPTIONS = {
    **CLIENT_OPTIONS,
    "insecure": True,
    # Processes are killed, and the machine is not: what the kernel has is durable.
    "durability": "os",
    "partitions": 32,
    # Small, so that tables are written and merged during a run.
    "memtable_bytes": 1 << 20,
}


class Stuck(Exception):
    """The run cannot go on: the ring did not get something done, or a process ended by itself."""


class Process:
    """One life of an application on a machine. ``said`` has the latest of all that it reported."""

    def __init__(self, machine, clock_offset, clock_phase, settings):
        self.name = settings["name"]
        self.clock_offset = clock_offset
        self.said = {}
        clocks = map(str, (clock_offset, clock_phase))
        command = [*machine.enter, sys.executable, "-m", "tests.nemesis.clock", *clocks]
        with Path(settings["folder"], f"{self.name}.log").open("wb") as log:
            self._child = subprocess.Popen(
                command,
                cwd=ROOT,
                env=clean_environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                # Linux shares the cores among sessions. So each gets a share, like a machine.
                start_new_session=True,
            )
        self._listener = threading.Thread(target=self._listen, daemon=True)
        self._listener.start()
        self.tell(settings)

    def _listen(self):
        with self._child.stdout as lines:
            for line in lines:
                if line.endswith("\n"):
                    self.said.update(json.loads(line))

    @property
    def exit_code(self):
        return self._child.poll()

    def tell(self, message):
        # A process that has ended is reported by the next wait.
        with contextlib.suppress(BrokenPipeError):
            self._child.stdin.write(json.dumps(message) + "\n")
            self._child.stdin.flush()

    def signal(self, number):
        """Also to the child processes of its store."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._child.pid, number)

    def ask_to_stop(self):
        with contextlib.suppress(BrokenPipeError):
            self._child.stdin.close()

    def kill(self):
        if self.exit_code is None:
            self.signal(signal.SIGKILL)
        self._child.wait()
        self.ask_to_stop()
        self._listener.join()


class Ring:
    """Members, one worker and two clients.

    Attributes:
        host: the machine of a shared member. It never leaves the ring.
        worker: the same machine under another name, for a second process that shares the member.
            Each of the two runs the member when the other one has ended.
        script: the client's machine under another name, for a client with only a few blocking
            calls. Those of the busy client seldom go directly, because others are under way.
        members: the machines that belong to the ring, whether their processes run or not.
        spare: the machines that may join.
        running: the process of each machine that has one.
        reads: the ``local`` and the ``other`` ones, by when they were counted, and whose they were.
    """

    def __init__(self, machines, size, folder, random, workloads, bound_bytes=None, pace=1.0):
        *servers, self.client = machines
        self.members, self.spare = servers[:size], servers[size:]
        self.host = self.members[0]
        self.worker = dataclasses.replace(self.host, name="worker")
        self.script = dataclasses.replace(self.client, name="script")
        self.running = {}
        self.faults, self.pauses = [], []  # each a ``durations.Period``
        self.reads = defaultdict(Counter)
        self.random = random
        self._folder = folder
        self._workloads = workloads
        self._pace = pace
        self._bound = {"data_bytes_max": bound_bytes} if bound_bytes else {}
        self._reports = {"members": [], "clients": []}  # of all lives, but not of the worker
        self._is_lull = False
        self._phases = {one.address: PHASES[at % len(PHASES)] for at, one in enumerate(machines)}
        self._origin = time.perf_counter()
        self._lives = itertools.count(1)

    @property
    def machines(self):
        return [*self.members, self.worker, self.script, self.client]

    @property
    def clients(self):
        return [self.script, self.client]

    @property
    def regions(self):
        return sorted({member.region for member in self.members})

    def neighbours(self, member):
        """The other members of its region. Without regions, that is all others."""
        return [one for one in self.members if one != member and one.region == member.region]

    def sharing(self, member):
        """All that run on the machine of this member, and may have its directory open."""
        return (member, self.worker) if member == self.host else (member,)

    @contextlib.contextmanager
    def counting_reads(self, when):
        """Add those of the block to ``reads``. The members' include those of the worker."""
        before = {who: self._reads_of(who) for who in self._reports}
        yield
        for who, earlier in before.items():
            reads = self._reads_of(who) - earlier
            self.reads[when, who] += reads
            self.note(f"{when}, {reads['local']} of the {who}' {reads.total()} reads were local")

    def _reads_of(self, who):
        return sum((Counter(said.get("reads")) for said in self._reports[who]), Counter())

    def evicted(self):
        """The evictions that all lives of the members have reported."""
        return sum(said.get("evicted", 0) for said in self._reports["members"])

    def reported(self, what, machines):
        return [self.running[machine].said.get(what) for machine in machines]

    def set_lull(self, is_lull):
        """During a lull, all workloads write far less, so that leases and loans pay."""
        self._is_lull = is_lull
        self.note("lull" if is_lull else "full load")
        for process in self.running.values():
            process.tell(["lull", {"is_lull": is_lull}])

    def now(self):
        return time.perf_counter() - self._origin

    def note(self, text):
        with (self._folder / "faults.log").open("a", encoding="utf-8") as log:
            log.write(f"{self.now():.4f} {text}\n")

    def found(self):
        """The host's region founds the ring, and the others join it."""
        founders = [self.host, *self.neighbours(self.host)]
        seeds = [machine.address for machine in founders]
        for machine in (*founders, self.worker):
            self.start(machine, seeds=seeds, expect_members=len(seeds))
        if abroad := [machine for machine in self.members if machine not in founders]:
            self.wait_for_stage("working", founders)
            for machine in abroad:
                self.start(machine, seeds=seeds)
            self.wait_until_ready()
            self.wait_until_settled()
        self.start(self.script)
        self.start(self.client)
        self.wait_for_stage("working", self.machines)

    def start(self, machine, clock_offset=0.0, **options):
        """Start a process, and do not wait for it."""
        others = [member.address for member in self.members if member.address != machine.address]
        if machine in self.clients:
            options = {**CLIENT_OPTIONS, "nodes": others}
        else:
            place = {"address": machine.address, "data_dir": str(machine.data_dir)}
            options = {**MEMBER_OPTIONS, **self._bound, **place, "seeds": others, **options}
            options["shared"] = machine in (self.host, self.worker)
        if machine.region:
            options["region"] = machine.region
        workloads, thread_share = self._workloads, THREAD_SHARE
        if machine == self.script:
            workloads, thread_share = [name for name in workloads if name in SCRIPT_WORKLOADS], 1.0
        settings = {
            "name": f"{machine.name}.{next(self._lives)}",
            "folder": str(self._folder),
            "origin": self._origin,
            "seed": self.random.getrandbits(32),
            "workloads": workloads,
            "thread_share": thread_share,
            "pace": self._pace,
            "options": options,
        }
        self.note(f"start {settings['name']}, clock {clock_offset:+.1f} s")
        self.running[machine] = Process(
            machine, clock_offset, self._phases[machine.address], settings
        )
        self.running[machine].tell(["lull", {"is_lull": self._is_lull}])
        if machine != self.worker:
            who = "clients" if machine in self.clients else "members"
            self._reports[who].append(self.running[machine].said)

    def kill(self, machine):
        self._check_processes()
        process = self.running.pop(machine)
        self.note(f"kill {process.name}")
        process.kill()

    def stop(self, machine):
        """In good order."""
        self._check_processes()
        process = self.running.pop(machine)
        self.note(f"stop {process.name}")
        process.ask_to_stop()
        try:
            self.wait(lambda: process.exit_code is not None, f"{process.name} stops")
        finally:
            process.kill()
        if process.exit_code:
            raise Stuck(f"{process.name} stopped with exit code {process.exit_code}")

    def close(self):
        while self.running:
            self.running.popitem()[1].kill()

    def wait(self, condition, what):
        try:
            until(lambda: self._check_processes() or condition(), what, PATIENCE_SECONDS)
        except AssertionError as error:
            raise Stuck(str(error)) from None

    def wait_for_stage(self, stage, machines):
        for process in [self.running[machine] for machine in machines]:
            self.wait(lambda p=process: p.said.get("stage") == stage, f"{process.name} is {stage}")

    def wait_until_settled(self):
        """Each member knows exactly the present members, and no partition moves."""
        reports = [self.running[machine].said for machine in self.members]

        def settled():
            ids = sorted(said.get("id", "") for said in reports)
            return all(said.get("members") == ids and not said["changes"] for said in reports)

        self.wait(settled, "the change of members is done")

    def wait_until_ready(self):
        """Each member is ready, and in touch with all others."""
        reports = [self.running[machine].said for machine in self.members]
        for said in reports:
            said.pop("ready", None)  # Only a new report counts.
        self.wait(
            lambda: all(said.get("ready") and said["in_touch"] for said in reports),
            "all members are ready",
        )

    def wait_for_hints(self):
        """No member keeps a write for another one."""
        reports = [self.running[machine].said for machine in self.members]
        for said in reports:
            said.pop("has_hints", None)  # Only a new report counts.
        self.wait(
            lambda: all(said.get("has_hints") is False for said in reports),
            "all hints are delivered",
        )

    def _check_processes(self):
        for process in self.running.values():
            if process.exit_code is not None:
                raise Stuck(f"{process.name} ended by itself, with exit code {process.exit_code}")
