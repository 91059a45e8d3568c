"""A simulated process: one run of a member, a client or a worker.

A simulation can only find the bugs of the code that it runs. So a process has the real *core*, the
protocol's state machine, and the real *executor*, which carries out the effects that the core
returns. Only the transport, the disk and the event loop are simulated. This module simulates the
loop. A *round* is one pass of that loop. A *ticket* is the number that matches a reply to its
request. A *worker* is a process that runs no member itself, and uses that of another process on its
host.

Rules:

- While a process is paused, its events and timers wait, in order.
- Actions take no time, unless the process has a service time. That time, ``service_ns``, keeps the
  process busy after each action. Events that arrive meanwhile wait in order, as messages wait in a
  socket. The process's own timers and commits go ahead of them.
- Each event ends like a round of the real event loop: writes are started, frames are sent, the
  timer is set.
- A real loop is late if its application computes. With ``Machine.loop_lag``, frames and timers wait
  for the next round, which handles all of them together. So timers fall due together, in one step
  of the core.
- An exception of the core ends the simulation, because later events would show nothing more.
- The application's calls are queued and batched by the production code (``runtime.calls``). Each
  moment of virtual time is one round, which ends after all calls of that moment.
- Requests that a simulation passes directly to the core (``Process.request``) bypass the queue, and
  have lower tickets.
"""

from __future__ import annotations

import math
from asyncio import AbstractEventLoop
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, cast

from dynamokv.errors import StorageError
from dynamokv.ports import Bound, Bounded, StorageEngine
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import After, Effect, Event
from dynamokv.protocol.extensions.leases.replies import READS, reply_from
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.runtime.calls.pending import Calls
from dynamokv.runtime.cold_reads.gate import ColdReadGate
from dynamokv.runtime.commits.commit_queue import text_of
from dynamokv.runtime.commits.heads import reads_of
from dynamokv.runtime.commits.images import has_images
from dynamokv.runtime.commits.snapshots import Snapshots
from dynamokv.runtime.executor import Core, Executor
from dynamokv.runtime.inspection import stored
from dynamokv.runtime.waiting.line import WaitingLine
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.testing.disk_faults import Crash
from dynamokv.testing.simulation.bound import SimulatedBound
from dynamokv.testing.simulation.cold_disk import ColdDisk, refuse_to_wait
from dynamokv.testing.simulation.committer import SimulatedCommitter
from dynamokv.testing.simulation.hang import Hang
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.network import Endpoint, EndpointListener
from dynamokv.testing.simulation.schedule import Action, Schedule, nanoseconds
from dynamokv.types import Durability
from dynamokv.wire import codec
from dynamokv.wire.messages import ManageRequest, Message, Poll, SnapshotRequest

LINE: Final = b"direct line "
"""A *direct call* is a blocking call that bypasses the event loop, on a connection of its own. The
names of those connections begin with this prefix."""

BACKGROUND_JOBS_SECONDS: Final = 1.0
"""Time between two runs of the background jobs of an LSM store."""


