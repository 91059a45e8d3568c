"""Applications that watch ordinary and atomic keys, and the writers of those keys.

A watcher stays in one process for a while, and then continues in another one with the entry that it
saw last, as ``kv.wait(key, seen)`` does. ``checkers/watches.py`` judges each entry when it arrives,
and again for as long as the watcher waits for the next one.

Rules:
    - The first entry includes all that was acknowledged before the watch began.
    - A majority of the owners has each entry, so that no later read returns less.
    - A watcher that has waited for its ``patience`` without an error is not further behind than
      that, and a majority of the owners has answered polls in that time.
    - "No change" is never older than a watch may be silent, also in a process that was paused.
    - A watcher that has nothing left to do shows all that its subscription has confirmed. So a
      change that it has dropped is found at once, before the next write hides that.
    - After healing, every watcher shows a new write soon, and the delete after it at once.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.watcher import AtomicWatcher
from dynamokv.api.plumbing.atomic_request import RetryToken
from dynamokv.api.watches.watcher import KeyWatcher, StateMark, WatchedState
from dynamokv.errors import DynamoKVError, Overloaded, QuorumError
from dynamokv.protocol.base.effects import Effect, Event, Received
from dynamokv.records.context import context_in
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND, nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.application import Application, Host, Outcome
from tests.simulation.campaign.checkers.watches import (
    AtomicKey,
    AtomicWrite,
    OrdinaryKey,
    Shown,
    Versioned,
)
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import stored

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

STAYS: Final = (0.05, 0.5, 3.0, 60.0, 60.0)
"""Seconds for which a watcher stays in a process, unless that ends."""

TIMEOUTS: Final = (None, None, 0.3, 1.0)
WRITE_SECONDS: Final = (0.15, 0.5, 1.5)
"""The mean time between two writes of a key."""

DELETE_SHARE: Final = 0.35
LEVELS: Final = (*[Consistency.QUORUM] * 4, Consistency.ONE, Consistency.ALL)

SILENCE_SECONDS: Final = 2.25
"""A watch without a majority raises within this time plus the timeout of its store."""

DRIFT_SECONDS: Final = 0.1
"""By how much the fastest clocks of the faults can date a confirmation too late."""

EXPIRY_MS: Final = 100
"""A watcher of an ordinary key sees an expiry within this time."""

LAST_VALUE: Final = -1
"""Is written after healing, and then deleted."""

RECOVERY_SECONDS: Final = 10.0
PROMPT_SECONDS: Final = 0.4
"""In a healthy ring a change is shown within this time, which is less than a poll is held."""


class _AsStored:
    """A serializer of the workload's values, which are not encoded."""

    dumps = loads = staticmethod(bytes)


class Ordinary:
    """An ordinary key of an application, which the workload writes."""

    watcher = KeyWatcher
    reads = 0

    def __init__(self, application: Application, key: bytes) -> None:
        self.key = key
        self._world, self._random = application.world, application.random
        self.name = name_of(b"", key)
        self.row = self._world.owners_of(self.name)[0]
        history = self._world.history.of(self.row)
        self.judge = OrdinaryKey(history, durable=self._world.plan.durable)

    def scope(self, host: Host) -> Any:
        return host.scope._replace(serializer=_AsStored, resolver=list)

    def shown(self, entry: Any, before: Shown | None) -> Shown:
        return Shown(entry.values, context_in(entry.context))

    def why_early(self, shown: Shown) -> str:
        """Why a later read could return less than this entry, by what the owners have stored.
        Only rings that keep their owners and their disks are judged."""
        world, history = self._world, self.judge.history
        is_lasting = not any(
            it.changes_ring or it.spares_quorums or it.damages for it in world.plan.kinds
        )
        if (
            not (is_lasting and world.plan.durable and world.is_settled() and world.members())
            or world.lent
        ):
            return ""
        known = history.known(shown.context or {}) & ~history.collected
        owners = world.owners_of(self.name)[1]
        lacking = [it.name for it in owners if known & ~history.seen(stored(it, self.row)).known]
        return f"shows a state that {lacking} lack" if len(lacking) > world.plan.copies // 2 else ""

    def write(self, host: Host) -> None:
        """Any write."""
        is_delete = self._random.random() < DELETE_SHARE
        value = b"" if is_delete else self._world.workload.value()
        arguments = [self.name], [value], [b""], self._random.choice(LEVELS)
        self._world.workload.write(host.process, *arguments, dice=self._random)

    def replace(self, host: Host, value: int | None, then: Callable[[bool], None]) -> None:
        """Replace all values by one that lasts, or delete them. ``then`` hears if that is done."""

        def done(reply: m.Message) -> None:
            then(type(reply) is m.PutDone and not any(reply.errors))

        values = [b"" if value is None else b"last%d" % value]
        arguments = [self.name], values, [b""], Consistency.ALL, done
        self._world.workload.write(host.process, *arguments, dice=self._random, ttl_ms=0)

    def is_replaced(self, shown: Shown, value: int | None) -> bool:
        """A hint that is delivered late may add a sibling."""
        return (b"last%d" % LAST_VALUE in shown.values) == (value is not None)


