"""Applications: simulated users that run the production code of the API, such as watches.

A process has one ``Host``, so its applications share one scheduler and one session of each kind, as
they do in production. To add a kind of application, subclass ``Application``, and list it in
``applications/__init__.py``.

Rules:
    - An application draws only from its own random generator.
    - What it does in a process waits while that process is paused, and ends with it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final

from dynamokv.api.plumbing.calls import Call, Lookups, Scope
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.api.scopes import keeping_indexes
from dynamokv.errors import DynamoKVError
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, nanoseconds
from dynamokv.types import Consistency
from tests.simulation.campaign.faults.clock import WRONG_MS_MAX
from tests.simulation.campaign.tasks import PausingScheduler

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

TICK_SECONDS: Final = 0.25
"""Time between two calls of ``Host.on_tick``."""

LATE_SECONDS: Final = 0.05
"""A process whose tick is later than this was paused or busy."""


class Host:
    """One process, as its applications see it.

    Attributes:
        scope: the settings of its store.
        awake_since_ns: since when its timers have been on time.
        on_tick: called in the process at regular intervals, for as long as there are any.
    """

    def __init__(self, world: World, process: Process) -> None:
        self.process = process
        self.scheduler = PausingScheduler(LockedCluster(world.cluster), process)
        self.scope = keeping_indexes(
            Scope(budget_ms=world.plan.budget_ms, clock=process.clock, copies={}, lookups=Lookups())
        )
        self.awake_since_ns = world.now_ns
        self.on_tick: list[Callable[[], None]] = []
        self._world = world
        self._is_ticking = False

    def run(self, call: Call[Any], then: Callable[[Any], None] = lambda _: None) -> None:
        """Make a call of the API. ``then`` gets its result, or its error."""

        def steps() -> Call[None]:
            try:
                result = yield from self.recorded(call)
            except DynamoKVError as error:
                result = error
            then(result)

        self.scheduler.post(Task(self.scheduler, steps()).start)

    def recorded(self, call: Call[Any]) -> Call[Any]:
        """The call, whose reads and writes the checkers of all keys see as well."""
        reply = None
        while True:
            try:
                request = call.send(reply)
            except StopIteration as done:
                return done.value
            record = self._world.workload.recorder(self.process, request)
            observe = self._world.workload.observed(self.process, request)
            reply = yield request
            observe(reply)
            record(reply)

    def tick(self, action: Callable[[], None]) -> None:
        """Add to ``on_tick``."""
        self.on_tick.append(action)
        if not self._is_ticking:
            self.awake_since_ns = self._world.now_ns
            self._next_tick()

    def _next_tick(self) -> None:
        self._is_ticking = bool(self.on_tick)
        if self._is_ticking:
            late_ns = self._world.now_ns + nanoseconds(TICK_SECONDS + LATE_SECONDS)
            self.scheduler.call_later(TICK_SECONDS, partial(self._tick, late_ns))

    def _tick(self, late_ns: int) -> None:
        if self._world.now_ns > late_ns:
            self.awake_since_ns = self._world.now_ns
        for action in list(self.on_tick):
            action()
        self._next_tick()


class Outcome:
    """A future that passes its result to a function."""

    def __init__(self, then: Callable[[Any], None]) -> None:
        self.set_result = then

    def done(self) -> bool:
        return False


class Application:
    """All users of one feature in one run: their calls, and their checker.

    Attributes:
        name: in plans and summaries.
        users: how many the campaign gives it; ``count``: how many this run has.
        evidence: the count in ``world.happened`` which shows that its calls were answered.
        runs_in_workers: besides clients and members.
        polls: its steps on the general path differ from those on the fast path.
    """

    name: ClassVar[str]
    users: ClassVar = 0
    evidence: ClassVar[str]
    runs_in_workers: ClassVar = False
    polls: ClassVar = False

    def __init__(self, world: World) -> None:
        self.world = world
        self.random = Random(f"{world.plan.seed} {self.name}")
        self.wrong_clocks = any(kind.wrong_clocks for kind in world.plan.kinds)
        self.count = world.plan.applications.get(self.name, 0)

    def begin(self) -> None:
        """The chaos begins."""
        raise NotImplementedError

    def end(self) -> None:
        """The chaos is over, and healing begins."""

    def finish(self) -> None:
        """All is healed. Wait for work that outlasts a call's timeout, before anybody checks."""

    def check(self) -> None:
        """All is healed. Check what must hold now. Afterwards, all hosts are closed."""

    # --- for faults that need a call at the right moment, in a process that takes calls -----------

    def busiest(self) -> bytes:
        """The name of the key that the next three use, if rounds are to aim at it."""
        return b""

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        """Begin a write."""

    def delete(self, at: Process, level: int = Consistency.QUORUM) -> None:
        """Begin a write that leaves something to collect."""

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        """Begin a read."""

    # --- for subclasses ---------------------------------------------------------------------------

    def host(self, process: Process) -> Host:
        """The host of a process."""
        if process not in self.world.hosts:
            self.world.hosts[process] = Host(self.world, process)
        return self.world.hosts[process]

    def processes(self) -> list[Process]:
        """Where this application may run. After the chaos, a worker needs a member for that."""
        world = self.world
        workers = world.workers if self.runs_in_workers else ()
        return [*world.users(), *(one for one in workers if world.chaos or one.core.linked)]

    def some_host(self) -> Host | None:
        """One of those processes that runs now, if there is one."""
        processes = [one for one in self.processes() if one.ready and not one.paused]
        return self.host(self.random.choice(processes)) if processes else None

    def latest_wall_ms(self) -> int:
        """No clock has shown a later time yet."""
        wall_ms = START_MS + self.world.now_ns // MILLISECOND
        return wall_ms + 2 * WRONG_MS_MAX * self.wrong_clocks

    def repeat(self, seconds: float, action: Callable[[Host], None]) -> None:
        """Until the chaos ends, run an action in some process at about this interval."""

        def turn() -> None:
            if host := self.some_host():
                action(host)
            self.repeat(seconds, action)

        self.world.during_chaos(seconds * self.random.uniform(0.05, 1.95), turn)
