"""Callers at all levels, on members and clients of all sites.

Rule: a call at ``LOCAL_QUORUM`` depends on no other region. If its own region serves and is well,
it succeeds, is not sloppy, and ends sooner than any round trip between two sites.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final

from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message
from tests.simulation.campaign.applications.atomic_keys import COUNTERS, KEYS, AtomicUsers
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.levels import Level
from tests.simulation.campaign.workload import Workload
from tests.simulation.regions.promises import Due

if TYPE_CHECKING:
    from tests.simulation.regions.world import RegionWorld

LEVELS: Final = (
    *[Consistency.LOCAL_QUORUM] * 6,
    *[Consistency.QUORUM] * 3,
    *[Consistency.EACH_QUORUM] * 2,
    Consistency.ONE,
    Consistency.ALL,
)

REGIONAL_NS: Final = 20 * MILLISECOND
"""The shortest round trip between two sites."""

Then = Callable[[Message], None]


class RegionWorkload(Workload):
    """The users of ordinary keys."""

    world: RegionWorld

    def _level(self) -> int:
        return self.random.choice(LEVELS)

    def write(
        self,
        user: Process,
        names: list[bytes],
        values: list[bytes],
        tokens: list[bytes],
        level: int,
        then: Then = lambda _: None,
        dice: Random | None = None,
        **options: Any,
    ) -> None:
        """Write, and note what the receipt promises."""
        promises, write = self.world.promises, self.world.level_of(user, level)
        rows = [user.state.ring.locate(name)[0] for name in names]
        before = [promises.due(row, write).known for row in rows]
        what = f"put {b' '.join(values).replace(b'.', b'').decode()}" if values[0] else "delete"
        ended = self._begin(user, rows, write, what + " with a context" * any(tokens))

        def done(reply: Message) -> None:
            ended(reply)
            for at, row in enumerate(rows if type(reply) is m.PutDone and not reply.sloppy else ()):
                history, token = self.history.of(row), reply.contexts[at]
                if token and (minted := history.named_by(token)):
                    known = history.known_by(token) | minted.bit
                    promises.acknowledged(row, write, Due(known, 0 if tokens[at] else before[at]))
            then(reply)

        super().write(user, names, values, tokens, level, done, dice, **{"ttl_ms": 0, **options})

    def read(
        self,
        user: Process,
        names: list[bytes],
        level: int,
        then: Then = lambda _: None,
        dice: Random | None = None,
    ) -> None:
        """Read, and demand what was promised."""
        promises, read = self.world.promises, self.world.level_of(user, level)
        rows = [user.state.ring.locate(name)[0] for name in names]
        dues = [promises.due(row, read) for row in rows]
        ended = self._begin(user, rows, read, "get")

        def done(reply: Message) -> None:
            ended(reply)
            if type(reply) is m.GetDone:
                for row, due, record in zip(rows, dues, reply.records, strict=True):
                    promises.shown(row, read, due, record, user.name)
            then(reply)

        super().read(user, names, level, done, dice)

    def _begin(self, user: Process, rows: list[bytes], level: Level, what: str) -> Then:
        """Returns what checks the answer of a call, whatever the call is."""
        world, began_ns = self.world, self.world.now_ns
        is_protected = bool(level.region) and world.is_well(level.region)
        epochs = world.epochs(level.region)
        # With copies in one region only, the call is one at QUORUM, and waits for lease holders.
        may_be_timed = (
            sum(world.serves(site, user.state.ring.topology) for site in world.regions) > 1
        )

        def ended(reply: Message) -> None:
            took_ns = world.now_ns - began_ns
            call = f"{user.name}: {what} at {level}, after {took_ns / MILLISECOND:.1f} ms"
            for row in rows:
                world.note(f"{call}: {world.trace.message(reply)}", row)
                if type(reply) is not m.Failed:
                    world.records.count(row, level, reply)
            if not (is_protected and world.is_well(level.region)) or user.machine in world.leaving:
                return
            world.happened["regional calls in a well region"] += 1
            world.happened["regional calls in a cut"] += bool(world.network.cuts)
            if type(reply) is m.Failed:
                is_wrong = reply.code != m.FailedCode.REGROUP
            else:
                is_quiet = may_be_timed and {*epochs, *world.epochs(level.region)} == {epochs[0]}
                is_wrong = getattr(reply, "sloppy", False) or (is_quiet and took_ns >= REGIONAL_NS)
            if is_wrong:
                told = reply if type(reply) is m.Failed else world.trace.message(reply)
                text = f"{level.region} is well, and {call}: {told}"
                self.history.report(Rule.LIVENESS, rows[0], text)

        return ended


class RegionAtomicUsers(AtomicUsers):
    """The users of two registers and two counters. A run is too short for more."""

    def begin(self) -> None:
        """Ask until the chaos ends."""
        for _ in range(self.count):
            self._rest()

    def _create(self) -> None:
        self._count_all([self.random.choice(COUNTERS[:2])])

    def read_all(self) -> None:
        """All is healed: use each key once more."""
        if self.count:
            for key in KEYS:
                self.world.after(0.0, partial(self.get, self._user(), key))
            self._count_all(list(COUNTERS[:2]))