class Atomic:
    """An atomic key of an application."""

    watcher = AtomicWatcher
    reads = 2
    """How many timeouts it may take to read the key after a change."""

    row = b""

    def __init__(self, application: Application, key: bytes) -> None:
        self.key = key
        self.judge = AtomicKey(durable=application.world.plan.durable)
        self._world, self._random = application.world, application.random

    def scope(self, host: Host) -> Any:
        return host.scope.atomic("", None, None)

    def shown(self, entry: Any, before: Versioned | None) -> Versioned:
        newest = before and (before.newest if before.value is None else before)
        return Versioned(entry.value, entry.version, None if entry.exists else newest)

    def why_early(self, shown: Versioned) -> str:
        """An atomic read returns only what is decided."""
        return ""

    def write(self, host: Host) -> None:
        """Any write."""
        value = None if self._random.random() < DELETE_SHARE else len(self.judge.writes)
        self.replace(host, value, lambda _: None, self._random.choice((None, None, None, 0.3)))

    def replace(
        self, host: Host, value: int | None, then: Callable[[bool], None], ttl: float | None = None
    ) -> None:
        """As ``Ordinary.replace``."""
        write = AtomicWrite(value, self._world.now_ns, may_expire=ttl is not None)
        scope, request = self.scope(host), RetryToken(b"write %d" % len(self.judge.writes))
        self.judge.writes.append(write)

        def done(result: Any) -> None:
            if not isinstance(result, DynamoKVError):
                write.acknowledged_ns = self._world.now_ns
                if value is not None:
                    write.version, write.expires_ms = result.version, result.expires_ms
            then(not isinstance(result, DynamoKVError))

        if value is None:
            host.run(atomic_calls.delete(scope, self.key, request=request), done)
        else:
            host.run(atomic_calls.write(scope, self.key, value, ttl=ttl, request=request), done)

    def is_replaced(self, shown: Versioned, value: int | None) -> bool:
        return shown.value == value


class _User:
    """One user of one key.

    Attributes:
        shown: its last entry.
    """

    def __init__(self, all: Watchers, key: Any) -> None:
        self.key = key
        self.shown: Any = None
        self.host: Host | None = None
        self._all, self._world = all, all.world
        self._watcher: Any = None
        self._seen: StateMark | None = None
        self._began_ns = self._leaves_ns = 0
        self._has_record = True
        self._ticks: list[tuple[float, int]] = []
        budget = self._world.plan.budget_ms / 1_000
        self._patience_ns = nanoseconds(SILENCE_SECONDS + budget * (1 + key.reads))

    def move_if_due(self, host: Host) -> None:
        """Continue in this process, if the stay in the last one is over."""
        now_ns, random = self._world.now_ns, self._all.random
        is_due = self._world.chaos and now_ns >= self._leaves_ns
        if self.host and self.host.process in self._all.processes() and not is_due:
            return
        self.stop()
        self.host, self._leaves_ns = host, now_ns + nanoseconds(random.choice(STAYS))
        self._watcher = self.key.watcher(host.scheduler, self.key.scope(host), self.key.key)
        self._seen = random.choice((None, self._seen))
        self._ticks, self._has_record = [], True
        host.tick(self._while_waiting)
        self._begin()

    def stop(self) -> None:
        if self.host is not None:
            self.host.on_tick.remove(self._while_waiting)
            self._watcher.close()
            self.host = self._watcher = None

    def _begin(self) -> None:
        self._began_ns = self._world.now_ns
        self._look()

    def _look(self) -> None:
        outcome = Outcome(partial(self._on_result, self._watcher))
        self._watcher.wait(self._seen, self._all.random.choice(TIMEOUTS), outcome)

    def _on_result(self, watcher: Any, result: WatchedState | DynamoKVError | None) -> None:
        if watcher is not self._watcher:
            return
        if isinstance(result, DynamoKVError):
            self._world.happened["watch without a majority"] += 1
            if not isinstance(result, (QuorumError, Overloaded)):
                self._report(f"raises {result!r}")
            self._begin()
            return
        if result is None:
            self._judge(self.shown, max(self._began_ns, self._quiet_since_ns()), None)
        else:
            self._on_entry(result)
        self._look()

    def _quiet_since_ns(self) -> int:
        """What "no change" has to include. A clock that stands still hides how old that is."""
        plan = self._world.plan
        if "suspension" in dict(plan.families):
            return 0
        return self._world.now_ns - nanoseconds(SILENCE_SECONDS + plan.budget_ms / 1_000)

    def _on_entry(self, state: WatchedState) -> None:
        self._world.happened["watched states"] += 1
        if state.mark == self._seen:
            self._report("shows one state twice")
        before, self._seen = self.shown, state.mark
        self.shown = self.key.shown(state.entry(None), before)
        self._report(self.key.why_early(self.shown))
        is_again = self.shown == before  # the first entry of a new watch
        self._judge(self.shown, self._began_ns, None if is_again else before)

    def _while_waiting(self) -> None:
        assert self.host is not None
        now_ns, process = self._world.now_ns, self.host.process
        since_ns, due_ns = max(self._began_ns, self.host.awake_since_ns), now_ns - self._patience_ns
        self._judge_confirmed(process)
        if since_ns > due_ns:
            return
        if self.shown is None:
            self._report("neither shows an entry nor raises")
            return
        self._judge(self.shown, due_ns, None)
        if not self._all.has_heard_since(process, due_ns):
            self._report(f"has had no majority since {due_ns / SECOND:.3f} s, and does not raise")
        if not self._all.wrong_clocks:
            late_ms = self._patience_ns // 1_000_000 if self.key.reads else EXPIRY_MS
            self._report(self.key.judge.expired(self.shown, process.clock.wall_ms() - late_ms))

    def _judge_confirmed(self, process: Process) -> None:
        """The clock of the process is read at each tick, because it may drift or stand still."""
        self._ticks.append((process.clock.monotonic(), self._world.now_ns))
        watcher = self._watcher
        callers = [it for it in watcher._callers if not it.is_over]
        is_idle = any(it.task._sleeps and not it.has_news for it in callers)
        # A caller also sleeps between two attempts to read an atomic key.
        is_read = not self.key.reads or (
            watcher._last_read and watcher._last_read[0] is watcher._latest
        )
        # And once, for less than a tick, before it believes that a record is gone.
        had_record = self._has_record
        self._has_record = not watcher._latest or bool(watcher._latest[0])
        if watcher._latest and is_idle and is_read and (self._has_record or not had_record):
            confirmed = watcher._keys._names[watcher._name]._present.confirmed - DRIFT_SECONDS
            if due := [at_ns for seconds, at_ns in self._ticks if seconds < confirmed]:
                self._world.happened["confirmed watches"] += 1
                self._judge(self.shown, due[-1], None)

    def _judge(self, shown: Any, due_ns: int, before: Any) -> None:
        self._report(self.key.judge.why_wrong(shown, due_ns, before, self._all.latest_wall_ms()))

    def _report(self, wrong: str) -> None:
        if wrong and self.host is not None:
            text = f"a watch of {self.key.key.decode()!r} in {self.host.process.name} {wrong}"
            self._world.history.report(Rule.WATCHES, self.key.row, text)


