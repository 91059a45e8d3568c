"""Direct calls of simulated clients and workers, as their blocking calls make them
(``runtime.process.client``, ``runtime.shared.worker``).

A call borrows a line, which is a further connection of its process, and waits there past the core.
Only the threads and sockets are simulated. The core decides which calls may go this way, and takes
over those that get no plain answer.

Rules:
    - A call that finds no idle line opens one for later calls, and goes through the core.
    - A line connects once. Frames that arrive on an idle line wait for its next user.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any, Final, cast

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.client import Attempt, ClientNode
from dynamokv.protocol.worker import MEMBER, LostRequest, WorkerNode
from dynamokv.runtime.process.client import SUCCESSES
from dynamokv.runtime.shared.unix_stream import REQUESTS
from dynamokv.runtime.shared.worker import is_refusal
from dynamokv.testing.simulation.process import LINE, Process, SimulatedTimer
from dynamokv.testing.simulation.schedule import MILLISECOND, nanoseconds
from dynamokv.transport.lines import LINES_PER_MEMBER
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.previous_release import writers_for

WAKE_NS: Final = 2 * MILLISECOND
"""Time until the event loop of a client has a call that a thread hands over."""


class SimulatedLine:
    """One connection to a peer.

    Attributes:
        frames: those that have arrived, and were not read.
        user: called when a frame arrives, or the line breaks; None while nobody waits.
        ticket: of the call that has borrowed it; 0 while it is idle.
    """

    def __init__(self, name: bytes, peer: bytes) -> None:
        self.name = name
        self.peer = peer
        self.frames: list[bytes] = []
        self.messages = frames.FrameReader().messages
        self.user: Callable[[], None] | None = None
        self.timer = SimulatedTimer(lambda: None)
        self.ticket = 0
        self.is_up = self.is_closed = self.has_greeted = False


class DirectCalls:
    """The lines of one process.

    Attributes:
        counters: how its calls went.
    """

    def __init__(self, process: Process) -> None:
        self.process = process
        self.counters: Counter[str] = Counter()
        self._lines: dict[bytes, SimulatedLine] = {}
        self._waiting: dict[int, SimulatedLine] = {}
        self._numbers = count()

    def call(self, ticket: int, request: Any) -> bool:
        """Send a request past the core. False if it has to go through the core."""
        raise NotImplementedError

    def forget(self, ticket: int) -> bool:
        """Interrupt a call. False if the core has it."""
        line = self._waiting.pop(ticket, None)
        if line is not None:
            self._close(line)
        return line is not None

    def on_frame(self, source: bytes, frame: bytes) -> None:
        """A frame arrived on a line."""
        if (line := self._lines.get(source)) is not None:
            line.frames.append(frame)
            if line.user is not None:
                line.user()

    def on_link(self, peer: bytes, up: bool) -> None:
        """A line works, or broke."""
        if (line := self._lines.get(peer)) is None:
            return
        line.is_up, user = up, line.user
        if not up:
            self._close(line)
            if user is not None:
                user()

    def _send(self, ticket: int, peer: bytes, messages: list[Any]) -> SimulatedLine | None:
        """Borrow a line, and send a frame on it. None if nothing was sent."""
        endpoint, topology = self.process.endpoint, self.process.state.ring.topology
        assert topology is not None, "a process that is ready has one"
        address = endpoint.links[peer].address
        for line in [*self._lines.values()]:
            if line.peer == peer and endpoint.links[line.name].address != address:
                line.peer = b""  # its peer has moved, so it is not lent again
        lines = [line for line in self._lines.values() if line.peer == peer]
        head = self._head(frames.NO_SENDER)
        writers = writers_for(self.process.state.features.levels.get(peer, 0))
        for line in lines:
            greeting = [] if line.has_greeted else [m.Features(FEATURE_LEVEL)]
            frame = frames.encode_frame(head, [*greeting, *messages], writers)
            if line.is_up and not line.ticket and endpoint.send(line.name, frame):
                line.has_greeted = True
                line.ticket, self._waiting[ticket] = ticket, line
                self.counters["direct calls"] += 1
                return line
        if len(lines) < LINES_PER_MEMBER:
            name = LINE + b"%d" % next(self._numbers)
            self._lines[name] = SimulatedLine(name, peer)
            endpoint.connect(name, address)
        return None

    def _head(self, sender: bytes) -> bytes:
        assert self.process.state.ring.topology is not None
        return frames.head(frames.tag_of(self.process.state.ring.topology.cluster_id), sender)

    def _wait(self, line: SimulatedLine, seconds: float, user: Callable[[], None]) -> None:
        """Call ``user`` at each frame, when the line breaks, and after this time."""
        line.user, line.timer = user, SimulatedTimer(user)
        self.process.later(nanoseconds(seconds), line.timer.fire)
        if line.frames or line.is_closed:
            user()

    def _stop_waiting(self, line: SimulatedLine) -> None:
        line.user = None
        line.timer.cancel()

    def _give_back(self, line: SimulatedLine) -> None:
        self._stop_waiting(line)
        line.ticket = 0

    def _close(self, line: SimulatedLine) -> None:
        self._stop_waiting(line)
        line.is_closed = True
        self._lines.pop(line.name, None)
        self.process.endpoint.disconnect(line.name)


class ClientCalls(DirectCalls):
    """The direct calls of a client."""

    @property
    def _core(self) -> ClientNode:
        return cast(ClientNode, self.process.core)

    def call(self, ticket: int, request: Any) -> bool:
        """Send the first attempt of a request, if the case is plain."""
        state, attempt = self.process.state, self._core.attempt(request)
        if attempt is None or not self.process.alive:
            return False
        stamp = m.Stamp(state.load.queue_delay.run_id, int(attempt.began * 1000))
        line = self._send(ticket, attempt.owners[0], [stamp, attempt.message])
        if line is not None:
            attempt.earn(state)
            self._wait(line, attempt.patience, partial(self._on_first, attempt, line))
        return line is not None

    def _on_first(self, attempt: Attempt, line: SimulatedLine) -> None:
        """The calling thread returns a success, and hands everything else over."""
        process, ticket = self.process, line.ticket
        self._stop_waiting(line)
        is_of_owner = line.frames and line.frames[0].startswith(self._head(attempt.owners[0]))
        messages: list[Any] = line.messages(line.frames[0]) if is_of_owner else []
        if len(messages) == 1 and type(messages[0]) in SUCCESSES and messages[0].id == attempt.id:
            del line.frames[0], self._waiting[ticket]
            self._give_back(line)
            attempt.succeed(process.state, messages[0], process.clock.monotonic())
            process.executor.listener.on_reply(ticket, messages[0])
        else:
            process.later(WAKE_NS, partial(self._resume, attempt, line))

    def _resume(self, attempt: Attempt, line: SimulatedLine) -> None:
        if self._waiting.pop(line.ticket, None) is None:
            return  # interrupted
        self.counters["direct calls handed over"] += 1
        self._core.take_over(line.ticket, attempt)
        seconds = attempt.request.budget_ms / 1000 + limits.ANSWER_LOST_SECONDS
        self._wait(line, seconds, partial(self._on_late, attempt, line))
        if attempt.owners[0] not in self.process.state.peers.up:
            self.process.executor.perform(self._core.lose(attempt))

    def _on_late(self, attempt: Attempt, line: SimulatedLine) -> None:
        """The event loop reads the line, until the answer comes or is lost."""
        is_over = line.is_closed or not line.frames
        while line.frames:
            frame = line.frames.pop(0)
            self.process.executor.on_frame(attempt.owners[0], frame)
            if any(getattr(one, "id", None) == attempt.id for one in line.messages(frame)):
                self._give_back(line)
                return
        if is_over:
            self._close(line)
            self.process.executor.perform(self._core.lose(attempt))


class WorkerCalls(DirectCalls):
    """The direct calls of a worker."""

    @property
    def _core(self) -> WorkerNode:
        return cast(WorkerNode, self.process.core)

    def call(self, ticket: int, request: Any) -> bool:
        """Send a request to the member, if one is linked."""
        if type(request) not in REQUESTS or not self._core.may_be_bypassed:
            return False
        call = LostRequest(request, self.process.clock.monotonic(), self.process.clock.wall_ms())
        line = self._send(ticket, MEMBER, [request])
        if line is not None:
            self._wait(line, request.budget_ms / 1000, partial(self._on_end, call, line))
        return line is not None

    def _on_end(self, call: LostRequest, line: SimulatedLine) -> None:
        """Return the answer, or pass a request that was refused or lost to the core."""
        executor, ticket = self.process.executor, line.ticket
        del self._waiting[ticket]
        spent_ms = round((self.process.clock.monotonic() - call.began) * 1000)
        left = call.request._replace(budget_ms=max(0, call.request.budget_ms - spent_ms))
        if not line.frames:
            self._close(line)
            self.counters["direct calls handed over"] += 1
            executor.step(e.Request(ticket, call._replace(request=left)))
            return
        [reply] = line.messages(line.frames.pop())
        self._give_back(line)
        if is_refusal(reply):
            executor.request(ticket, left._replace(budget_ms=max(1, left.budget_ms)))
            return
        if type(reply) is m.PutDone:
            self._core.note_receipt(reply)
        if getattr(reply, "epoch", 0) > self.process.state.ring.epoch:
            executor.perform([self._core.ask_topology()])
        executor.listener.on_reply(ticket, reply)
