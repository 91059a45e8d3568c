"""A simulated ring with read leases, in which a scenario decides which messages are late or lost.

After each event, the key is read from the table of each member, as a worker reads it: also while
that member is paused or dead. A read that shows too little raises ``WrongAnswer``.

Rules:
    - A read of an ordinary key covers each write that was acknowledged before it.
    - A read of an atomic key shows at least the version that any call was told before it, and no
      value that has expired.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Final

from dynamokv.causality.vector_clock import Context, join_contexts
from dynamokv.protocol.base.effects import Effect, Received
from dynamokv.protocol.coordinator.lost_write import _covered_by
from dynamokv.protocol.extensions.leases.replies import reply_from
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import AtomicDone, decode_outcome
from dynamokv.wire.messages.probes import PROBES
from tests.protocol.extensions.paxos import requests as atomic

TERM: Final = 1.0
"""Longer than a member waits for its witnesses after a start, which would hide a missing wait."""

MOMENT: Final = 0.005
"""A few round trips."""

OTHER_NAMES: Final = [name_of(b"", b"other %d" % number) for number in range(9)]


class WrongAnswer(Exception):
    """A read is stale, or a call is not answered."""


@dataclass
class Held:
    """Messages from one member to another that do not arrive, unless they are delivered."""

    source: Process
    target: Process
    concerns: Callable[[Any], bool]
    is_holding: bool = True
    messages: list[m.Message] = field(default_factory=list)

    def stop(self) -> None:
        """Let later messages pass."""
        self.is_holding = False

    def deliver(self) -> None:
        """Let the held messages arrive now, at the process that has the target's machine."""
        self.stop()
        target = self.target.world.running[self.target.name]
        messages, self.messages = self.messages, []
        for message in messages:
            target.feed(Received(self.source.state.node_id, message))


