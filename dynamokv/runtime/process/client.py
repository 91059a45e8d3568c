"""The runtime of a client: a process that stores nothing, and sends its calls to the members.

``startup/client.py`` builds it. To what every ``Runtime`` does, it adds *direct calls*: a blocking
handle calls ``call_directly`` on the application's thread, which saves two switches of thread.

1. The protocol core plans an *attempt*: the message, the key's owners, and how long to wait.
2. The thread borrows a *line*, a spare connection to the first owner, sends on it, and waits.
3. If a successful reply comes in time, the thread returns it. In every other case, ``resume`` gives
   the line and the attempt to the event loop, where the core retries, asks another owner, or fails
   as usual.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from time import time
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Send, Stop
from dynamokv.protocol.client import Attempt, ClientNode
from dynamokv.runtime.process.direct import DirectRuntime, Unfinished
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.transport.lines import Broken, ClientTransport, Line, LineReader
from dynamokv.transport.parts import PART_BYTES
from dynamokv.util import real_time
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages import Stamp
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.previous_release import takes_greeting, writers_for

SUCCESSES: Final = frozenset({m.GetDone, m.PutDone, m.AtomicDone})

REQUEST_BYTES_MAX: Final = PART_BYTES // 2
"""Larger requests go through the loop, whose flow control counts their bytes."""

CATCH_UP_POLLS: Final = 100
CATCH_UP_POLL_SECONDS: Final = 0.01
"""A client waits a second at most for the current topology, and then goes on with its old one."""


@dataclass(slots=True, eq=False, repr=False, kw_only=True)
class Sent(Unfinished):
    """An attempt that was sent, but has not succeeded so far. ``frame`` is what has arrived on its
    line instead of a successful reply, or None."""

    attempt: Attempt
    line: Line
    frame: bytes | None


class ClientRuntime(DirectRuntime):
    """A running client. Its parts are those of every ``Runtime``."""

    core: ClientNode
    transport: ClientTransport
    # The tag that marks frames as those of this ring, and the header of this client's frames.
    _tag = _head = b""

    def on_ready(self) -> None:
        self._learn_tag()
        self.transport.greeting_for = self._greeting_for
        super().on_ready()

    def on_new_ring(self) -> None:
        self._learn_tag()
        super().on_new_ring()

    async def catch_up(self) -> None:
        """Ask a member for the topology. Otherwise a client learns of a change only when one of its
        calls goes to a former owner."""
        core = self.core
        state = self.state
        if state.peers.up:
            heard = core.topologies_heard
            request = state.features.topology_request
            self.executor.perform([Send(min(state.peers.up), request)])
            self.flush()
            for _ in range(CATCH_UP_POLLS):
                if core.topologies_heard > heard or self.closed:
                    break
                await real_time.sleep(CATCH_UP_POLL_SECONDS)

    async def close(self) -> None:
        if not self.closed:
            # ``Stop`` gives up this client's right to serve records from its cache (its *loans*),
            # so that no write waits for this client.
            self.executor.step(Stop())
            self.executor.flush()
        await super().close()

    def _learn_tag(self) -> None:
        self._tag = frames.tag_of(self.state.ring.record.cluster_id)
        self._head = frames.head(self._tag, frames.NO_SENDER)

    def _greeting_for(self, member: bytes) -> bytes:
        """The first frame on a new line, which tells the member this client's feature level."""
        if not takes_greeting(self.state.features.levels.get(member, 0)):
            return b""
        return frames.encode_single(self._head, m.Features(FEATURE_LEVEL))

    # --- on the calling thread --------------------------------------------------------------------

    def call_directly(self, request: Any) -> Any:
        """Returns the reply, or else what ``resume`` has to finish on the loop: an ``Unfinished``
        if nothing was sent, and a ``Sent`` otherwise."""
        settings = self.state.settings
        needs_loop = (
            # Only the core can count the requests in flight, for a limit that was lowered.
            settings.in_flight_max < limits.IN_FLIGHT_MAX
            or settings.in_flight_bytes_max < limits.IN_FLIGHT_BYTES_MAX
            # This process may have been suspended, so its connections have to be tested first.
            or time() > self.calls.awake_until
            # Under gevent or eventlet, a wait in libzmq would stop all greenlets, and the loop.
            or is_patched()
        )
        attempt = None if needs_loop else self.core.attempt(request)
        if attempt is None or (line := self._send(attempt)) is None:
            return Unfinished(request)
        frame = reply = None
        try:
            attempt.earn(self.state)  # each request adds to the budget for retries
            frame = line.receive(attempt.patience)  # None if nothing comes in these seconds
            reply = self._success(attempt, line, frame)
        except Broken:
            pass  # the loop notices the broken line too, and handles it
        except BaseException:
            line.close()  # or its next borrower would get this reply
            raise
        if reply is not None:
            now = self.state.clock.monotonic()
            line.pool.give_back(line, now)
            attempt.succeed(self.state, reply, now)  # records how long the owner took
            return reply
        if self.closed:
            line.close()
        return Sent(request, is_sent=True, attempt=attempt, line=line, frame=frame)

    def _send(self, attempt: Attempt) -> Line | None:
        """Send an attempt, and return the line that it has taken. Returns None without sending if
        no line is idle, or the request is large."""
        pool = self.transport.pools.get(attempt.owners[0])
        if pool is None or message_bytes(attempt.request) > REQUEST_BYTES_MAX:
            return None
        # The stamp has the send time, from which the member learns how long requests queue up.
        # ``run_id`` is the number by which it tells this client from others.
        stamp = Stamp(self.state.load.queue_delay.run_id, int(attempt.began * 1000))
        writers = writers_for(self.state.features.levels.get(attempt.owners[0], 0))
        return pool.send(frames.encode_frame(self._head, (stamp, attempt.message), writers))

    def _success(self, attempt: Attempt, line: Line, frame: bytes | None) -> Any:
        """The reply in this frame, if it says that the attempt has succeeded, and nothing else."""
        if frame is None or not frame.startswith(frames.head(self._tag, attempt.owners[0])):
            return None
        messages = _messages(line, frame)
        if len(messages) == 1 and type(messages[0]) in SUCCESSES and messages[0].id == attempt.id:
            return messages[0]
        return None

    # --- on the loop ------------------------------------------------------------------------------

    def resume(self, unfinished: Unfinished, future: ThreadFuture) -> None:
        """Finish a direct call on the loop. ``future`` gets its reply. If the request was sent, the
        core takes the attempt over, and is given the frames that still arrive on its line."""
        if not isinstance(unfinished, Sent):
            super().resume(unfinished, future)
            return
        attempt = unfinished.attempt
        line = unfinished.line
        future.ticket = self.calls.expect(future)  # the number by which the reply finds it
        if not future.ticket:  # the client is closed, and the future has that error
            line.close()
            return
        self.core.take_over(future.ticket, attempt)
        # Read on after the call has ended: only an answer shows that the owner responds again.
        seconds = attempt.request.budget_ms / 1000 + limits.ANSWER_LOST_SECONDS
        on_frame = partial(self._on_late, attempt, line)
        on_lost = partial(self._on_lost, attempt)
        LineReader(self.transport, line, seconds, on_frame, on_lost).read(unfinished.frame)
        if attempt.owners[0] not in self.state.peers.up:
            on_lost()  # the owner went down before the core knew of the attempt
        self.flush()

    def _on_late(self, attempt: Attempt, line: Line, frame: bytes) -> bool:
        """Pass a frame of the line to the core. Returns whether it answers the attempt."""
        self.executor.on_frame(attempt.owners[0], frame)
        self.flush()
        return any(getattr(one, "id", None) == attempt.id for one in _messages(line, frame))

    def _on_lost(self, attempt: Attempt) -> None:
        self.executor.perform(self.core.lose(attempt))
        self.flush()


def _messages(line: Line, frame: bytes) -> list[Any]:
    """The messages of a frame; none if it is malformed."""
    try:
        return line.messages(frame)
    except ValueError as error:
        raise_interrupt(error)  # if a signal handler has raised it
        return []
