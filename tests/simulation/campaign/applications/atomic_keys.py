"""Users of atomic keys: counters, values that are compared and set, and deletes, each call by way
of another process than the last.

Knows: the calls of an atomic bucket, and what their answers mean. Must not know: ballots, owners,
majorities.

Rule: for each key there is one order of all calls that explains what every caller was told. It is
demanded where acknowledged writes survive. What was not answered may have happened or not; what is
called unavailable has not. A write that took longer than ``tombstone_grace`` may have been applied,
forgotten with a deleted key, and repeated. So it counts a second time, without an answer. That is
why the setting has to stay above the timeout, which the plans do not heed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import count
from random import Random
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.plumbing.atomic_request import RetryToken
from dynamokv.api.plumbing.calls import Call as ApiCall
from dynamokv.api.plumbing.calls import Scope
from dynamokv.errors import DynamoKVError, Overloaded, Unavailable
from dynamokv.protocol.base.effects import Effect, Event, PeerDown, PeerUp, Ready
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.runtime.calls.batcher import Batcher
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Consistency
from dynamokv.wire.messages import Message
from dynamokv.wire.messages.atomic import UNIQUE_BYTES, dated_token
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.findings import Rule
from tests.simulation.linearizability import (
    NEVER,
    Call,
    Undecided,
    is_linearizable,
    why_not_a_counter,
)

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

KEYS: Final = ("turnstile", "stock")
COUNTERS: Final = tuple(f"counter {number}" for number in range(12))
"""Keys that are only incremented. Their histories are decided however many calls overlap."""

NEW_TOGETHER: Final = (0, 1, 1, 2)
"""How many counters a user creates with each of its turns."""

NEW_KEY_SECONDS: Final = 0.1
"""The longest pause between two increments of a new counter."""

CALLS_PER_REQUEST: Final = 0.25
"""Of each user, for each request of the others."""

TOGETHER: Final = (1, 1, 1, 2, 4)
"""How many calls begin at once. They share requests, as in an application."""

BURST: Final = 12
"""Increments of one key that begin at once, soon after a member is back. That is when two owners
coordinate the key, and requests wait for their timers."""

BURST_AFTER_SECONDS: Final = 0.03
BURSTS_APART_NS: Final = 500 * MILLISECOND

STEP: Final = 1_000
"""Between two values that are written. No key is incremented so often."""

PACE_SECONDS: Final = 0.05
FINAL_SECONDS: Final = 2.0
ATTEMPTS: Final = 3
"""A member may take a process whose clock stood still for a slow one, until it has sent some
frames."""


class AtomicUsers(Application):
    """All of one run.

    Attributes:
        calls: by key, what was asked and told.
        on_end: gets each caller, its call, when that began, and its error or ``None``.
    """

    name = "atomic keys"
    users = 2
    evidence = "atomic calls"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.calls: dict[str, list[Call]] = {key: [] for key in KEYS + COUNTERS}
        self.on_end: Callable[[Process, str, int, object], None] = lambda *_: None
        self._count = 0
        self._new_keys = (f"new {number}" for number in count())
        self._created_without: dict[bytes, list[str]] = {}
        self._next_burst_ns: dict[tuple[bytes, int], int] = {}

    def begin(self) -> None:
        """Ask until the chaos ends."""
        for _ in range(self.count):
            self._rest()
        self.world.cluster.watchers.append(self._watch)

    def busiest(self) -> bytes:
        return atomic_name(b"", KEYS[0].encode())

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self.ask(at)

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self.get(at, KEYS[0])

    def _watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """Use the counters of a member while it is away, so that another owner takes them over, and
        in bursts when it is back: ready after a restart, or with a link again after a cut."""
        if type(event) is PeerDown:
            self._soon(event.peer, 1)
        elif (type(event) is PeerUp and process.ready) or Ready in map(type, effects):
            self._soon(process.state.node_id, BURST)

    def _soon(self, member: bytes, calls: int) -> None:
        if self.world.now_ns >= self._next_burst_ns.get((member, calls), 0):
            self._next_burst_ns[member, calls] = self.world.now_ns + BURSTS_APART_NS
            pause = self.random.uniform(0, BURST_AFTER_SECONDS)
            self.world.during_chaos(pause, partial(self._burst, member, calls))

    def _burst(self, member: bytes, calls: int) -> None:
        """Increment a counter whose first owner is this member, and create one in its partition.
        When the member is back, that makes it survey the partition. Then come the counters that
        were created without it, which it must not take for new ones."""
        user = self._user()
        if user is None or user.state.ring.topology is None:
            return
        for key in COUNTERS:
            partition = _partition(user, key)
            if user.state.ring.owners[partition][0] == member:
                self._count_all([key] * calls, user)
                new = next(it for it in self._new_keys if _partition(user, it) == partition)
                self._count_all([new])
                missed = self._created_without.setdefault(member, [])
                if calls < BURST:
                    missed.append(new)
                while calls == BURST and missed:
                    self._count_soon(missed.pop())
                return

    def _count_soon(self, key: str) -> None:
        pause = self.random.uniform(0, NEW_KEY_SECONDS)
        self.world.during_chaos(pause, partial(self._count_all, [key]))

    def _count_all(self, keys: list[str], user: Process | None = None) -> None:
        """Increment these counters at once."""
        if user := user or self._user():
            shared = Shared(self.world, user, self.random)
            for key in keys:
                self._count_on(user, key, shared)
            shared.batcher.flush()

    def _count_on(self, user: Process, key: str, shared: Shared) -> None:
        """An increment with a dated token, as calls without a name have."""
        self._count += 1
        scope = Scope(prefix=atomic_name(b"", b""), clock=user.clock)
        token = dated_token(user.clock.wall_ms(), self._count.to_bytes(UNIQUE_BYTES))
        call = atomic_calls.increment(scope, key, 1, 0, timeout=self.world.plan.budget_ms / 1_000)
        self._run(shared, key, with_token(call, token), _increment, "incr")

    def _user(self) -> Process | None:
        users = self.world.callers()
        return self.random.choice(users) if users else None

    def _rest(self) -> None:
        pause = 1 / (CALLS_PER_REQUEST * self.world.plan.operations_per_second)
        self.world.during_chaos(pause * self.random.uniform(0.2, 1.8), self._ask)

    def _ask(self) -> None:
        if user := self._user():
            self.ask(user)
            self._create()
        self._rest()

    def ask(self, user: Process) -> None:
        """Begin one call, or several at once."""
        shared = Shared(self.world, user, self.random)
        for _ in range(self.random.choice(TOGETHER)):
            self._call(user, self.random.choice(KEYS), shared)
        shared.batcher.flush()

    def _create(self) -> None:
        """Create counters, and increment each once more through another process."""
        keys = [next(self._new_keys) for _ in range(self.random.choice(NEW_TOGETHER))]
        self._count_all(keys)
        for key in keys:
            self._count_soon(key)

    def _call(self, user: Process, key: str, shared: Shared) -> None:
        """One of the calls that there are."""
        self._count += 1
        value, budget = self._count * STEP, self.world.plan.budget_ms / 1_000
        scope = Scope(prefix=atomic_name(b"", b""), clock=user.clock)
        options: Any = {"request": RetryToken(b"call %d" % self._count), "timeout": budget}
        match self.random.randrange(8):
            case 0 | 1 | 2:
                call = atomic_calls.increment(scope, key, 1, 0, **options)
                self._run(shared, key, call, _increment, "incr")
            case 3:
                call = atomic_calls.write(scope, key, value, **options)
                self._run(shared, key, _applied(call), partial(_put, value), f"put {value}")
            case 4:
                call = atomic_calls.write(scope, key, value, version=0, **options)
                self._run(shared, key, _applied(call), partial(_add, value), f"add {value}")
            case 5:
                call = atomic_calls.delete(scope, key, **options)
                self._run(shared, key, call, _delete, "delete")
            case 6:
                call = atomic_calls.touch(scope, key, None, budget)
                self._run(shared, key, call, _touch, "touch")
            case _:
                self._read(user, key, shared)

    def get(self, user: Process, key: str) -> None:
        """Read a key."""
        shared = Shared(self.world, user, self.random)
        self._read(user, key, shared)
        shared.batcher.flush()

    def _read(self, user: Process, key: str, shared: Shared) -> None:
        scope = Scope(prefix=atomic_name(b"", b""), clock=user.clock)
        call = atomic_calls.get(scope, key, None, self.world.plan.budget_ms / 1_000)
        self._run(shared, key, call, _get, "get")

    def _run(self, shared: Shared, key: str, call: ApiCall[Any], apply: Any, text: str) -> None:
        calls, begin_ns, user = self.calls.setdefault(key, []), self.world.now_ns, shared.user
        at = len(calls)
        calls.append(Call(begin_ns, NEVER, apply, None, f"{text} by {user.name}"))

        def end(told: Any) -> None:
            took_ms = (self.world.now_ns - begin_ns) / MILLISECOND
            is_late = took_ms >= self.world.plan.tombstone_grace * 1_000
            if is_late and key in KEYS and apply is not _get:
                calls.append(calls[at])
            calls[at] = calls[at]._replace(end_ns=self.world.now_ns, told=told)

        def on_reply(reply: Message) -> None:
            try:
                shared.ask(call.send(reply), on_reply)
                shared.batcher.flush()
            except StopIteration as done:
                self.world.workload.happened["atomic calls"] += 1
                self.on_end(user, text, begin_ns, None)
                end(done.value)
            except (Unavailable, Overloaded) as error:
                self.on_end(user, text, begin_ns, error)
                calls[at] = calls[at]._replace(apply=_nothing)
            except DynamoKVError as error:
                self.on_end(user, text, begin_ns, error)
                calls[at] = calls[at]._replace(
                    text=f"{text} by {user.name}, {type(error).__name__}"
                )

        shared.ask(next(call), on_reply)

    def check(self) -> None:
        """All is healed: look at each key once more, and find the order."""
        if not self.world.plan.durable:
            return
        for key in KEYS:
            calls, users = self.calls[key], self.world.users()
            for _ in range(ATTEMPTS):
                first = len(calls)
                for user in users:
                    self.get(user, key)
                    self.world.cluster.run(PACE_SECONDS)
                self.world.cluster.wait(partial(_are_answered, calls, first), FINAL_SECONDS)
                last = calls[first:]
                users = [
                    user for user, call in zip(users, last, strict=True) if call.end_ns == NEVER
                ]
                if not users:
                    break
            for user in users:
                self.world.history.report(Rule.LIVENESS, b"", f"{user.name} cannot read {key}")
        self.judge()

    def judge(self) -> None:
        """Find an order of the calls of each key."""
        for key in [key for key in self.calls if key not in KEYS]:
            if wrong := why_not_a_counter(
                call for call in self.calls[key] if call.apply is not _nothing
            ):
                self.world.history.report(Rule.LINEARIZABLE, b"", f"{key}: {wrong}")
        for key in KEYS:
            calls = self.calls[key]
            try:
                # A call without an effect and without an answer fits everywhere.
                silent = (_get, _touch, _nothing)
                said = [it for it in calls if it.end_ns < NEVER or it.apply not in silent]
                explained = is_linearizable(_alike(said))
            except Undecided:
                self.world.workload.happened["atomic histories undecided"] += 1
                continue
            self.world.workload.happened["atomic histories"] += 1
            if not explained:
                told = "\n  ".join(map(str, calls))
                text = f"no order explains what callers were told of {key}:\n  {told}"
                self.world.history.report(Rule.LINEARIZABLE, b"", text)


class Shared:
    """Calls of one user that begin at once, and share requests as in a process."""

    def __init__(self, world: World, user: Process, random: Random) -> None:
        self.user = user
        self.batcher = Batcher(user.state, (), self._begin, self._answer, lambda _: None)
        self._world = world
        self._random = random
        self._waiting: dict[int, Callable[[Message], None]] = {}
        self._count = 0

    def ask(self, request: Any, on_reply: Callable[[Message], None]) -> None:
        self._count += 1
        self._waiting[self._count] = on_reply
        self.batcher.add(self._count, request)

    def _begin(self, ticket: int, request: Any) -> None:
        def on_reply(reply: Message) -> None:
            if ticket > 0 or not self.batcher.reply(ticket, reply):
                self._answer(ticket, reply)

        self._world.workload.ask(self.user, request, on_reply, self._random)

    def _answer(self, ticket: int, reply: Message) -> None:
        self._waiting.pop(ticket)(reply)


def _are_answered(calls: list[Call], first: int) -> bool:
    return all(it.end_ns < NEVER for it in calls[first:])


def _partition(user: Process, key: str) -> int:
    return partition_of(user.state.ring.locate(atomic_name(b"", key.encode()))[0])


def _alike(calls: list[Call]) -> list[Call]:
    """The calls, with one value for all that were perhaps written, and then never shown. They would
    otherwise be tried in every order."""
    shown = {call.told // STEP for call in calls if type(call.told) is int}
    return [
        call._replace(apply=_UNSEEN[call.apply.func])
        if call.end_ns == NEVER
        and isinstance(call.apply, partial)
        and call.apply.args[0] // STEP not in shown
        else call
        for call in calls
    ]


def with_token(call: ApiCall[Any], token: bytes) -> ApiCall[Any]:
    """The call, with a token that the seed decides in place of a random one."""
    request = next(call)
    while True:
        try:
            request = call.send((yield request._replace(token=token)))
        except StopIteration as done:
            return done.value


def _applied(call: ApiCall[Any]) -> ApiCall[bool]:
    return (yield from call).applied


def _get(state: int | None) -> tuple[int | None, int | None]:
    return state, state


def _touch(state: int | None) -> tuple[int | None, bool]:
    return state, state is not None


def _nothing(state: int | None) -> tuple[int | None, None]:
    return state, None


def _increment(state: int | None) -> tuple[int, int]:
    return (state or 0) + 1, (state or 0) + 1


def _put(value: int, _: int | None) -> tuple[int, bool]:
    return value, True


def _add(value: int, state: int | None) -> tuple[int, bool]:
    return (value, True) if state is None else (state, False)


def _delete(state: int | None) -> tuple[None, bool]:
    return None, state is not None


_UNSEEN: Final = {_put: partial(_put, -STEP * STEP), _add: partial(_add, -STEP * STEP)}
