"""A process begins several writes of one key at once, and the last one has to count.

Each burst has a new key, in one kind of bucket. It is judged only as far as the manual promises:
all its writes have succeeded, and no owner has failed, changed, refused one or been silent.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from dynamokv.errors import DynamoKVError
from dynamokv.protocol.base import effects as e
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.tasks import TaskSession

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

BUCKET: Final = "in order"
BUCKETS: Final[dict[str, Callable[[Any], Any]]] = {
    "an ordinary key": lambda kv: kv.bucket(BUCKET),
    "an atomic key": lambda kv: kv.atomic(BUCKET),
    "a cached key": lambda kv: kv.bucket(BUCKET, evict=True),
    "a cached atomic key": lambda kv: kv.atomic(BUCKET, evict=True),
    "an item": lambda kv: kv.bucket(BUCKET).ordered("all"),
    "an atomic item": lambda kv: kv.atomic(BUCKET).ordered("all"),
}
RARE_STATES: Final = tuple(f"judged the order of {it}" for it in BUCKETS)

CACHED_BYTES: Final = (10, 15_000, 25_000)
"""In a full store, a large value waits for room that a small one does not need."""

TURN_SECONDS: Final = 0.2
SILENCE_SECONDS: Final = 0.25
DELETE_SHARE: Final = 0.4

_FAILURES: Final = (e.PeerDown, e.PeerUp, e.Undelivered, e.WriteFailed, e.TopologyStored)


class WriteOrder(Application):
    """All bursts of one run."""

    name = "write order"
    users = 2
    evidence = "writes of bursts"
    runs_in_workers = True
    polls = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._numbers = count()
        self._failed_ns = 0
        self._refused: dict[Process, int] = {}
        # The real transport keeps the order of a connection, and repeats nothing.
        is_shuffled = any(it.repeats or it.name == "reordering" for it in world.plan.kinds)
        self._is_promised = world.plan.durable and not is_shuffled

    def begin(self) -> None:
        self.world.cluster.watchers.append(self._note_failures)
        self.repeat(TURN_SECONDS / self.count, self._burst)

    def _note_failures(self, process: Process, event: e.Event | None, _effects: object) -> None:
        is_refusal = type(event) is e.Received and type(event.message) in (m.Refused, m.Refresh)
        # A member that is full passes its own application's write on, without a message.
        if (refused := process.state.counters["overloaded"]) != self._refused.get(process, 0):
            self._refused[process], is_refusal = refused, True
        if is_refusal or type(event) in _FAILURES or _awaits_overdue_answer(process):
            self._failed_ns = self.world.now_ns

    def _burst(self, host: Host) -> None:
        if not self.world.is_calm:
            # Writes wait for room only in a store with a bound.
            kinds = [*BUCKETS, *["a cached key"] * (6 if self.world.plan.bounds else 0)]
            burst = _Burst(self, self.random.choice(kinds), f"k{next(self._numbers)}")
            for _ in range(burst.left):
                TaskSession(host).start(burst.write)

    def value(self, kind: str) -> str | None:
        """A new one, or ``None`` for a delete."""
        size_bytes = self.random.choice(CACHED_BYTES) if "cached" in kind else 0
        is_delete = self.random.random() < DELETE_SHARE
        return None if is_delete else f"v{next(self._numbers)}".ljust(size_bytes)

    def is_promised_since(self, began_ns: int) -> bool:
        """Whether the writes that began then, and have just ended, had to keep their order."""
        is_prompt = self.world.now_ns - began_ns < nanoseconds(SILENCE_SECONDS)
        return self._is_promised and is_prompt and self._failed_ns < began_ns


def _awaits_overdue_answer(process: Process) -> bool:
    state = process.state
    now = state.clock.monotonic()
    return any(state.load.credit.is_silent(it, now) for it in state.ring.member_ids)


class _Burst:
    """The writes of one key. The one that ends last reads it."""

    def __init__(self, users: WriteOrder, kind: str, key: str) -> None:
        self.left = users.random.choice((2, 2, 2, 3, 4))
        self._users, self._world, self._kind, self._key = users, users.world, kind, key
        self._began_ns = users.world.now_ns
        self._values: list[str | None] = []

    async def write(self, session: TaskSession) -> None:
        bucket = BUCKETS[self._kind](session.kv)
        self._values.append(value := self._users.value(self._kind))
        call = bucket.delete if value is None else partial(bucket.put, value=value)
        with suppress(DynamoKVError):
            await call(self._key)
            self._world.happened[WriteOrder.evidence] += 1
            # No read has to show a write that fallback members have acknowledged.
            self.left -= not any(getattr(it, "sloppy", False) for it in session.replies)
            if not self.left and self._users.is_promised_since(self._began_ns):
                self._judge(await bucket.get(self._key), session.process)

    def _judge(self, found: str | None, caller: Process) -> None:
        self._world.happened[f"judged the order of {self._kind}"] += 1
        may_be_evicted = found is None and "cached" in self._kind
        if found != self._values[-1] and not may_be_evicted:
            *writes, shown = (it.strip() if it else "nothing" for it in (*self._values, found))
            text = f"{caller.name} wrote {writes} to {self._kind}, {self._key}, which has {shown}"
            self._world.history.report(Rule.ORDER, b"", text)
