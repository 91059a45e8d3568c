"""Gets, puts and deletes of a few busy keys, mostly at ``SLOPPY_QUORUM`` and ``ANY``, by users who
pass their contexts to each other. The checkers of all keys judge them, and these rules:

    - In a settled split, a sloppy put succeeds if its side has enough members, with room for hints.
    - There, a read at ``SLOPPY_QUORUM`` knows the earlier writes of its side at that level.
    - A write is excused from both if its side refuses a timestamp meanwhile (``max_clock_drift``),
      unless enough owners take it. A member that refuses is passed over, but still answers reads.
    - With exact clocks, the sibling that was written later is the newer one.
    - No level is refused as unsupported.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from itertools import combinations, count
from typing import TYPE_CHECKING, Final

from dynamokv.limits import MiB
from dynamokv.records import record as records
from dynamokv.records.context import NOTHING_SEEN, token_of
from dynamokv.records.keys import name_of, partition_of
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import SLOPPY, Consistency, replicas_needed
from dynamokv.wire import messages as m
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.faults.splits import SettledSplit, Split
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

NAMES: Final = [name_of(b"", b"sloppy%d" % number) for number in range(3)]

LEVELS: Final = (
    *[Consistency.SLOPPY_QUORUM] * 6,
    *[Consistency.ANY] * 3,
    *(Consistency.QUORUM, Consistency.QUORUM, Consistency.ONE, Consistency.ALL),
)

TURN_SECONDS: Final = 0.25

ORDER_NS: Final = SECOND // 2
"""With exact clocks, a sibling that was written this much later than another is the newer one."""

PASSING_FAULTS: Final = frozenset(
    {
        *("partition", "one-way cut", "kill", "clean restart", "power cut", "calm round"),
        *("join", "leave", "replaced member", "clock offset", "stale contexts", "wrong contexts"),
    }
)
"""Besides splits, those that can fail no call while a round holds them back. A clock offset
can, but only by a refused timestamp."""

RARE_STATES: Final = (
    *("coordinated by a fallback member", "reads without an owner", "NO_COPY", "sloppy batches"),
    *("puts that had to succeed", "adds that had to succeed", "reads after writes of their side"),
    *("completed: change behind a cut", "completed: removal behind a cut", "members_replaced"),
    *("left", "returned as a new member", "collected", "hints_refused", "sets read"),
    *("siblings in the order of time", "struck: visitor behind a cut"),
)


def settled_side(world: World, caller: Process, level: int) -> object:
    """What identifies the caller's side of a settled split, if that has to serve this level."""
    plan, split = world.plan, world.round
    if not isinstance(split, SettledSplit) or level not in SLOPPY or plan.has_planned_restarts:
        return None
    is_roomy = plan.hint_bytes >= MiB and plan.in_flight_max > 8 and plan.budget_ms >= 1_500
    is_calm = all(it.name in PASSING_FAULTS or issubclass(it, Split) for it in plan.kinds)
    side = split.side_of(caller) if is_roomy and is_calm and not plan.bounds else ()
    return (split.struck, side) if len(side) >= replicas_needed(level, plan.n) else None


def _watch_timestamps(world: World, at: Process) -> Callable[[], bool]:
    """Returns a function that tells whether the caller's side has refused a timestamp since now."""
    side = world.round.side_of(at) if isinstance(world.round, SettledSplit) else ()

    def refusals() -> int:
        return sum(it.state.counters["clock_drift_refused"] for it in side)

    before = refusals()
    return lambda: refusals() > before


def demand_success(world: World, at: Process, level: int, what: str) -> Callable[[object], None]:
    """A write begins. Returns a function that judges its failure, or None, when it ends."""
    side, has_refused = settled_side(world, at, level), _watch_timestamps(world, at)

    def judge(failure: object) -> None:
        if side and side == settled_side(world, at, level):
            world.happened[f"{what}s that had to succeed"] += 1
            if failure is not None and not has_refused():
                text = f"the {what} of {at.name} at {level!r} fails in a settled split: {failure!r}"
                world.history.report(Rule.LIVENESS, b"", text)

    return judge


