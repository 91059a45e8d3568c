"""Users of a cache that is cleared by marks, beside their reads, writes and increments.

Rules:
    - The calls of each key are linearizable, where acknowledged writes survive. Each request of a
      clear for a mark is a delete at some moment of that clear, or at any later one if it fails.
    - A key outside of the cleared prefix is judged without these deletes.
    - After healing, a clear succeeds and all marks are removed. The keys stay empty without them.
"""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.atomic.calls import ask
from dynamokv.api.large.clearing import mark_cleared
from dynamokv.errors import DynamoKVError, Overloaded, Unavailable
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import ANY_VERSION, Action
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.findings import Rule
from tests.simulation.linearizability import NEVER, Call, Undecided, is_linearizable

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

PREFIX: Final = b"entry"
CLEARED: Final = tuple(PREFIX + b" %d" % number for number in range(4))
KEYS: Final = (*CLEARED, b"spared")

TURN_SECONDS: Final = 0.08
CLEAR_SECONDS: Final = 0.5
SWEEP_SECONDS: Final = 200.0


def _cleared(_: int | None) -> tuple[None, bool]:
    return None, True


def _model(kind: str, number: int) -> Any:
    """What a call leaves of a key, and whether it is applied, with the value that it shows."""

    def apply(held: int | None) -> tuple[int | None, Any]:
        if kind in ("get", "touch"):
            return held, (held is not None, held)
        if kind == "add" and held is not None:
            return held, (False,)
        after = (held or 0) + 1 if kind == "incr" else number
        return after, (True, after)

    return apply


class ClearUsers(Application):
    """All users of that cache in one run."""

    name = "clears"
    users = 1
    evidence = "answers beside clears"
    polls = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._numbers = count(1000, 1000)
        self._calls: dict[bytes, list[Call | None]] = {key: [] for key in KEYS}
        self._clears: list[Call] = []

    def begin(self) -> None:
        for _ in range(self.count):
            self.repeat(TURN_SECONDS, self._turn)
        self.repeat(CLEAR_SECONDS, self._clear_unless_forgetting)

    def _clear_unless_forgetting(self, host: Host) -> None:
        """Each clear is a vote, and no fault takes writes from a member that has voted since."""
        if not (self.world.round and self.world.round.alone):
            self._clear(host)

    def _turn(self, host: Host) -> None:
        kind = self.random.choice(("get", "get", "get", "set", "add", "incr", "touch"))
        self._call(host, self.random.choice(KEYS), kind)

    def _call(self, host: Host, key: bytes, kind: str) -> None:
        number, calls = next(self._numbers), self._calls[key]
        options = {
            "get": (Action.READ,),
            "touch": (Action.TOUCH,),
            "set": (Action.WRITE, atomic.integer(number), ANY_VERSION),
            "add": (Action.WRITE, atomic.integer(number), 0),
            "incr": (Action.INCREMENT, atomic.increment(1, 0)),
        }[kind]
        call = Call(self.world.now_ns, NEVER, _model(kind, number), None, f"{kind} {number}")
        at = len(calls)
        calls.append(None if kind in ("get", "touch") else call)

        def done(reply: Any) -> None:
            if isinstance(reply, Unavailable | Overloaded):
                calls[at] = None
            elif not isinstance(reply, DynamoKVError):
                self.world.happened[self.evidence] += bool(self._clears)
                shown = atomic.integer_in(reply.content) if reply.content else None
                told = (False,) if kind == "add" and not reply.applied else (reply.applied, shown)
                calls[at] = call._replace(end_ns=self.world.now_ns, told=told)

        scope = host.scope.atomic("cache", None, None)
        host.run(self._dated(host, ask(scope, key, None, *options), number), done)

    def _dated(self, host: Host, call: Any, number: int) -> Any:
        """The call, with a token that is the same in each run."""
        token = atomic.dated_token(host.process.clock.wall_ms(), number.to_bytes(6))
        return _passing(
            call, lambda it: it if it.token == atomic.NO_TOKEN else it._replace(token=token)
        )

    def _clear(self, host: Host) -> list[Any]:
        """Begin a clear. The list gets its result."""
        call, results = Call(self.world.now_ns, NEVER, _cleared, True, "clear"), []
        places: dict[int, int] = {}

        def note(request: Any) -> Any:
            if request.after and request.after not in places:
                places[request.after] = len(self._clears)
                self._clears.append(call)
            return request

        def done(result: Any) -> None:
            results.append(result)
            if result is True:
                self.world.happened["caches cleared"] += 1
                for at in places.values():
                    self._clears[at] = call._replace(end_ns=self.world.now_ns)
                for key in CLEARED:
                    self._call(self.some_host() or host, key, self.random.choice(("get", "incr")))

        host.run(_passing(mark_cleared(host.scope.atomic("cache", None, None), PREFIX), note), done)
        return results

    def check(self) -> None:
        world, cluster, host = self.world, self.world.cluster, self.some_host()
        assert host is not None, "all is healed"
        budget_ms, host.scope = host.scope.budget_ms, host.scope._replace(budget_ms=5_000)
        self._await_sweep(host)
        # A disk that was full counts as such for some seconds more, and then no mark is asked for.
        cluster.wait(lambda: not any(it.state.peers.full for it in world.members()), 20.0)
        results = self._clear(host)
        cluster.wait(lambda: bool(results), 20.0)
        if results != [True]:
            world.history.report(Rule.LIVENESS, b"", f"all is healed, and a clear gives {results}")
        self._await_sweep(host)
        host.scope = host.scope._replace(budget_ms=budget_ms)
        if not world.plan.durable:
            return
        for key, calls in self._calls.items():
            history = [*filter(None, calls), *(self._clears if key in CLEARED else ())]
            try:
                if not is_linearizable(history):
                    lines = map(str, sorted(history, key=lambda it: it.begin_ns))
                    world.history.report(Rule.LINEARIZABLE, b"", f"{key!r}: " + "\n".join(lines))
            except Undecided:
                world.happened["atomic histories undecided"] += 1

    def _await_sweep(self, host: Host) -> None:
        await_sweep(self.world)
        for key in KEYS:
            self._call(host, key, "get")
        self.world.cluster.run(1.0)


def await_sweep(world: World) -> None:
    """All is healed, so all clear marks have to go."""
    world.cluster.wait(
        lambda: not any(it.state.ring.clears for it in world.members()), SWEEP_SECONDS
    )
    if any(it.state.ring.clears for it in world.members()):
        world.history.report(Rule.LIVENESS, b"", "all is healed, and a clear mark stays")


def _passing(call: Any, change: Any) -> Any:
    """The call, whose requests pass through a function."""
    reply = None
    while True:
        try:
            step = call.send(reply)
        except StopIteration as done:
            return done.value
        reply = yield change(step) if isinstance(step, tuple) else step
