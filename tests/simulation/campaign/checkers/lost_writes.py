"""(b) A worker repeats no put that was applied, and acknowledges none that was not.

Knows: the steps of workers, and what the owners of a key hold. Must not know: how a worker looks a
put up.

A put was applied if an owner had it, durable or not, when the worker first turned to a member
again, and still has it. Excused is what no worker can see: a copy that had reached no owner by
then, and one that a slow clock has dated before the call.

A put that is acknowledged without a repetition was shown by a read. If all owners took part in that
read, and neither frames nor writes get lost, a majority has it. An eviction may stand in for a
delete, as the delete of another user may.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.worker import LostRequest
from dynamokv.records.context import token_of
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import newest, stored

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

SPARE_REPAIRS: Final = frozenset(
    {
        *("kill", "clean restart", "pause", "busy member", "late loops", "slow disk"),
        *("slow links", "abandoned requests", "stale contexts", "wrong contexts", "bursts"),
    }
)
"""The faults that lose no read repair unnoticed."""


@dataclass
class Put:
    """An unanswered put of a worker.

    Attributes:
        is_sent, is_lost: a member has it; one was lost while it had it.
        arrived: by name and owner, the writes that it had when the worker turned to a member again.
        shown: by name, the writes that reads have shown since; ``evicted``: as tombstones.
        asked: the names of the last message.
        repeated: the names that were sent again since.
        all_answered: all owners took part in the last of these reads.
    """

    request: m.PutRequest
    began_ns: int
    began_ms: int
    is_sent: bool = False
    is_lost: bool = False
    arrived: dict[bytes, dict[Process, int]] = field(default_factory=dict)
    shown: dict[bytes, int] = field(default_factory=dict)
    evicted: dict[bytes, int] = field(default_factory=dict)
    asked: list[bytes] = field(default_factory=list)
    repeated: set[bytes] = field(default_factory=set)
    all_answered: bool = False


class LostWrites:
    """A watcher of a cluster. ``machines``: by worker, that of its member."""

    def __init__(self, world: World, machines: dict[Process, Machine]) -> None:
        self._world = world
        self._history = world.history
        self._machines = machines
        self._puts: dict[Process, dict[int, Put]] = {worker: {} for worker in machines}
        self._tickets: dict[Process, dict[int, int]] = {worker: {} for worker in machines}
        self._spares_repairs = SPARE_REPAIRS.issuperset(name for name, _ in world.plan.families)

    def watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """One step."""
        puts = self._puts.get(process)
        if puts is None:
            return
        tickets = self._tickets[process]
        match event:
            case e.Request(ticket, m.PutRequest() as request):
                puts[ticket] = Put(request, self._world.now_ns, process.clock.wall_ms())
            case e.Request(ticket, LostRequest(m.PutRequest() as request, _, began_ms)):
                until_ns = self._world.workload.open[process, ticket].until_ns
                began_ns = until_ns - self._world.plan.budget_ms * MILLISECOND
                puts[ticket] = Put(request, began_ns, began_ms, is_lost=True)
            case e.PeerDown():
                for put in puts.values():
                    if put.is_sent:
                        put.is_sent, put.is_lost, put.arrived = False, True, {}
                        put.repeated.clear()
            case e.Received(_, m.Refused(id)) | e.Undelivered(_, m.PutRequest(id)):
                if put := puts.get(tickets.get(id)):
                    put.is_sent = False
            case e.Received(_, m.GetDone(id) as done) if put := puts.get(tickets.get(id)):
                self._on_read(process, put, done)
        for effect in effects:
            if type(effect) is e.Send and (call := process.core._calls.get(effect.message.id)):
                tickets[effect.message.id] = call.ticket
                if put := puts.get(call.ticket):
                    self._on_send(process, put, effect.message)
            elif type(effect) is e.Reply and (put := puts.pop(effect.ticket, None)) and put.is_lost:
                self._on_reply(process, put, effect.message)

    def _on_send(self, worker: Process, put: Put, message: m.GetRequest | m.PutRequest) -> None:
        put.is_sent, put.asked = True, message.names
        if not put.is_lost:
            return
        if not put.arrived:
            put.arrived = {name: self._held(worker, name, newest) for name in put.request.names}
        if type(message) is m.PutRequest:
            for at, name in enumerate(put.request.names):
                if name in message.names:
                    self._on_repeat(worker, put, at)

    def _on_repeat(self, worker: Process, put: Put, at: int) -> None:
        request = put.request
        name, token = request.names[at], request.contexts[at] if request.contexts else b""
        row = worker.state.ring.locate(name)[0]
        history = self._history.of(row)
        self._world.happened["lost writes repeated"] += 1
        put.repeated.add(name)
        history.repeated.add(request.values[at])
        if not self._world.plan.durable or (request.delete and token not in {b"", *history.handed}):
            return  # a delete with a wrong context looks like the others, and is refused
        had, has = put.arrived[name], self._held(worker, name, newest)
        for minted in self._alike(row, request, at):
            is_later = minted.at_ns > put.began_ns
            holders = [it.name for it in has if has[it] & had.get(it, 0) & minted.bit]
            if holders and is_later and wall_ms_of(minted.version.dot.time) >= put.began_ms:
                text = f"{worker.name} repeats {minted.label}, which {holders[0]} has applied"
                self._history.report(Rule.ERASURE, row, text)

    def _on_read(self, worker: Process, put: Put, done: m.GetDone) -> None:
        put.all_answered = len(done.replicas) == self._world.plan.copies
        for name, record, seal in zip(put.asked, done.records, done.seals, strict=False):
            history = self._history.of(worker.state.ring.locate(name)[0])
            seen = history.seen(record)
            history.give(token_of(record, seal), seen.known)
            history.shown |= seen.known
            put.shown[name] = put.shown.get(name, 0) | seen.present
            put.evicted[name] = put.evicted.get(name, 0) | (seen.removed & history.marked)

    def _on_reply(self, worker: Process, put: Put, reply: m.Message) -> None:
        if type(reply) is not m.PutDone:
            self._world.happened["lost writes left indeterminate"] += 1
            return
        request = put.request
        for at, (name, token) in enumerate(zip(request.names, reply.contexts, strict=True)):
            row = worker.state.ring.locate(name)[0]
            found = sum(it.bit for it in self._alike(row, request, at)) & put.shown.get(name, 0)
            found |= put.evicted.get(name, 0) if request.delete else 0
            if name in put.repeated or not found:
                continue  # its receipt is judged like any other
            self._world.happened["lost writes found"] += 1
            is_promised = put.all_answered and self._spares_repairs
            receipts = self._history.found.setdefault((row, request.values[at], token), [])
            receipts.append(found if is_promised else 0)
            held = self._held(worker, name, stored).values()
            lacking = sum(not (known | self._history.of(row).collected) & found for known in held)
            if is_promised and 2 * lacking >= self._world.plan.copies:
                text = f"{worker.name} acknowledges {request.values[at]!r}, which {lacking} lack"
                self._history.report(Rule.ACKNOWLEDGED, row, text)

    def _alike(self, row: bytes, request: m.PutRequest, at: int) -> list:
        wanted = (request.values[at], request.delete)
        minted = self._history.of(row).minted
        return [it for it in minted if (it.version.value, it.version.tombstone) == wanted]

    def _held(self, worker: Process, name: bytes, look) -> dict[Process, int]:
        """The writes that each running owner knows. The worker's member says who the owners are."""
        member = self._world.process_on(self._machines[worker])
        if member is None or member.state.ring.topology is None:
            return {}
        row, owners = member.state.ring.locate(name)
        running = [it for it in self._world.members() if it.state.node_id in owners]
        return {it: self._history.of(row).seen(look(it, row)).known for it in running}
