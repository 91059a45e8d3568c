"""A process begins several writes of one key without waiting for each, and the last has to count.

Each burst has a new key, in one kind of bucket. It is judged if all its writes have succeeded,
whatever has happened to the ring meanwhile, with two exceptions that no protocol could avoid:

- The plan destroys acknowledged writes, so an earlier value may rightly be the last one left.
- A coordinator has got a put of that ordinary key twice. The second one is a new write to it. Only
  the simulated network repeats frames, and the real transport does not.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.errors import DynamoKVError
from dynamokv.protocol.base.effects import Event, Received
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.messages import PutRequest
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.tasks import TaskSession

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

BUCKET: Final = "in order"
BUCKETS: Final[dict[str, Callable[[Any], Any]]] = {
    "an ordinary key": lambda kv: kv.bucket(BUCKET),
    "a key of batches": lambda kv: kv.bucket(BUCKET),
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
GAPS_SECONDS: Final = (0, 0, 0, 0.002, 0.4)
"""Between the writes of a burst. After a longer one, the next write may avoid a slow owner."""

DELETE_SHARE: Final = 0.4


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
        self._received: set[tuple[object, bytes, int]] = set()
        self._repeated: set[bytes] = set()

    def begin(self) -> None:
        self.repeat(TURN_SECONDS / self.count, self._burst)
        if any(kind.repeats for kind in self.world.plan.kinds):
            self.world.cluster.watchers.append(self._note_repeats)

    def _note_repeats(self, process: Process, event: Event | None, _effects: object) -> None:
        if type(event) is Received and type(event.message) is PutRequest:
            if (request := (process.machine, event.peer, event.message.id)) in self._received:
                self._repeated.update(event.message.names)
            self._received.add(request)

    def is_promised(self, name: bytes) -> bool:
        """Whether the writes of the key with this name have to keep their order."""
        return self.world.plan.durable and name not in self._repeated

    def _burst(self, host: Host) -> None:
        if not self.world.is_calm:
            # Writes wait for room only in a store with a bound.
            kinds = [*BUCKETS, *["a cached key"] * (6 if self.world.plan.bounds else 0)]
            burst = _Burst(self, self.random.choice(kinds), f"k{next(self._numbers)}")
            gap_seconds = self.random.choice(GAPS_SECONDS)
            for position in range(burst.left):
                start = partial(TaskSession(host).start, burst.write)
                host.scheduler.call_later(position * gap_seconds, start)

    def value(self, kind: str) -> str | None:
        """A new one, or ``None`` for a delete."""
        size_bytes = self.random.choice(CACHED_BYTES) if "cached" in kind else 0
        is_delete = self.random.random() < DELETE_SHARE
        return None if is_delete else f"v{next(self._numbers)}".ljust(size_bytes)


async def _put_among_others(bucket: Any, value: str, key: str) -> None:
    await bucket.batch_put({f"{key}.{it}": f"{value}.{it}" for it in "ab"} | {key: value})


class _Burst:
    """The writes of one key. The one that ends last reads it."""

    def __init__(self, users: WriteOrder, kind: str, key: str) -> None:
        self.left = users.random.choice((2, 2, 2, 3, 4))
        self._users, self._world, self._kind, self._key = users, users.world, kind, key
        self._values: list[str | None] = []

    async def write(self, session: TaskSession) -> None:
        bucket = BUCKETS[self._kind](session.kv)
        self._values.append(value := self._users.value(self._kind))
        call = bucket.delete if value is None else partial(bucket.put, value=value)
        if self._kind == "a key of batches" and value and self._users.random.random() < 0.5:
            call = partial(_put_among_others, bucket, value)
        with suppress(DynamoKVError):
            await call(self._key)
            self._world.happened[WriteOrder.evidence] += 1
            # No read has to show a write that fallback members have acknowledged.
            self.left -= not any(getattr(it, "sloppy", False) for it in session.replies)
            if not self.left:
                found = await bucket.get(self._key)
                if self._users.is_promised(Internals(bucket).scope.name(self._key)):
                    self._judge(found, session.process)

    def _judge(self, found: str | None, caller: Process) -> None:
        self._world.happened[f"judged the order of {self._kind}"] += 1
        may_be_evicted = found is None and "cached" in self._kind
        if found != self._values[-1] and not may_be_evicted:
            *writes, shown = (it.strip() if it else "nothing" for it in (*self._values, found))
            text = f"{caller.name} wrote {writes} to {self._kind}, {self._key}, which has {shown}"
            self._world.history.report(Rule.ORDER, b"", text)
