"""Users of locks and elections. They run the leases of production in virtual time.

Each user picks a process, asks for a name, and releases it after a while, also if it is still
waiting then. ``checkers/locks.py`` judges every grant. After healing, every name must be free.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.locks.lease import Candidacy, Lease, terms_of
from dynamokv.api.plumbing.calls import Scope
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.session import SimulatedScheduler
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.checkers.locks import OneHolder, Tenure
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

NAMES: Final = ("job", "leader")
TTLS: Final = (0.3, 0.6, 1.5)
TIMEOUTS: Final = (0.0, 0.3, None, None)
STAYS: Final = (0.002, 0.1, 0.5, 1.0, 2.5)
"""Seconds from asking to releasing."""

FREE_SECONDS: Final = 15.0
"""After healing, a lock can be taken within this time."""

DRIFT_STRENGTH_MAX: Final = 3.0
"""Up to this strength of the fault, the rates of two clocks differ by 3 % at most."""


class _Scheduler(SimulatedScheduler):
    """A scheduler that knows whether its process is late."""

    def __init__(self, cluster: Cluster, process: Process) -> None:
        super().__init__(LockedCluster(cluster), process)
        self.process = process
        self._due: list[float] = []

    def call_later(self, seconds: float, action: Callable[[], None]) -> Any:
        due = self.process.clock.monotonic() + seconds
        self._due.append(due)
        # This twin is never cancelled, and is delayed by whatever delays the real timer.
        super().call_later(seconds, partial(self._due.remove, due))
        return super().call_later(seconds, action)

    def responsive(self) -> bool:
        now = self.process.clock.monotonic()
        return self.process.alive and not self.process.paused and all(now < t for t in self._due)


class _Lock(Lease):
    """A lease that reports each grant."""

    on_grant: Callable[[], None]

    def _answer(self, result: Any) -> None:
        if result is True:
            self.on_grant()
        super()._answer(result)


class _Candidate(_Lock, Candidacy):
    pass


class Visit:
    """One user at one process, from asking to releasing."""

    def __init__(
        self,
        cluster: Cluster,
        process: Process,
        terms: Any,
        checker: OneHolder,
        happened: Counter[str],
        kind: type[_Lock] = _Lock,
    ) -> None:
        self._happened, self._checker = happened, checker
        self._scheduler = _Scheduler(cluster, process)
        self.lease = kind(self._scheduler, terms, deque(), self._on_lost)
        self.lease.on_grant = self._on_grant
        self.result = ThreadFuture()
        self._tenure: Tenure | None = None

    def release(self) -> None:
        self._end_tenure()
        self.lease.release()

    def _on_grant(self) -> None:
        lease, process, token = self.lease, self._scheduler.process, self.lease.token
        self._happened["locks granted"] += 1
        self._happened["locks granted to workers"] += process.host is not None
        tenure = Tenure(
            process.name,
            token,
            held=lambda: process.alive and lease.held and self._tenure is tenure,
            responsive=self._scheduler.responsive,
        )
        self._tenure = tenure
        self._checker.granted(tenure)

    def _on_lost(self, lease: Lease) -> None:
        self._happened["lock lost"] += 1
        self._happened["lock lost by a worker"] += self._scheduler.process.host is not None
        self._end_tenure()
        lease.loss_handled()

    def _end_tenure(self) -> None:
        if self._tenure is not None:
            self._tenure.over = True


class LockUsers(Application):
    """All users of locks in one run. ``ttls``: the terms that they choose from."""

    name = "locks"
    users = 3
    evidence = "locks granted"
    runs_in_workers = polls = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        # A term has to outlast the round trips in which the lock is taken.
        self.ttls = [ttl + world.plan.round_trips(6) for ttl in TTLS]
        self.checkers = {name: OneHolder(name, self._report) for name in NAMES}
        drift = dict(world.plan.families).get("clock drift", 0.0)
        self._promised = world.plan.durable and drift <= DRIFT_STRENGTH_MAX
        self._visits: list[Visit] = []

    def begin(self) -> None:
        """Take and release locks until the chaos ends."""
        for _ in range(self.count):
            self._rest()

    def end(self) -> None:
        """Release all locks."""
        while self._visits:
            self._visits.pop().release()

    def check(self) -> None:
        """All is healed: each name can be taken again."""
        if not self._promised:
            return
        for name in NAMES:
            visit = self._visit(self.random.choice(self.processes()), name, _Lock)
            visit.lease.acquire(FREE_SECONDS, visit.result)
            self.world.cluster.run_until(visit.result.done, 2 * FREE_SECONDS)
            if (result := visit.result.wait()) is not True:
                text = f"the lock {name!r} cannot be taken after healing: {result!r}"
                self.world.history.report(Rule.LIVENESS, b"", text)
            released = ThreadFuture()
            visit.lease.release(released)
            self.world.cluster.run_until(released.done, FREE_SECONDS)

    def _visit(self, process: Process, name: str, kind: type[_Lock]) -> Visit:
        world = self.world
        scope = Scope(budget_ms=world.plan.budget_ms, clock=process.clock)
        terms = terms_of(scope, name, self.random.choice(self.ttls))
        return Visit(world.cluster, process, terms, self.checkers[name], world.happened, kind)

    def _report(self, text: str) -> None:
        if self._promised:
            self.world.history.report(Rule.LOCKS, b"", text)

    def _rest(self) -> None:
        self.world.during_chaos(self.random.uniform(0.01, 0.2), self._ask)

    def _ask(self) -> None:
        random = self.random
        processes = [one for one in self.processes() if one.ready and not one.paused]
        if not processes:
            self._rest()
            return
        name = random.choice(NAMES)
        kind = _Candidate if name == "leader" else _Lock
        visit = self._visit(random.choice(processes), name, kind)
        visit.lease.acquire(random.choice(TIMEOUTS) if kind is _Lock else None, visit.result)
        self._visits.append(visit)
        self.world.during_chaos(random.choice(STAYS), partial(self._leave, visit))

    def _leave(self, visit: Visit) -> None:
        self._visits.remove(visit)
        visit.release()
        self._rest()
