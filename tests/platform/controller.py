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
- An empty host that runs while no host of the ring does is a *stray*. It cannot tell that from the
  first deploy, so it may serve another store until the ring has been back for a few seconds.
- An accident that takes a copy of the data away waits for a whole ring, as a crash does.
"""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Callable, Collection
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
MEETING_SECONDS = 8.0
"""A stray is part of the site once all hosts have been ready for this long."""
FOUNDING_SECONDS = 30.0
"""Empty hosts that see no others are ready after this time, unless a stranger holds them up."""
OUTDATED_SECONDS = 5.0
"""An image is outdated at this age. The loss of the last second's writes goes unnoticed."""


class Hosts(Protocol):
    """The machines under a platform. In virtual time, only ``wait`` and ``kill`` take time."""

    def now(self) -> float:
        """Monotonic seconds."""

    def wait(self, seconds: float) -> None:
        """Let time pass."""

    def start(self, name: str, image: object = None) -> None:
        """Start the server, and list it in DNS. Its disk is a copy of the image, if there is one.
        Otherwise a name that has run before has its disk."""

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

    def take_image(self, name: str) -> object:
        """A snapshot of the disk of a host that runs."""

    def hide(self, names: Collection[str]) -> None:
        """From now on, DNS omits just these hosts. If none is left, it fails."""

    def start_stranger(self, name: str, at: str) -> None:
        """Start a site with another ``cluster`` at the address of a host that has ended, and list
        it in DNS. That host gets another address."""

    def open_stream(self, name: str) -> None:
        """Begin a response that never ends, and for which the server waits when it stops."""

    def has_member(self, name: str) -> bool:
        """Whether the host's member has opened its port."""

    def is_whole(self, names: Collection[str]) -> bool:
        """Whether an operator sees just these hosts in the ring, with all their copies."""

    def recover(self, name: str, lost: Collection[str]) -> Callable[[], bool]:
        """Run ``recover`` on this host. The result says whether it is done, or raises ``Stuck``."""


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
    image: object = None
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
        is_only_owner: whether a host has the only copy of some keys. It is used in the same way.

    Attributes:
        ran_alone: the empty hosts that have run while no host of the ring did.
        strays: those of them that may still serve another store. Any thread may look.
        on_ready: is called with each host that begins to get requests for the site's store.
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
        is_only_owner: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.hosts, self.manifest, self.random = hosts, manifest, random
        self.leaves, self.log = leaves, log
        self._has_majority_without, self._is_only_owner = has_majority_without, is_only_owner
        self._told_to_leave: list[float] = []
        self.excuses = Excuses()
        self.counts: Counter[str] = Counter()
        self.pods: list[Pod] = []
        self.ran_alone: set[str] = set()
        self.strays: frozenset[str] = frozenset()
        self.on_ready: Callable[[str], None] = lambda _: None
        self._stopping: list[Pod] = []
        self._stranger = ""
        self._image: tuple[str, object, float] | None = None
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

    def take_image(self) -> None:
        """Keep an image of some host, for the accidents that need an outdated one."""
        (name,) = self._some(1)
        self.log(f"{name}: an image is taken")
        self._image = name, self.hosts.take_image(name), self.hosts.now()

    def play(self, operation: Operation) -> None:
        """Carry out an operation, until all hosts are ready, or ``excuses.fatal``."""
        stops_one = operation.kind in (Kind.DRAIN, Kind.STRANGER, Kind.STREAM)
        if operation.kind is Kind.RESTART_ALL or (stops_one and len(self.pods) == 1):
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
            Kind.CLONE: self._clone,
            Kind.OLD_IMAGE: self._clone,
            Kind.ROLL_BACK: self._roll_back,
            Kind.RECOVER: self._recover,
            Kind.CALL_OFF: self._call_off,
            Kind.EMPTY_HOST: self._empty_host,
            Kind.NO_DNS: self._break_dns,
            Kind.SOME_DNS: self._break_dns,
            Kind.STRANGER: self._meet_stranger,
            Kind.STREAM: self._stop_with_streams,
        }[operation.kind](operation)
        self._until(lambda: self._crash is None, "the crash")
        self._until_ready()

    def settle(self) -> None:
        """Wait until the hosts that were told to stop have ended, and all others are ready."""
        self._until(lambda: not self._stopping, "hosts to end")
        self._until_ready()
        if self._stranger:
            self._until(lambda: self._passes(self._stranger), "the stranger to be ready")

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
                self.excuses.new_workers.append((self.hosts.now(), name))
                replace(name)
                self._count_again()
                self.idle(gap * self.random.random())
        self.idle(5 * self.random.random())

    def _restart_all(self, _: Operation) -> None:
        stopped = self._stop_all()
        if self.random.random() < 0.7:
            self._until(lambda: not self._stopping, "hosts to end")
        self._start_all(stopped)

    # --- accidents --------------------------------------------------------------------------------

    def _clone(self, operation: Operation) -> None:
        # A copy that meets no host of the ring cannot know that it is one.
        self._until_calm()
        if operation.kind is Kind.OLD_IMAGE:
            source, image = self._outdated_image()
        else:
            image = self.hosts.take_image(source := self._some(1)[0])
        self.log(f"the new hosts have an image of {source}")
        while len(self.pods) < operation.hosts:
            self._add(delay=self.random.choice((0, 2)) * self.random.random(), image=image)

    def _roll_back(self, _: Operation) -> None:
        if not self._until_whole():
            return
        if self._image and not self._pod(self._image[0]):
            self.take_image()
        name, image = self._outdated_image()
        self._stop(name, keeps_disk=True)
        self._add(name, 5 * self.random.random(), image)

    def _recover(self, operation: Operation) -> None:
        """Two hosts fail, or one of two. They do so in turn, so that the others have every write.
        When they are repaired, the hosts that their records name may all be gone."""
        if not self._until_whole():
            self._scale(operation)
            return
        lost = self._some(min(2, len(self.pods) - 1))
        excuse = Excuse.TWO_AWAY if len(lost) == 2 else Excuse.RING_OF_TWO
        for pod in [pod for pod in self.pods if pod.name in lost]:
            self.idle(self.random.uniform(2, 4))
            self.pods.remove(pod)
            self._joined.remove(pod.name)
            self._stopping.append(pod)
            self.excuses.note(excuse, self.hosts.now(), holds=self._joined.isdisjoint(lost))
            self._kill(pod, "loss of a host")
        self.idle(self.random.uniform(3, 8))
        survivors = self._some(len(self.pods))
        self.log(f"{survivors[0]}: recover without {', '.join(lost)}")
        self._until(self.hosts.recover(survivors[0], lost), "recover")
        self._until(lambda: all(map(self._passes, survivors)), "the survivors to be ready")
        self.excuses.note(excuse, self.hosts.now(), holds=False)
        self._scale(Operation(Kind.SCALE, operation.hosts - len(lost)))
        self._until_ready()
        if not operation.keeps_disks:
            self._add()
            self._until_ready()
            self._stop(survivors[0], keeps_disk=False)
            self._until(lambda: not self._stopping, "hosts to end")
        spread = self.random.choice((0, 0, 5))
        for name in lost:
            self._add(name, spread * self.random.random())

    def _call_off(self, operation: Operation) -> None:
        """With ``keeps_disks``, the new hosts are clones."""
        size, image = len(self.pods), None
        if operation.keeps_disks:
            self._until_calm()
            image = self.hosts.take_image(self._some(1)[0])
        new = [self._add(delay=self.random.random(), image=image) for _ in range(operation.hosts)]
        self._until(
            lambda: any(pod.running and self.hosts.has_member(pod.name) for pod in new), "a join"
        )
        self.idle(self.random.choice((0.3, 1, 3)) * self.random.random())
        replacements = [pod for pod in self.pods if not pod.ready]
        self._shrink(size, first=[pod.name for pod in new + replacements])

    def _empty_host(self, operation: Operation) -> None:
        self._until(lambda: not self._crashed, "the last crash to be over")
        if self.leaves:
            self._scale(Operation(Kind.SCALE, 1))
        self.settle()
        stopped = self._stop_all()
        self._until(lambda: not self._stopping, "hosts to end")
        self.hosts.hide(stopped)
        self._scale(Operation(Kind.SCALE, operation.hosts - len(stopped)))
        self._for_at_most(FOUNDING_SECONDS, lambda: bool(self.ready()))
        self.idle(self.random.choice((0, 5, 5)) * self.random.random())
        self.hosts.hide(())
        self._start_all(stopped)

    def _break_dns(self, operation: Operation) -> None:
        size = len(self.pods)
        if operation.kind is Kind.NO_DNS:
            hidden = [*self._running(), self._stranger]
        else:
            hidden = self._some(self.random.randint(1, max(1, size - 1)))
        self.log(f"DNS omits {', '.join(filter(None, hidden))}")
        self.hosts.hide(hidden)
        self._replace_workers(Operation(self.random.choice((Kind.RECYCLE, Kind.RELOAD)), size))
        self._until_calm()
        self.log("DNS works")
        self.hosts.hide(())

    def _meet_stranger(self, operation: Operation) -> None:
        """The stranger stays, at an address that the ring knows, and mostly in DNS too."""
        if self._stranger:
            self.hosts.kill(self._stranger)
            self.hosts.discard(self._stranger)
            self._stranger = ""
        self._until_ready()
        (pod,) = self.random.sample(self.pods, 1)
        self._stop(pod.name, keeps_disk=operation.keeps_disks)
        successor = self._add(pod.name if operation.keeps_disks else None, math.inf)
        self._until(lambda: pod not in self._stopping, "the host to end")
        if self.excuses.fatal:
            return
        self._stranger = f"s{self.counts[Kind.STRANGER]}"
        self.log(f"{self._stranger}: starts at the address of {pod.name}")
        self.hosts.start_stranger(self._stranger, at=pod.name)
        if self.random.random() < 0.3:
            self.hosts.hide([self._stranger])
        successor.start_at = self.hosts.now() + 10 * self.random.random()

    def _stop_with_streams(self, operation: Operation) -> None:
        """A scale-in, or else the restart of one host."""
        names = self._some(max(1, len(self.pods) - operation.hosts))
        for name in names:
            self.log(f"{name}: a stream is opened")
            self.hosts.open_stream(name)
        if len(self.pods) > operation.hosts:
            self._shrink(operation.hosts, first=names, keeps_disks=operation.keeps_disks)
        elif self._stop(names[0], keeps_disk=True):
            self._add(names[0])

    # --- steps ------------------------------------------------------------------------------------

    def _stop_all(self) -> list[str]:
        gap, stopped = self.random.choice((0, 0.2, 5)), []
        size = len(self.pods)
        while self.pods:
            (name,) = self._some(1)
            self._stop(name, keeps_disk=True)
            stopped.append(name)
            if size - len(self.ready()) > self.manifest.budget:
                self.excuses.note(Excuse.ALL_STOPPED, self.hosts.now(), holds=True)
            self.idle(gap * self.random.random())
        return stopped

    def _start_all(self, stopped: list[str]) -> None:
        spread = self.random.choice((0, 3, 20))
        for name in stopped:
            self._add(name, spread * self.random.random())
        self._until_ready()
        self.excuses.note(Excuse.ALL_STOPPED, self.hosts.now(), holds=False)

    def _outdated_image(self) -> tuple[str, object]:
        """With the name of its host."""
        if self._image is None:
            self.take_image()
        assert self._image is not None
        name, image, taken_at = self._image
        self.idle(taken_at + OUTDATED_SECONDS - self.hosts.now())
        return name, image

    def _passes(self, name: str) -> bool:
        return self.hosts.probe(name, self.manifest.readiness)

    def _some(self, count: int) -> list[str]:
        return [pod.name for pod in self.random.sample(self.pods, min(count, len(self.pods)))]

    def _pod(self, name: str) -> Pod | None:
        return next((pod for pod in self.pods if pod.name == name), None)

    def _add(self, name: str | None = None, delay: float = 0.0, image: object = None) -> Pod:
        pod = Pod(name or next(self._names), self.hosts.now() + delay, image=image)
        self.pods.append(pod)
        return pod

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
            self._told_to_leave += [self.hosts.now()] * (self.leaves and pod.was_ready)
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
        self._until(lambda: not self.strays and self._are_ready(seconds), "all hosts to be ready")

    def _are_ready(self, seconds: float) -> bool:
        return all(pod.ready_since + seconds <= self.hosts.now() for pod in self.pods)

    def _until_calm(self) -> None:
        """Until the workers that are being replaced are back: the probes notice them late."""
        self.idle(self.manifest.readiness.period)
        self._until(lambda: all(self._passes(pod.name) for pod in self.pods), "all members")

    def _until_whole(self) -> bool:
        """Returns False if the ring stays short of a host, as a small one does after a crash."""
        self.settle()
        names = [pod.name for pod in self.pods]
        self._until_calm()
        if not self._for_at_most(RESTORE_SECONDS, lambda: self.hosts.is_whole(names)):
            self.log("the ring is not whole, so the accident is left out")
            self.counts["accidents that were left out"] += 1
            return False
        self._restored_at = -math.inf
        self._follow_crash()
        return True

    def _for_at_most(self, seconds: float, done: Callable[[], bool]) -> bool:
        deadline = self.hosts.now() + seconds
        while not (is_done := done()) and self.hosts.now() < deadline and not self.excuses.fatal:
            self.idle(0.5)
        return is_done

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
        self._follow_strays()
        self._follow_crash()

    def _running(self) -> list[str]:
        return [pod.name for pod in self.pods + self._stopping if pod.running]

    def _follow_strays(self) -> None:
        running = self._running()
        if self._joined and self._joined.isdisjoint(running):
            self.ran_alone.update(running)
            self.strays |= {*running}
        elif self.strays and self._are_ready(MEETING_SECONDS):
            strays, self.strays = self.strays, frozenset()
            for name in sorted(strays.intersection(self.ready())):
                self.log(f"{name}: has had time to meet the ring")
                self._admit(name)

    def _admit(self, name: str) -> None:
        self._joined.add(name)
        self.on_ready(name)

    def _start(self, pod: Pod, now: float) -> None:
        self.log(f"{pod.name}: starts")
        self.hosts.start(pod.name, pod.image)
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
            pod.ready_since, pod.was_ready = now, True
            if pod.name not in self.strays:
                self._admit(pod.name)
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
        # Hosts that leave together are short of time, and the other copies are restored later.
        since = self.hosts.now() - 2 * self.manifest.grace_period
        if sum(at >= since for at in self._told_to_leave) > self.manifest.budget:
            few = few or self._is_only_owner(victim.name)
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
            if pod.was_ready or (pod.running and self._passes(pod.name))
        } - self.strays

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