class SloppyUsers(Application):
    """All users of these keys in one run."""

    name = "sloppy levels"
    users = 3
    evidence = "calls at sloppy levels"
    runs_in_workers = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._new_names = (name_of(b"", b"once%d" % number) for number in count())
        self._written: defaultdict[tuple[object, bytes], int] = defaultdict(int)  # by side and row
        faults = dict(world.plan.families)
        self._has_exact_clocks = not (
            self.wrong_clocks or {"clock rates", "suspension"} & {*faults}
        )

    def begin(self) -> None:
        self.repeat(TURN_SECONDS, self._turn)

    def busiest(self) -> bytes:
        return NAMES[0]

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._put(at, level, NAMES[:1], [self._context(at, NAMES[0])])
        if at.alive:  # No later write hides the loss of a new key.
            self._put(at, level, [next(self._new_names)], [b""])

    def delete(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._put(at, level, NAMES[:1], [b""], delete=True)

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self._get(at, level, NAMES[:1])

    def _turn(self, host: Host) -> None:
        """Some calls at once, each of one key, or of those in its partition."""
        at, random = host.process, self.random
        for _ in range(random.randint(1, self.count)):
            level, names = random.choice(LEVELS), random.choices(NAMES, (4, 1, 1))
            if not at.alive:
                return
            if random.random() < 0.25:
                partition = partition_of(_row(at, names[0]))
                names = [it for it in NAMES if partition_of(_row(at, it)) == partition]
            if random.random() < 0.5:
                self._get(at, level, names, updates=random.random() < 0.6)
            else:
                contexts = [self._context(at, it) for it in names]
                self._put(at, level, names, contexts, delete=random.random() < 0.15)

    def _context(self, at: Process, name: bytes) -> bytes:
        """None, one that replaces nothing, or one that any user was given."""
        handed = [*self.world.history.of(_row(at, name)).handed]
        return self.random.choice([b"", NOTHING_SEEN, *handed[-self.random.choice((1, 3, 99)) :]])

    def _put(
        self, at: Process, level: int, names: list[bytes], contexts: list[bytes], *, delete=False
    ) -> None:
        world, is_strict = self.world, self.random.random() < 0.1
        side, judge = self._side(at, level), demand_success(world, at, level, "put")
        has_refused = _watch_timestamps(world, at)

        def done(reply: m.Message) -> None:
            is_done = self._has_succeeded(level, names, reply)
            if not (delete or is_strict):
                judge(None if is_done else reply)
            if is_done and side and not (reply.sloppy and has_refused()):
                for name, receipt in zip(names, reply.contexts, strict=True):
                    if minted := world.history.of(_row(at, name)).named_by(receipt):
                        self._written[side, _row(at, name)] |= minted.bit

        values = [b"" if delete else world.workload.value() for _ in names]
        world.workload.write(
            at, names, values, contexts, level, done, self.random, ttl_ms=0, strict_share=is_strict
        )

    def _get(self, at: Process, level: int, names: list[bytes], *, updates: bool = False) -> None:
        side, rows = self._side(at, level), [_row(at, it) for it in names]
        written = [self._written[side, row] for row in rows]

        def update(contexts: list[bytes]) -> None:
            if at in self.world.callers():
                self._put(at, level, names, contexts, delete=self.random.random() < 0.15)

        def done(reply: m.Message) -> None:
            if not self._has_succeeded(level, names, reply):
                return
            self.world.happened["reads without an owner"] += not reply.has_owner
            for row, record, due in zip(rows, reply.records, written, strict=True):
                if due and side == self._side(at, level):
                    self._check_known(row, record, due)
                if record and self._has_exact_clocks:
                    self._check_order(row, record)
            if updates:
                contexts = [*map(token_of, reply.records, reply.seals)]
                self.world.during_chaos(0.0, lambda: update(contexts))

        self.world.workload.read(at, names, level, done, self.random)

    def _side(self, at: Process, level: int) -> object:
        return level == Consistency.SLOPPY_QUORUM and settled_side(self.world, at, level)

    def _has_succeeded(self, level: int, names: list[bytes], reply: m.Message) -> bool:
        world = self.world
        if type(reply) is not m.Failed:
            world.happened[self.evidence] += level in SLOPPY
            world.happened["sloppy batches"] += reply.sloppy and len(names) > 1
        elif reply.code == m.FailedCode.UNSUPPORTED:
            world.history.report(Rule.LIVENESS, b"", f"a sloppy level is refused: {reply}")
        return type(reply) is not m.Failed

    def _check_known(self, row: bytes, record: bytes, due: int) -> None:
        history = self.world.history.of(row)
        self.world.happened["reads after writes of their side"] += 1
        if missed := due & ~history.seen(record).known & ~history.collected:
            text = f"a read in a settled split missed {history.labels(missed)} of its own side"
            self.world.history.report(Rule.QUORUM, row, text)

    def _check_order(self, row: bytes, record: bytes) -> None:
        by_dot = self.world.history.of(row).by_dot
        siblings = [by_dot[it.dot] for it in records.newest_first(record) if it.dot in by_dot]
        for newer, older in combinations(siblings, 2):
            late_ns = older.at_ns - newer.at_ns
            self.world.happened["siblings in the order of time"] += late_ns < -ORDER_NS
            if late_ns > ORDER_NS:
                text = f"{newer.label} passes for newer than {older.label}, which came later"
                self.world.history.report(Rule.REPLACED, row, text)


def _row(at: Process, name: bytes) -> bytes:
    return at.state.ring.locate(name)[0]