class Surroundings(Protocol):
    """The simulation around a process."""

    schedule: Schedule

    def saw(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """The core has returned these effects. None of them is carried out yet."""

    def gave_up(self, process: Process) -> None:
        """The ring refused the process."""

    def crashed(self, process: Process) -> None:
        """The process has crashed at a disk call."""


class Lines(EndpointListener, Protocol):
    """The connections of a process's direct calls, if a simulation gives it any."""

    def call(self, ticket: int, request: Message) -> bool:
        """Send a request as a direct call, which bypasses the core. Returns False if the request
        has to go through the core."""

    def forget(self, ticket: int) -> bool:
        """Interrupt a call. Returns False if the call went through the core instead."""


class Process:
    """A process, from the cluster's ``start`` to its ``stop``, ``kill`` or ``power_cut``.

    Args:
        durable: the store of a member; None for a client or a worker.

    Attributes:
        number: identifies the process in this simulation.
        core: ``MemberNode``, ``ClientNode`` or ``WorkerNode``.
        committer: writes a member's batches to its store; None for a client or a worker.
        bounded: the bound on a member's store, if it has one.
        direct: if a simulation sets it, single requests are first tried as direct calls.
        local_endpoint: where a member serves its *workers*, the other processes that share it.
        host: the machine of a worker's member.
        table: the *read table*, with the values that may be read locally under a lease. A worker
            uses the table that its member had when the worker last connected.
        alive: False once the process has ended.
        paused: whether it is suspended.
        pauses: counts its pauses, so that a timer can tell whether the same pause still lasts.
        service_ns: duration of each of its actions.
        waiting: actions that wait while it is busy or paused.
        ready: whether the core can serve.
        replies: answers by ticket. Long simulations should remove them.
        on_reply: called with each answer, after it was added.
        on_ring_lost: called when the process has come to belong to another ring than before.
        refused: the reasons with which its ring refused it.
        reports: log lines for operators.
        core, state, endpoint, executor, calls: exist after ``live``.
        member_state: the same object as ``state``. Only a member has this attribute.
        line: a member's queue of the messages that wait for its disk, for memory or for room. It
            is unrelated to ``Lines``, the connections of direct calls.
        snapshots: serves a member's part of a backup.
        watched: a wrapper of the core, which reports each step to the simulation.
    """

    def __init__(
        self, world: Surroundings, machine: Machine, number: int, durable: StorageEngine | None
    ) -> None:
        self.world = world
        self.machine = machine
        self.name = machine.name
        self.address = machine.address
        self.number = number
        self.clock = machine.clock
        self.committer: SimulatedCommitter | None = None
        if durable is not None:
            later = partial(self.after_disk, machine.write_hang)
            self.committer = SimulatedCommitter(
                durable, machine.durability, machine.commit_latency, later
            )
            if (disk := machine.cold_disk) is not None:
                reads = disk.reads(reads_of(durable))
                soon = partial(self.later, 0)
                rows = DiskWorkingSet(reads, partial(self._fetch, disk), soon)
                rows.load()
                self.committer.read_through(rows)
            self.committer.release = self._release
            self.committer.run_background_jobs(BACKGROUND_JOBS_SECONDS)
            if machine.durability is Durability.INTERVAL:
                self.committer.sync_every(machine.fsync_interval_seconds)
        self.bounded: Bounded | None = None
        self.direct: Lines | None = None
        self.local_endpoint: Endpoint | None = None
        self.host: Machine | None = None
        self.table = machine.table
        self.alive = True
        self.paused = False
        self.pauses = 0
        self.ready = False
        self.replies: dict[int, Message] = {}
        self.on_reply: Callable[[int, Message], None] | None = None
        self.on_ring_lost: Callable[[], None] = lambda: None
        self.refused: list[str] = []
        self.reports: list[str] = []
        self._tickets = 0  # the last ticket of a request that bypassed the queue
        self._deadline = math.inf  # when the core next wants a tick, by the process's own clock
        self._timer_at = 0  # when the timer fires, in virtual time
        self._timer_for = math.inf  # the deadline for which that timer was set
        self.service_ns = 0
        self._busy = False  # during the ``service_ns`` of an action
        self.waiting: deque[Action] = deque()
        self._next_round: list[Action] = []  # what has arrived while the event loop is late

    def live(self, core: Core, endpoint: Endpoint) -> None:
        """Start the core."""
        self.core = core
        self.state = core.state
        if self.committer is not None:
            self.member_state = cast("ExtendedState", core.state)
            # The committer updates the Merkle trees, and reports the writes of watched keys.
            self.committer.change_listener = self.member_state.trees
            self.committer.watched = self.member_state.store.watched
        if self.bounded is not None:
            self.bounded.watch_bound(self._on_full)
        self.endpoint = endpoint
        self.state.peers.link_has_failed = endpoint.has_failed
        listener = _ProcessListener(self)
        self.watched = _WatchedCore(self, core)
        self.executor = Executor(self.watched, endpoint, self.committer, listener, on_bug=raised)
        self.latencies = self.executor.latencies
        self.executor.handle(e.Observe, self._inspect)
        if self.committer is not None:
            self.line = WaitingLine(self.member_state, self.executor, self._after_seconds)
            self.snapshots = Snapshots(
                self.member_state, self.committer, self.executor.answer, self._after_seconds
            )
            # Delete the copies of rows that an earlier run has kept for a backup's snapshot.
            if has_images(self.committer.engine):
                self.snapshots.sweep()
        self.calls = SimulatedCalls(self, listener.answer)
        if self.committer and isinstance(rows := self.committer.working_set, DiskWorkingSet):
            gate = ColdReadGate(self.member_state, self.executor, self.line, rows)
            # While messages wait for the disk, calls for cold keys get batches of their own.
            self.calls.batch_apart(self.executor.held, gate.is_cold)
            rows.on_wait = refuse_to_wait  # a step that waits for the disk fails the simulation
        self.do(lambda: self.executor.perform(self.executor.core.start()))

    @property
    def engine(self) -> StorageEngine:
        """The store of a member."""
        assert self.committer is not None, "a client has no store"
        return self.committer.engine

    # --- what its application does ----------------------------------------------------------------

    def request(self, message: Message, *, together: bool = False) -> int:
        """Send a request to the core. The answer appears in ``replies`` under the returned ticket.
        ``together``: send it as an application does, whose concurrent calls share batches."""
        reply = self.read_table(message)
        if together and reply is None:
            return self.calls.begin(message)
        self._tickets += 1
        if reply is not None:
            self.executor.listener.on_reply(self._tickets, reply)
        elif self.direct is None or not self.direct.call(self._tickets, message):
            self.do(partial(self.executor.step, e.Request(self._tickets, message)))
        return self._tickets

    def read_table(self, request: Message) -> Message | None:
        """Answer a read from the read table of a worker or a client, without asking its core.
        Returns None if the table cannot answer."""
        if self.committer is not None or self.paused or type(request) not in READS:
            return None
        return reply_from(self.table, self.state, id=0, request=request)

    def forget(self, ticket: int) -> None:
        """The application has cancelled a request."""
        if ticket > TICKETS:
            self.do(partial(self.calls.forget, ticket))
        elif self.direct is None or not self.direct.forget(ticket):
            self.feed(e.Forget(ticket))

    # --- what happens to it -----------------------------------------------------------------------

    def feed(self, event: Event) -> None:
        """Pass an event to the core, and carry out its effects."""
        self.do(partial(self.executor.step, event))

    def do(self, action: Action) -> None:
        """Run an action in this process, and end its round. While the process is paused or busy,
        the action waits. If the process has ended, the action is dropped."""
        if self.paused or self._busy:
            self.waiting.append(action)
            return
        if self.alive:
            try:
                action()
                self._end_round()
            except Crash:
                if self.alive:  # an action within this one may have met the crash first
                    self.world.crashed(self)
        if self.service_ns and not self._busy:
            self._busy = True
            self.world.schedule.after(self.service_ns, self._free)

    def later(self, delay_ns: int, action: Action) -> None:
        """Run an action in this process after a delay."""
        self.world.schedule.after(delay_ns, lambda: self._do_soon(action))

    def after_disk(self, hang: Hang, delay_ns: int, action: Action) -> None:
        """Like ``later``, for the end of a disk job. The action also waits while the disk hangs."""
        self.world.schedule.after(delay_ns, partial(hang.finish, partial(self._do_soon, action)))

    def shut_down(self) -> None:
        """Shut down cleanly: write the clean-shutdown mark, and close the store."""
        committer = self.committer
        if self.host is None:  # it is no worker
            self.executor.step(e.Stop())
        if committer is None:
            return
        self.snapshots.close()
        committer.let_go()  # writes all that is queued at once, even if a test has held it back
        # Effects that were waiting for those writes have now run, and may have queued more writes.
        self.executor.flush()
        committer.finish()
        try:
            self.machine.close(committer.engine)
        except StorageError as error:  # nothing more can be done
            self.reports.append(text_of(error))

    def pause(self) -> int:
        """Suspend the process. Returns the number of its pauses so far."""
        self.paused = True
        self.pauses += 1
        return self.pauses

    def resume(self) -> None:
        """Continue, and run all waiting actions."""
        self.paused = False
        waiting = self.waiting
        self.waiting = deque()
        for action in waiting:
            self.do(action)

    def end(self) -> None:
        """Stop all activity permanently."""
        self.alive = False
        self.waiting.clear()

    # --- from the network -------------------------------------------------------------------------

    def on_frame(self, source: bytes, frame: bytes) -> None:
        """A frame arrived."""
        reader = self.direct if self.direct and source.startswith(LINE) else self.executor
        self._arrive(partial(reader.on_frame, source, frame), self.do)

    def on_link(self, peer: bytes, up: bool) -> None:
        """A link works, or broke."""
        if up and self.host is not None:
            self.table = self.host.table
        if self.direct and peer.startswith(LINE):
            self.arrive(partial(self.direct.on_link, peer, up))
        else:
            self.arrive(partial(self.executor.step, e.PeerUp(peer) if up else e.PeerDown(peer)))

    def arrive(self, action: Action) -> None:
        """Run an action for something that came from outside, in the next round of the loop."""
        self._arrive(action, self.do)

    # --- inside -----------------------------------------------------------------------------------

    def _after_seconds(self, seconds: float, action: Action) -> None:
        self.later(nanoseconds(seconds), action)

    def _fetch(self, disk: ColdDisk, work: Action, then: Action) -> None:
        """Stands in for a reading thread: run ``work`` after one delay of the disk, and the
        callback ``then`` after a second delay."""

        def read() -> None:
            work()
            self.later(disk.latency.sample(), then)

        self.after_disk(self.machine.read_hang, disk.latency.sample(), read)

    def _inspect(self, asked: e.Observe) -> None:
        """Serve a request that the core leaves to the runtime: a step of a backup's snapshot, or an
        inspection."""
        if type(asked.message) is SnapshotRequest:
            self.snapshots.serve(*asked)
            return
        topics = stored.topics(cast("MemberNode", self.core))
        stored.serve(self.member_state, topics, asked, self.executor.perform)

    def _on_full(self, bound: Bound | None) -> None:
        """Tell the core that the store has reached ``bound``. None means that the store has
        room."""
        refusal = None if bound is None else memory_full(self.address, bound)
        cast("ExtendedState", self.state).health.on_bound(refusal)

    def _release(self, released: list[After]) -> None:
        """A batch is written: carry out the effects that have waited for it."""
        if isinstance(self.bounded, SimulatedBound):  # a real engine measures its size itself
            self.bounded.measure()
        self.executor.release(released)

    def _arrive(self, action: Action, run: Callable[[Action], None]) -> None:
        """``run`` an action at once, unless the loop is late. In a late loop, the action waits for
        the next round."""
        lag = self.machine.loop_lag
        if self._next_round:
            self._next_round.append(action)
        elif lag is None:
            run(action)
        else:
            self._next_round.append(action)
            self.world.schedule.after(lag.sample(), partial(self.do, self._run_round))

    def _run_round(self) -> None:
        actions = self._next_round
        self._next_round = []
        for action in actions:
            if self.alive:
                action()

    def _end_round(self) -> None:
        """Start the round's writes and send its frames. Set a timer for the core's next deadline,
        unless one is set for that time or earlier."""
        self.executor.flush()
        self._deadline = deadline = self.core.next_deadline()
        if deadline < self._timer_for:
            self._timer_for = deadline
            self._timer_at = due_ns = self.clock.due_ns(deadline)
            schedule = self.world.schedule
            schedule.after(due_ns - schedule.now_ns, partial(self._on_timer, due_ns))

    def _do_soon(self, action: Action) -> None:
        """Run an action before the frames that wait while the process is busy."""
        if self._busy and not self.paused:
            self.waiting.appendleft(action)
        else:
            self.do(action)

    def _free(self) -> None:
        self._busy = False
        if self.waiting and not self.paused:
            self.do(self.waiting.popleft())

    def _on_timer(self, due_ns: int) -> None:
        # An earlier deadline may have replaced this one.
        if due_ns == self._timer_at and self.alive:
            self._timer_for = math.inf
            self._arrive(self._tick, self._do_soon)

    def _tick(self) -> None:
        # The deadline that the timer was set for may have been cancelled since. ``_deadline`` is
        # up to date, because it is read at the end of each round.
        if self._deadline <= self.clock.monotonic():
            self.executor.step(e.Tick())
        # Move the durations of recent calls into the histograms, as a real process does on a timer.
        self.latencies.count()


def raised(error: Exception) -> None:
    """``on_bug`` of the executor: an error of the core ends the simulation."""
    raise error


class _WatchedCore:
    """A core whose steps are reported to the simulation."""

    def __init__(self, process: Process, core: Core) -> None:
        self.state = core.state
        self.next_deadline = core.next_deadline
        self._process = process
        self._saw = process.world.saw
        self._core = core
        self._step = core.step

    def start(self) -> list[Effect]:
        effects = self._core.start()
        self._saw(self._process, None, effects)
        return effects

    def step(self, event: Event) -> list[Effect]:
        effects = self._step(event)
        self._saw(self._process, event, effects)
        return effects

    def request(self, ticket: int, message: Message) -> list[Effect]:
        effects = self._core.request(ticket, message)
        self._saw(self._process, e.Request(ticket, message), effects)
        return effects

    def receive(self, peer: bytes, message: Message) -> list[Effect]:
        effects = self._core.receive(peer, message)
        self._saw(self._process, e.Received(peer, message), effects)
        return effects


class _ProcessListener:
    """``ExecutorListener`` of a process."""

    def __init__(self, process: Process) -> None:
        self.process = process

    def on_reply(self, ticket: int, message: Message) -> None:
        if 0 < ticket <= TICKETS:
            self.answer(ticket, message)
        else:  # a call from the queue, or a batch of such calls, whose ticket is negative
            self.process.calls.on_reply(ticket, message)

    def answer(self, ticket: int, message: Message) -> None:
        process = self.process
        assert ticket not in process.replies, "a request has one answer"
        process.replies[ticket] = message
        if process.on_reply is not None:
            process.on_reply(ticket, message)

    def on_ready(self) -> None:
        assert not self.process.ready, "a process is ready once"
        self.process.ready = True

    def on_new_ring(self) -> None:
        self.process.on_ring_lost()

    def on_join_failed(self, reason: int, text: str) -> None:
        process = self.process
        process.refused.append(text)
        if not process.ready:
            process.world.gave_up(process)

    def describe(self) -> bytes:
        describe = self.process.machine.describe
        return describe() if describe else codec.encode({"name": self.process.name})


TICKETS: Final = 1 << 32
"""Calls that go through the production queue have tickets above this number. Requests that are
passed directly to the core have tickets up to this number."""


class SimulatedCalls(Calls):
    """The calls of one process. ``answer`` gets the reply of each call that was not cancelled."""

    def __init__(self, process: Process, answer: Callable[[int, Message], None]) -> None:
        loop = cast(AbstractEventLoop, _Loop(process))
        super().__init__(
            loop, process.state, process.executor, lambda: self.end_round(), self._end_soon
        )
        self.last_ticket = TICKETS
        self._process = process
        self._is_end_due = False  # the end of the present round is scheduled
        self._answer_call = answer

    def begin(self, request: Message) -> int:
        """Submit a call. Returns its ticket."""
        ticket = self.last_ticket + 1

        def submit() -> None:
            waiter = _Waiter(partial(self._answer_call, ticket))
            if type(request) is ManageRequest:
                self.manage(request, waiter)
            elif type(request) is Poll:
                self.poll(request, waiter)
            else:
                self.submit(request, waiter)

        self._process.do(submit)
        return ticket

    def _end_soon(self) -> None:
        """End the round after all calls of this moment, so that they share batches."""
        if not self._is_end_due:
            self._is_end_due = True
            self._process.later(0, self._end)

    def _end(self) -> None:
        self._is_end_due = False
        self.end_round()


class _Waiter:
    """A ``runtime.calls.Waiter`` that passes its reply on."""

    def __init__(self, answer: Callable[[Message], None]) -> None:
        self.set_result = answer

    def done(self) -> bool:
        return False

    def set_exception(self, exception: Exception) -> None:
        raise exception


class _Loop:
    """The part of an event loop that calls need."""

    def __init__(self, process: Process) -> None:
        self.time = process.clock.monotonic
        self.call_soon = self.call_soon_threadsafe = partial(process.later, 0)
        self._process = process

    def call_at(self, at: float, action: Callable[[], None], **_: object) -> SimulatedTimer:
        process = self._process
        timer = SimulatedTimer(action)
        process.later(process.clock.due_ns(at) - process.world.schedule.now_ns, timer.fire)
        return timer


class SimulatedTimer:
    """An action that is due later, unless it is cancelled."""

    def __init__(self, action: Callable[[], None]) -> None:
        self._action: Callable[[], None] | None = action

    def fire(self) -> None:
        if self._action is not None:
            self._action()

    def cancel(self) -> None:
        self._action = None
