"""The platform's control loop, after Kubernetes' kubelet and its controllers.

- A host gets requests from its first passed readiness probe until it has failed enough of them, is
  told to stop, or dies. One that fails its liveness probe ends the run, since nothing here hangs.
- A host that is told to stop gets SIGKILL when the grace period ends.
- Only a drain respects the disruption budget. No operation waits for the hosts that the one before
  it has told to stop, unless it stops all others. The last host to stop keeps the data, so its
  disk must be one that returns.
- One crash is outstanding at a time: until the host is ready again, or, if its disk is lost, until
  the ring has had ``remove_after`` and a grace period to restore the copies. That time begins again
  when members restart, because the ring counts it only while most of them run.
"""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Protocol

from tests.platform.excuses import Excuse, Excuses
from tests.platform.manifest import Manifest, Probe
from tests.platform.operations import Crash, Kind, Operation

TICK_SECONDS = 0.1
PROGRESS_DEADLINE_SECONDS = 180.0
"""A step that takes longer is stuck. It may have to wait for ``remove_after``."""
RESTORE_SECONDS = 90.0
"""The example's ``remove_after``, and a grace period."""


class Hosts(Protocol):
    """The machines under a platform. Only ``wait``, ``probe`` and ``kill`` may take time."""

    def now(self) -> float:
        """Monotonic seconds."""

    def wait(self, seconds: float) -> None:
        """Let time pass."""

    def start(self, name: str) -> None:
        """Start the server, and list it in DNS. A name that has run before has its disk."""

    def terminate(self, name: str) -> None:
        """Run the ``preStop`` hook, and then send SIGTERM."""

    def kill(self, name: str) -> None:
        """Send SIGKILL to all processes of the host."""

    def runs(self, name: str) -> bool:
        """Whether the server has not ended yet."""

    def discard(self, name: str) -> None:
        """The host has ended permanently: its disk and its address are gone."""

    def probe(self, name: str, probe: Probe) -> bool:
        """Whether the host passes this probe."""

    def recycle(self, name: str) -> None:
        """End the worker that is the member, as ``--max-requests`` does."""

    def reload(self, name: str) -> None:
        """Replace all workers, as SIGHUP does."""


class Stuck(Exception):
    """The site needs an operator."""


@dataclass(eq=False)
class Pod:
    """One run of a host's server. Times are those of ``Hosts.now``."""

    name: str
    start_at: float
    running: bool = False
    kill_at: float = math.inf
    ready_since: float = math.inf
    was_ready: bool = False
    keeps_disk: bool = True
    readiness_at: float = 0.0
    liveness_at: float = 0.0
    was_live: bool = False
    unready: int = 0
    unlive: int = 0

    @property
    def ready(self) -> bool:
        return self.ready_since < math.inf


