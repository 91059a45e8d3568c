"""What the users of ordered buckets and of counters share: calls of the public API at all levels,
and a note of what each call is promised.

In a calm round they rest, until the ring has *settled*: each write is at all owners, or nowhere.
Then they read everything.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, ClassVar, Final

from dynamokv.errors import Indeterminate, Overloaded, QuorumError
from dynamokv.protocol.base.effects import Event, Received
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import Consistency
from dynamokv.wire.messages import PutRequest
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.checkers.key_kinds import Ending, Operation
from tests.simulation.campaign.faults.amnesia import OlderCopy
from tests.simulation.campaign.faults.clock import WRONG_MS_MAX
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.levels import Level
from tests.simulation.campaign.quiet_phase import QuietPhase
from tests.simulation.campaign.tasks import TaskSession

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

BUCKET: Final = "shop"
LEVELS: Final = (
    *[Consistency.QUORUM] * 5,
    *[Consistency.SLOPPY_QUORUM, Consistency.ANY, Consistency.LOCAL_QUORUM],
    *Consistency,
)
CIRCUMSTANCES: Final = ("in a client", "in a worker", "in a split", "during a move", "with regions")

TURN_SECONDS: Final = 0.2
"""The mean time between two calls of one user."""

FLIGHT_SECONDS: Final = 0.2
"""A frame that no fault delays has arrived after this."""

CALL_SECONDS_MAX: Final = 30.0


class KeyKindUsers(Application):
    """Each call is a coroutine function of a session and a level.

    Attributes:
        skew: the most seconds by which two clocks differ.
        ttl: of the writes that have one.
        repeated: names of which a member has got a write twice. The real transport repeats no
            frame, and coordinators rely on that, so nothing is promised of these keys.
    """

    users = 2
    runs_in_workers = True
    rule: ClassVar[Rule]

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.skew = (2 + 2 * WRONG_MS_MAX * self.wrong_clocks) / 1_000
        self.ttl = self.random.choice((0.3, 1.0, 2.5))
        self.repeated: set[bytes] = set()
        self._received: set[object] = set()
        self._sessions: list[TaskSession] = []
        self._unsettled: list[Operation] = []
        self._busy_at = 0.0

    def mix(self) -> dict[Callable[..., Any], float]:
        """The calls, with their weights."""
        raise NotImplementedError

    async def read_all(self, session: TaskSession, level: int) -> bool:
        """Read everything. Returns whether that has succeeded."""
        raise NotImplementedError

    def begin(self) -> None:
        self.repeat(TURN_SECONDS / self.count, self._turn)
        if any(kind.repeats for kind in self.world.plan.kinds):
            self.world.cluster.watchers.append(self._note_repeats)

    def _note_repeats(self, process: Process, event: Event | None, _effects: object) -> None:
        if type(event) is Received and type(event.message) is PutRequest:
            if (request := (process.machine, event.peer, event.message.id)) in self._received:
                self.repeated.update(event.message.names)
            self._received.add(request)

    def start(self, at: Process, call: Callable[..., Any], level: int, **options: Any) -> None:
        """Begin a call."""
        self._sessions.append(session := TaskSession(self.host(at)))
        session.start(partial(call, level=level, **options))

    def report(self, text: str) -> None:
        self.world.history.report(self.rule, b"", text)

    def _turn(self, host: Host) -> None:
        world, mix = self.world, self.mix()
        if not world.is_calm:
            level = self.random.choice(LEVELS)
            if level == Consistency.TWO and min(world.plan.n, *world.wished[1:], 2) < 2:
                level = Consistency.ONE
            self.start(host.process, self.random.choices([*mix], [*mix.values()])[0], level)
        elif self._is_idle() and self._unsettled and world.is_repaired() and self._is_quiet():
            is_late = any(kind.delays for kind in world.plan.kinds)
            self._settle(is_final=world.plan.durable and not is_late and self._lost_at() < 0)
            self.start(host.process, self.read_all, Consistency.ALL)

    def check(self) -> None:
        """Once the hints are delivered, a read at ALL shows each acknowledged write."""
        self._finish()
        if undelivered := QuietPhase(self.world, lambda *_: None).everything_is_handed_over():
            self.world.history.report(Rule.HINTS, b"", undelivered)
        self._settle(is_final=False)
        self.start(self.random.choice(self.world.members()), self._read_at_last, Consistency.ALL)
        self._finish()

    async def _read_at_last(self, session: TaskSession, level: int) -> None:
        is_damaged = any(kind.damages for kind in self.world.plan.kinds)
        if not (await self.read_all(session, level) or is_damaged):
            self.report(f"a healed ring fails a read: {session.replies}")

    def _finish(self) -> None:
        self.world.cluster.wait(self._is_idle, CALL_SECONDS_MAX)
        if not self._is_idle():
            self.report(f"a call of {self._sessions[0].process.name} does not end")

    def _is_idle(self) -> bool:
        if self._sessions:
            self._busy_at = self._now()
        self._sessions = [it for it in self._sessions if it.process.alive and not it.is_done]
        return not self._sessions

    def _is_quiet(self) -> bool:
        """No write is under way, and each restart has been noticed."""
        return self._now() > self._busy_at + FLIGHT_SECONDS and not any(
            it.waiting
            or it.state.reader.staged
            or it.core.pending.operations
            or it.core.gate.parked
            or it.state.peers.unheard
            for it in self.world.members()
        )

    def _settle(self, *, is_final: bool) -> None:
        """``is_final``: no uncertain write can arrive any more."""
        self._excuse_losses()
        for it in self._unsettled:
            if it.ending is Ending.ACKNOWLEDGED or is_final:
                it.ended, it.settled = min(it.ended, self._now()), self._now()
        self._unsettled.clear()

    # --- what a call is promised ------------------------------------------------------------------

    def _now(self) -> float:
        return self.world.now_ns / SECOND

    def _lost_at(self) -> float:
        """When the ring last lost the data of a member; negative if it never has."""
        world, record = self.world, self.world.record()
        states = [it.state for it in record.members] if record else []
        if world.lent or MemberState.LOST in states:
            return self._now()
        return world.history.lost_ns / SECOND

    def _excuse_losses(self) -> None:
        """If a member loses its data or is removed, only writes at a quorum have to survive. In a
        lossy run, none has to."""
        lost_at = self._lost_at()
        for it in self._unsettled:
            is_single = it.level in (None, Level(Consistency.ONE))
            may_be_lost = (is_single and it.began <= lost_at) or not self.world.plan.durable
            if it.ending is Ending.ACKNOWLEDGED and may_be_lost:
                it.ending, it.ended = Ending.UNCERTAIN, inf

    def _level(self, caller: Process, level: int) -> Level | None:
        """One copy is promised nothing if it may be that of a former owner, or an older copy that
        nobody can notice (``unnoticed.py``)."""
        world, level = self.world, self.world.history.strict(level)
        if level == Consistency.TWO:
            is_majority = world.plan.copies <= 3 and not world.plan.changes_n
            level = Consistency.QUORUM if is_majority else Consistency.ONE
        is_current = (record := world.record()) and caller.state.ring.epoch == record.epoch
        may_be_older = any(isinstance(it, OlderCopy) and it.struck for it in world.families)
        if level == Consistency.ONE and (may_be_older or not is_current):
            return None
        return world.level_of(caller, level)

    def new_write(self, session: TaskSession, level: int, **facts: Any) -> Operation:
        """A write that begins now."""
        self._unsettled.append(write := self.new_read(session, level, **facts))
        return write

    def new_read(self, session: TaskSession, level: int, **facts: Any) -> Operation:
        """A read that begins now."""
        caller = session.process
        return Operation(caller.name, self._now(), self._level(caller, level), **facts)

    @contextmanager
    def ending(self, session: TaskSession, call: Operation, what: str) -> Iterator[None]:
        """Notes how a call ends. If its process ends first, it stays uncertain. So does a write
        that a worker has lost with its member."""
        world, lost_before = self.world, self._lost_puts(session)
        session.replies.clear()
        try:
            yield
        except Indeterminate:
            pass
        except QuorumError, Overloaded:
            call.ending, call.ended = Ending.REFUSED, self._now()
        else:
            call.ending, call.ended = Ending.ACKNOWLEDGED, self._now()
            world.happened.update(f"{what} {it}" for it in self._circumstances(session.process))
        world.happened[f"{what}: {call.ending.name.lower()}"] += 1
        if any(getattr(it, "sloppy", False) for it in session.replies):
            call.level = None
        if self._lost_puts(session) > lost_before and call in self._unsettled:
            call.ending, call.ended = Ending.UNCERTAIN, inf
        self._excuse_losses()

    def _lost_puts(self, session: TaskSession) -> int:
        """How many workers have looked up so far. ``checkers/lost_writes.py`` judges them."""
        happened, is_worker = self.world.happened, session.process in self.world.workers
        return is_worker * (happened["lost writes found"] + happened["lost writes repeated"])

    def _circumstances(self, at: Process) -> list[str]:
        world = self.world
        places = at in world.clients, at in world.workers
        facts = *places, world.network.cuts, not world.is_settled(), world.regions
        return [name for name, holds in zip(CIRCUMSTANCES, facts, strict=True) if holds]