class LeasedRing:
    """A ring in which one key has been written. Nobody holds a lease yet.

    Attributes:
        owners: of the key; the first one coordinates atomic keys.
        others: the members that do not own it.
        suspended: processes whose machines sleep, so that nobody reads their tables.
    """

    def __init__(self, members: int = 3, *, is_atomic: bool = False, **settings: Any) -> None:
        self.cluster = Cluster(memory=True, shuffled=False)
        self.is_atomic = is_atomic
        self.name = (atomic_name if is_atomic else name_of)(b"", b"key")
        self.suspended: set[Process] = set()
        self._settings = {
            "partitions": 1,
            "read_lease": TERM,
            "request_timeout": 100.0,
            "lease_reads_min": 1,
            "lease_time_scale": 0.1,
            **settings,
        }
        self._term = self._settings["read_lease"]
        self._processes: list[Process] = []
        self._held: list[Held] = []
        self._calls: dict[tuple[Process, int], tuple[m.Message, Context, int]] = {}
        self._values = count()
        self._acknowledged: Context = {}
        self._version = 0
        for member in self.cluster.ring(members, **self._settings):
            self._add(member)
        by_id = {member.state.node_id: member for member in self._processes}
        self.owners = [by_id.pop(it) for it in self._processes[0].state.ring.locate(self.name)[1]]
        self.others = [*by_id.values()]
        self.first_write = self.write(self.owners[0])
        self.run(MOMENT)

    # --- processes and messages -------------------------------------------------------------------

    def start(self, machine: Machine, **settings: Any) -> Process:
        """Start a member."""
        return self._add(self.cluster.start(machine, **settings))

    def join(self) -> Process:
        """Start a new member."""
        seeds = tuple(member.address for member in self.owners)
        return self.start(self.cluster.machine("newcomer"), **self._settings, seeds=seeds)

    def manage(self, member: Process, action: m.Management, *subjects: Process) -> None:
        """Ask for a change of the ring."""
        ids = [subject.state.node_id.hex() for subject in subjects]
        member.request(m.ManageRequest(0, 0, 60_000, action, ids, accept_loss=True), together=True)

    def _add(self, member: Process) -> Process:
        receive = member.core.receive

        def receive_unless_held(peer: bytes, message: m.Message) -> list[Effect]:
            for held in self._held:
                is_its_way = (held.source.state.node_id, held.target.name) == (peer, member.name)
                if is_its_way and held.is_holding and held.concerns(message):
                    held.messages.append(message)
                    return []
            return receive(peer, message)

        # The router of a member passes the writes that it unwraps to itself.
        router = getattr(member.core, "router", member.core)
        member.core.receive = router.receive = receive_unless_held
        self._processes.append(member)
        return member

    def hold(self, source: Process, target: Process, *kinds: type, but: tuple = ()) -> Held:
        """Hold the messages of these kinds, by default all. Probes pass, so nobody is down."""
        held, passing = kinds or object, (*PROBES, *but)
        return self.hold_if(
            source, target, lambda it: isinstance(it, held) and not isinstance(it, passing)
        )

    def hold_if(self, source: Process, target: Process, concerns: Callable[[Any], bool]) -> Held:
        self._held.append(Held(source, target, concerns))
        return self._held[-1]

    # --- time -------------------------------------------------------------------------------------

    def run(self, seconds: float, until: Callable[[], object] = bool) -> bool:
        """Let so much time pass at most. Returns whether the condition has ended it."""
        schedule = self.cluster.schedule
        end_ns = schedule.now_ns + nanoseconds(seconds)
        schedule.after(end_ns - schedule.now_ns, bool)
        while True:
            self._check()
            if until():
                return True
            if schedule.now_ns >= end_ns:
                return False
            schedule.once()

    def run_until(self, condition: Callable[[], object]) -> None:
        """Wait for a step of the scenario."""
        assert self.run(30 + 2 * self._term, condition), "the scenario does not go as planned"

    def renew(self, holder: Process) -> None:
        """Wait for the holder's next renewal. It then does nothing for a quarter of the term."""
        due = holder.core.read_leases.holder.due
        self.run(due - holder.clock.monotonic() + MOMENT)

    # --- calls ------------------------------------------------------------------------------------

    def begin(self, process: Process, request: m.Message) -> int:
        """Begin a call, whose answer is checked when it comes. Returns its ticket."""
        ticket = process.request(request)
        self._calls[process, ticket] = request, self._acknowledged, self._version
        return ticket

    def finish(self, process: Process, ticket: int) -> Any:
        """The answer to a call. It may take as long as a lease runs, but must not fail."""
        if not self.run(1.5 * self._term, lambda: ticket in process.replies):
            raise WrongAnswer(f"a call of {process.name} hangs")
        reply = process.replies[ticket]
        assert type(reply) is not m.Failed, reply
        return reply

    def call(self, process: Process, request: m.Message) -> Any:
        return self.finish(process, self.begin(process, request))

    def put_request(self, **fields: Any) -> m.Message:
        """A write of a new value."""
        value = b"\0value %d" % next(self._values)
        if self.is_atomic:
            return atomic.write(value, names=[self.name], budget_ms=60_000, **fields)
        put = 0, 0, 60_000, Consistency.QUORUM, False, False, 0, [self.name], [value], []
        return m.PutRequest(*put)._replace(**fields)

    def get_request(self, **fields: Any) -> m.Message:
        if self.is_atomic:
            return atomic.read(names=[self.name], budget_ms=60_000)
        return m.GetRequest(0, 0, 60_000, Consistency.QUORUM, False, [self.name])._replace(**fields)

    def write(self, process: Process, **fields: Any) -> Any:
        return self.call(process, self.put_request(**fields))

    def ask_for_leases(self, holder: Process) -> bool:
        """Read another key until the member has its leases. Returns whether it has got them."""
        name = next(filter(holder.state.ring.owns, OTHER_NAMES))
        for _ in range(8):
            holder.request(m.GetRequest(0, 0, 5_000, Consistency.QUORUM, False, [name]))
            if self.run(self._term / 8, lambda: holder.state.leases.copies.partitions):
                self.run(MOMENT)
                return True
        return False

    def make_copy(self, *holders: Process) -> None:
        """Let these members get their leases, and a copy of the key."""
        for holder in holders:
            assert self.ask_for_leases(holder), holder.core.read_leases.holder.why_not
            self.call(holder, self.get_request())
            assert self.read_table(holder)

    # --- the checker ------------------------------------------------------------------------------

    def move_to(self, name: bytes) -> None:
        """Go on with another ordinary key, which has not been written."""
        self.name, self._acknowledged = name, {}

    def read_table(self, member: Process) -> Any:
        """What a worker finds in the member's table; ``None`` for a miss."""
        return reply_from(member.table, member.state, 0, self.get_request())

    def was_acknowledged(self, context: Context) -> None:
        """From now on, reads have to cover these writes."""
        self._acknowledged = join_contexts(self._acknowledged, context)

    def _check(self) -> None:
        for process, ticket in [it for it in self._calls if it[1] in it[0].replies]:
            request, acknowledged, version = self._calls.pop((process, ticket))
            reply = process.replies[ticket]
            if type(reply) is m.PutDone:
                self.was_acknowledged(_covered_by(reply.contexts))
            elif getattr(request, "level", None) != Consistency.ONE:
                self._judge(process, reply, acknowledged, version)
        for member in self._processes:
            if self.name in member.table.copies and member not in self.suspended:
                self._judge(member, self.read_table(member), self._acknowledged, self._version)

    def _judge(self, reader: Process, reply: Any, acknowledged: Context, version: int) -> None:
        if type(reply) is m.GetDone:
            shown = records.context_of(reply.records[0]) if reply.records[0] else {}
            if join_contexts(shown, acknowledged) != shown:
                raise WrongAnswer(f"a read of {reader.name} lacks an acknowledged write")
        elif type(reply) is m.AtomicBatchDone and reply.outcomes[0]:
            self._judge(reader, decode_outcome(0, reply.outcomes[0]), acknowledged, version)
        elif type(reply) is AtomicDone:
            if reply.version < version:
                raise WrongAnswer(f"{reader.name} shows a version after a later one was shown")
            if 0 < reply.expires_ms <= reader.clock.wall_ms():
                raise WrongAnswer(f"{reader.name} shows a value that has expired")
            self._version = max(self._version, reply.version)