class Watchers(Application):
    """All watchers of one run."""

    name = "watches"
    users = 3
    evidence = "watched states"
    polls = True
    runs_in_workers = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._users: list[_User] = []
        self._heard_ns: dict[Process, int] = {}

    def begin(self) -> None:
        own = [Ordinary(self, b"watched"), Atomic(self, b"watched")]
        for key in own:
            self.repeat(self.random.choice(WRITE_SECONDS), key.write)
        keys = [*own, own[0], Ordinary(self, b"hot0")]
        self._users = [_User(self, keys[number % len(keys)]) for number in range(self.count)]
        for user in self._users:
            self.repeat(0.1, user.move_if_due)
        self.world.cluster.watchers.append(self._on_step)

    def check(self) -> None:
        for user in self._users:
            user.move_if_due(self._running_host())
        if not any(kind.damages for kind in self.world.plan.kinds):
            self._demand(LAST_VALUE, RECOVERY_SECONDS)
            if self.world.plan.durable:
                self._demand(None, PROMPT_SECONDS + self.world.plan.round_trips(4))
        for user in self._users:
            user.stop()

    def has_heard_since(self, process: Process, since_ns: int) -> bool:
        """Whether polls were answered as a majority needs it: to this process, and by an owner to
        another member. A key with one owner needs neither."""
        heard = [one for one, at_ns in self._heard_ns.items() if at_ns >= since_ns]
        if min(map(len, process.state.ring.owners), default=1) == 1:
            return True
        return process in heard and any(one.committer is not None for one in heard)

    def _on_step(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        if type(event) is Received and type(event.message) is m.News:
            self._heard_ns[process] = self.world.now_ns

    def _running_host(self) -> Host:
        host = self.some_host()
        assert host is not None, "all is healed"
        return host

    def _demand(self, value: int | None, seconds: float) -> None:
        """Write each key. All its watchers have to show that within this time."""
        cluster, outcomes = self.world.cluster, {}
        keys = dict.fromkeys(user.key for user in self._users)
        for key in keys:
            key.replace(self._running_host(), value, partial(outcomes.__setitem__, key))
        cluster.wait(lambda: len(outcomes) == len(keys), RECOVERY_SECONDS)

        def behind() -> list[_User]:
            users = [user for user in self._users if outcomes.get(user.key)]
            return [it for it in users if not (it.shown and it.key.is_replaced(it.shown, value))]

        cluster.wait(lambda: not behind(), seconds)
        for user in behind():
            what = "a delete" if value is None else "a write"
            user._report(f"has not shown {what} after {seconds} s, though all is healed")