class Platform:
    """Operates hosts named h1, h2, ... Its methods raise ``Stuck``.

    Args:
        leaves: whether the site has ``leave_on_exit``.
        log: is told all that the platform does and sees.
        has_majority_without: whether the ring can spare a host, where the checker can see that.
            It only narrows the excuses, and changes no operation.

    Attributes:
        ran_alone: the empty hosts that have run while no host of the ring did.
    """

    def __init__(
        self,
        hosts: Hosts,
        manifest: Manifest,
        random: Random,
        *,
        leaves: bool,
        log: Callable[[str], None],
        has_majority_without: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.hosts, self.manifest, self.random = hosts, manifest, random
        self.leaves, self.log = leaves, log
        self._has_majority_without = has_majority_without
        self.excuses = Excuses()
        self.counts: Counter[str] = Counter()
        self.pods: list[Pod] = []
        self.ran_alone: set[str] = set()
        self._stopping: list[Pod] = []
        self._names = (f"h{number}" for number in itertools.count(1))
        self._spare_disks: list[str] = []
        self._joined: set[str] = set()
        self._crash: Crash | None = None
        self._crash_at = math.inf
        self._crashed = ""
        self._restored_at = -math.inf

    def ready(self) -> list[str]:
        """The hosts that get requests. Any thread may ask."""
        return [pod.name for pod in tuple(self.pods) if pod.ready]

    def deploy(self, replicas: int | None = None) -> None:
        """Start the site."""
        self._scale(Operation(Kind.SCALE, replicas or self.manifest.replicas))
        self._until_ready()

    def play(self, operation: Operation) -> None:
        """Carry out an operation, until all hosts are ready, or ``excuses.fatal``."""
        if operation.kind is Kind.RESTART_ALL or (operation.kind, len(self.pods)) == (
            Kind.DRAIN,
            1,
        ):
            self._until(lambda: not self._stopping, "hosts to end")
        if operation.crash:
            self._until(lambda: not self._crashed, "the last crash to be over")
        self.log(f"== {operation}")
        self.counts[operation.kind] += 1
        if crash := operation.crash:
            self._crash, self._crash_at = crash, self.hosts.now() + max(crash.after, 0)
            self.idle(-crash.after)
        {
            Kind.DRAIN: self._drain,
            Kind.SURGE: self._surge,
            Kind.BLUE_GREEN: self._blue_green,
            Kind.SCALE: self._scale,
            Kind.RECYCLE: self._replace_workers,
            Kind.RELOAD: self._replace_workers,
            Kind.RESTART_ALL: self._restart_all,
        }[operation.kind](operation)
        self._until(lambda: self._crash is None, "the crash")
        self._until_ready()

    def settle(self) -> None:
        """Wait until the hosts that were told to stop have ended, and all others are ready."""
        self._until(lambda: not self._stopping, "hosts to end")
        self._until_ready()

    def idle(self, seconds: float) -> None:
        """Let time pass, with probes and kills."""
        end = self.hosts.now() + seconds
        while (left := end - self.hosts.now()) > 1e-6 and not self.excuses.fatal:
            self._tick(min(left, TICK_SECONDS))

    # --- operations -------------------------------------------------------------------------------

    def _drain(self, operation: Operation) -> None:
        for name in self._some(operation.hosts):
            self._until(
                lambda: len(self.pods) - len(self.ready()) < self.manifest.budget,
                "the disruption budget",
            )
            if self._stop(name, keeps_disk=operation.keeps_disks):
                # The replacement may have to wait for a new node.
                delay = self.random.choice((1, 5, 40)) * self.random.random()
                self._add(name if operation.keeps_disks else None, delay)

    def _surge(self, operation: Operation) -> None:
        old, size = self._some(operation.hosts), len(self.pods)
        while old := [name for name in old if self._pod(name)]:
            batch, old = old[: self.manifest.max_surge], old[self.manifest.max_surge :]
            for _ in batch:
                self._add()
            self._until_ready(self.manifest.min_ready)
            self._shrink(size, first=batch)

    def _blue_green(self, operation: Operation) -> None:
        blue = self._some(operation.hosts)
        for _ in blue:
            self._add(delay=self.random.random())
        self._until_ready()
        self._shrink(len(blue), first=blue)

    def _scale(self, operation: Operation) -> None:
        while len(self.pods) < operation.hosts:
            reuses = operation.keeps_disks and self._spare_disks
            self._add(self._spare_disks.pop() if reuses else None, 2 * self.random.random())
        unready = [pod.name for pod in self.pods if not pod.ready]
        self._shrink(operation.hosts, first=unready, keeps_disks=operation.keeps_disks)

    def _replace_workers(self, operation: Operation) -> None:
        replace = self.hosts.recycle if operation.kind is Kind.RECYCLE else self.hosts.reload
        gap = self.random.choice((0, 1, 8))
        for name in self._some(operation.hosts):
            if name in self.ready():
                self.log(f"{name}: {operation.kind}")
                replace(name)
                self._count_again()
                self.idle(gap * self.random.random())
        self.idle(5 * self.random.random())

    def _restart_all(self, _: Operation) -> None:
        gap, stopped = self.random.choice((0, 0.2, 5)), []
        size = len(self.pods)
        while self.pods:
            (name,) = self._some(1)
            self._stop(name, keeps_disk=True)
            stopped.append(name)
            if size - len(self.ready()) > self.manifest.budget:
                self.excuses.note(Excuse.ALL_STOPPED, self.hosts.now(), holds=True)
            self.idle(gap * self.random.random())
        if self.random.random() < 0.7:
            self._until(lambda: not self._stopping, "hosts to end")
        spread = self.random.choice((0, 3, 20))
        for name in stopped:
            self._add(name, spread * self.random.random())
        self._until_ready()
        self.excuses.note(Excuse.ALL_STOPPED, self.hosts.now(), holds=False)

    # --- steps ------------------------------------------------------------------------------------

    def _some(self, count: int) -> list[str]:
        return [pod.name for pod in self.random.sample(self.pods, min(count, len(self.pods)))]

    def _pod(self, name: str) -> Pod | None:
        return next((pod for pod in self.pods if pod.name == name), None)

    def _add(self, name: str | None = None, delay: float = 0.0) -> None:
        self.pods.append(Pod(name or next(self._names), self.hosts.now() + delay))

    def _shrink(self, size: int, *, first: list[str], keeps_disks: bool = False) -> None:
        for name in first + self._some(len(self.pods)):
            if len(self.pods) > size and self._stop(name, keeps_disk=keeps_disks):
                if keeps_disks:
                    self._spare_disks.append(name)
                if name == self._crashed:
                    self._never_returns()

    def _stop(self, name: str, *, keeps_disk: bool) -> bool:
        """Returns False if the host is gone already."""
        if (pod := self._pod(name)) is None:
            return False
        self.pods.remove(pod)
        pod.keeps_disk = keeps_disk
        if pod.running:
            self.log(f"{name}: SIGTERM")
            pod.kill_at = self.hosts.now() + self.manifest.grace_period
            self._stopping.append(pod)
            self.hosts.terminate(name)
        elif name == self._crashed:
            self._ended(pod)
        self._follow_crash()
        return True

    def _kill(self, pod: Pod, why: str) -> None:
        self.log(f"{pod.name}: SIGKILL, {why}")
        self.counts[why] += 1
        pod.ready_since = math.inf
        # A real kill takes a moment, in which requests both end and begin.
        self.excuses.kills.append((self.hosts.now(), pod.name))
        self.hosts.kill(pod.name)
        self.excuses.kills.append((self.hosts.now(), pod.name))

    def _ended(self, pod: Pod) -> None:
        self.log(f"{pod.name}: has ended" + ("" if pod.keeps_disk else ", and its disk is gone"))
        if not pod.keeps_disk:
            self._joined.discard(pod.name)
            self.hosts.discard(pod.name)

    def _until_ready(self, seconds: float = 0.0) -> None:
        self._until(
            lambda: all(pod.ready_since + seconds <= self.hosts.now() for pod in self.pods),
            "all hosts to be ready",
        )

    def _until(self, done: Callable[[], bool], what: str) -> None:
        deadline = self.hosts.now() + PROGRESS_DEADLINE_SECONDS
        while not done() and not self.excuses.fatal:
            if self.hosts.now() > deadline:
                unready = [pod.name for pod in self.pods if not pod.ready]
                raise Stuck(f"waited in vain for {what}; not ready: {', '.join(unready)}")
            self._tick(TICK_SECONDS)

    # --- the kubelet ------------------------------------------------------------------------------

    def _tick(self, seconds: float) -> None:
        self.hosts.wait(max(0.0, min(seconds, self._crash_at - self.hosts.now())))
        now = self.hosts.now()
        for pod in tuple(self._stopping):
            if self.hosts.runs(pod.name) and now >= pod.kill_at:
                pod.kill_at = math.inf
                self._kill(pod, "end of the grace period")
            if not self.hosts.runs(pod.name):
                self._stopping.remove(pod)
                self._ended(pod)
        if self._crash and now >= self._crash_at - 1e-6:
            self._strike(self._crash)
        for pod in self.pods:
            if pod.running:
                self._probe_readiness(pod, now)
                self._probe_liveness(pod, now)
            elif now >= pod.start_at and all(old.name != pod.name for old in self._stopping):
                self._start(pod, now)
        if self._crashed and self._joined.isdisjoint(running := self._running()):
            self.ran_alone.update(running)
        self._follow_crash()

    def _running(self) -> list[str]:
        return [pod.name for pod in self.pods + self._stopping if pod.running]

    def _is_new_site(self, name: str) -> bool:
        others = (other for other in self._running() if other in self._joined)
        return name in self.ran_alone - self._joined and not any(
            self.hosts.probe(other, self.manifest.readiness) for other in others
        )

    def _start(self, pod: Pod, now: float) -> None:
        self.log(f"{pod.name}: starts")
        self.hosts.start(pod.name)
        pod.running = True
        if pod.name in self._joined:
            self._count_again()
        probe = self.manifest.readiness
        pod.readiness_at = now + probe.initial_delay + probe.period * self.random.random()
        if first := self.manifest.startup or self.manifest.liveness:
            pod.liveness_at = now + first.initial_delay + first.period * self.random.random()

    def _probe_readiness(self, pod: Pod, now: float) -> None:
        probe = self.manifest.readiness
        if now < pod.readiness_at or (self.manifest.startup and not pod.was_live):
            return
        pod.readiness_at = now + probe.period
        pod.unready = 0 if self.hosts.probe(pod.name, probe) else pod.unready + 1
        if not pod.unready and not pod.ready:
            self.log(f"{pod.name}: ready")
            if self._is_new_site(pod.name):
                self.log(f"excused: {Excuse.NEW_SITE}")
                self.excuses.note(Excuse.NEW_SITE, now, holds=True)
                return
            pod.ready_since, pod.was_ready = now, True
            self._joined.add(pod.name)
        elif pod.ready and pod.unready >= probe.failure_threshold:
            self.log(f"{pod.name}: no longer ready")
            self.counts["hosts that became unready"] += 1
            pod.ready_since = math.inf

    def _probe_liveness(self, pod: Pod, now: float) -> None:
        probe = (None if pod.was_live else self.manifest.startup) or self.manifest.liveness
        if probe is None or now < pod.liveness_at:
            return
        pod.liveness_at = now + probe.period
        pod.unlive = 0 if self.hosts.probe(pod.name, probe) else pod.unlive + 1
        pod.was_live |= not pod.unlive
        if pod.unlive >= probe.failure_threshold:
            raise Stuck(f"{pod.name} has failed {probe.path} {pod.unlive} times")

    # --- crashes ----------------------------------------------------------------------------------

    def _strike(self, crash: Crash) -> None:
        self._crash, self._crash_at = None, math.inf
        running = [pod for pod in self.pods + self._stopping if pod.running]
        if not running:
            return
        victim = self.random.choice(running)
        few = len(self._holders() - {victim.name}) < 2
        if any(pod.name in self._joined - {victim.name} for pod in self.pods):
            few = few and not self._has_majority_without(victim.name)
        self.excuses.note(Excuse.RING_OF_TWO, self.hosts.now(), holds=few)
        self._crashed, self._restored_at = victim.name, math.inf
        self._follow_crash(struck=True)
        if victim in self.pods:
            self.pods.remove(victim)
            self._stopping.append(victim)
            victim.keeps_disk = crash.keeps_disk
            self._add(victim.name if crash.keeps_disk else None, crash.down)
        if not victim.keeps_disk or victim.name in self._spare_disks:
            self._never_returns()
        self._kill(victim, "crash")

    def _holders(self) -> set[str]:
        """The hosts on which the ring can count: they have passed the readiness probe, or would
        now, and were not told to leave since."""
        return (set() if self.leaves else self._joined) | {
            pod.name
            for pod in self.pods
            if pod.was_ready
            or (pod.running and self.hosts.probe(pod.name, self.manifest.readiness))
        }

    def _never_returns(self) -> None:
        now = self.hosts.now()
        self._restored_at = min(self._restored_at, now + RESTORE_SECONDS)
        if self.excuses.holds(Excuse.RING_OF_TWO):
            self.log(f"excused: {Excuse.DISK_OF_TWO}")
            self.excuses.note(Excuse.DISK_OF_TWO, now, holds=True)

    def _count_again(self) -> None:
        self._restored_at = max(self._restored_at, self.hosts.now() + RESTORE_SECONDS)

    def _follow_crash(self, *, struck: bool = False) -> None:
        """Begin and end the outages that the outstanding crash excuses."""
        if not self._crashed:
            return
        now = self.hosts.now()
        if not struck and (self._crashed in self.ready() or now >= self._restored_at):
            self._crashed = ""
            self.excuses.note(Excuse.RING_OF_TWO, now, holds=False)
        away = self._joined - {pod.name for pod in self.pods if pod.was_ready} - {self._crashed}
        if not self.leaves:
            self.excuses.note(Excuse.TWO_AWAY, now, holds=bool(self._crashed and away))
