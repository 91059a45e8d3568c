"""Applications that change and read one set, each call in another process.

``checkers/sets.py`` judges each ``get``, in runs whose faults spare acknowledged writes. Changes at
``ONE`` and at the sloppy levels go on at both sides of a cut. In a settled split, a sloppy add has
to succeed like a put (``sloppy_levels.py``).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.sets import calls
from dynamokv.api.sets.changes import SetChange
from dynamokv.errors import DynamoKVError, Overloaded, QuorumError
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.applications.sloppy_levels import demand_success
from tests.simulation.campaign.checkers.sets import Change, why_wrong
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

KEY: Final = "cart"
ITEMS: Final = ("bread", "milk", "tea")
LEVELS: Final = (
    *[Consistency.QUORUM, Consistency.SLOPPY_QUORUM] * 2,
    Consistency.ONE,
    Consistency.ANY,
)

TURN_SECONDS: Final = 0.4
"""The mean time between two turns. In each, all users change the set at once."""


class SetUsers(Application):
    """All users of sets in one run."""

    name = "sets"
    users = 3
    evidence = "sets read"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        # By the value that each has tried to write. Its writes are looked up when it is judged.
        self._changes: list[tuple[bytes, Change]] = []

    def begin(self) -> None:
        self._row = self.world.owners_of(self.busiest())[0]
        self._history = self.world.history.of(self._row)
        self._history.values_repeat = True
        self.repeat(TURN_SECONDS, self._turn)

    def check(self) -> None:
        if host := self.some_host():
            self._get(host, Consistency.ALL)

    def some_host(self) -> Host | None:
        """Workers use sets too."""
        processes = self.world.callers()
        return self.host(self.random.choice(processes)) if processes else None

    def _turn(self, host: Host) -> None:
        self._get(host, self.random.choice(LEVELS))
        for _ in range(self.random.randint(1, self.count)):
            self.change(self.some_host() or host)

    def busiest(self) -> bytes:
        return _scope(Scope()).name(KEY)

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._change(self.host(at), level, self.random.sample(ITEMS, 1), ())

    def delete(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._change(self.host(at), level, (), None)

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._get(self.host(at), level)

    def change(self, host: Host) -> None:
        """Begin an add, a discard or a delete."""
        items = self.random.sample(ITEMS, self.random.choice((1, 1, 2)))
        added, removed = self.random.choice([(items, ()), ((), items)] * 3 + [((), None)])
        self._change(host, self.random.choice(LEVELS), added, removed)

    def _change(
        self, host: Host, level: int, added: Collection[str], removed: Collection[str] | None
    ) -> None:
        # A change that begins after a removal was collected has no excuse for undoing it.
        saw = collected = self._history.collected
        judge = demand_success(self.world, host.process, level, "add")

        def done(result: Any) -> None:
            self._on_result(result)
            if added:
                judge(result if isinstance(result, DynamoKVError) else None)

        def on_message(message: Any) -> None:
            nonlocal saw
            if type(message) is m.GetDone:
                saw = self._history.seen(message.records[0]).known | collected
            elif type(message) is m.PutRequest:
                # An add that finds its first attempt applied writes the set as it has read it.
                adds = added if change._put.recent else ()
                self._changes.append((message.values[0], Change(0, saw, adds, removed)))

        change = SetChange(_scope(host.scope), KEY, added, removed, None, level, None)
        host.run(self._observed(change.run(), on_message), done)

    def _get(self, host: Host, level: int) -> None:
        replies: list[Any] = []
        collected = self._history.collected

        def judge(items: set[str] | DynamoKVError) -> None:
            self._on_result(items)
            self.world.happened["sets read"] += isinstance(items, set)
            if isinstance(items, set) and self.world.plan.durable:
                if self.world.history.may_show_collected(replies[-1]):
                    return  # It may show items whose removal was collected without it.
                known = self._history.seen(replies[-1].records[0]).known | collected
                self._report(why_wrong(items, self._written(), known, self._history.collected))

        call = calls.get(_scope(host.scope), KEY, level, None)
        host.run(self._observed(call, replies.append), judge)

    def _written(self) -> list[Change]:
        writes: dict[bytes, int] = {}
        for minted in self._history.minted:
            writes[minted.version.value] = writes.get(minted.version.value, 0) | minted.bit
        return [change._replace(writes=writes.get(value, 0)) for value, change in self._changes]

    def _observed(self, call: Call[Any], on_message: Callable[[Any], None]) -> Call[Any]:
        """The call, with its requests and replies reported, and with ids that the seed decides."""
        reply = None
        while True:
            try:
                with patch("os.urandom", self.random.randbytes):
                    request = call.send(reply)
            except StopIteration as done:
                return done.value
            on_message(request)
            reply = yield request
            on_message(reply)

    def _on_result(self, result: Any) -> None:
        if isinstance(result, DynamoKVError) and not isinstance(result, (QuorumError, Overloaded)):
            self._report(f"raises {result!r}")

    def _report(self, wrong: str) -> None:
        if wrong:
            self.world.history.report(Rule.SETS, self._row, f"the set {wrong}")


def _scope(scope: Scope) -> Scope:
    return scope.within("sets", "keep_all", None, None, None)
