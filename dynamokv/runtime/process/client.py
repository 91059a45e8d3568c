"""The runtime of a client, whose blocking calls go from the calling thread to the coordinator.

The caller borrows a line to the coordinator (``transport/lines.py``), sends its request, and waits
there. It decides nothing: it returns a success that comes soon. In every other case it hands the
line and the request to the event loop, where the core retries, hedges or fails as usual.

Rules:
    - Without an idle line, or in a case that is not plain, the call takes the way through the loop.
    - So does every call under gevent or eventlet. There the loop is a greenlet of the same thread,
      and a wait in libzmq would stop all greenlets.
    - So does every call of a client whose limits for requests in flight are lowered, because only
      the core can count them.
"""

from __future__ import annotations

import asyncio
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

SUCCESSES: Final = frozenset({m.GetDone, m.PutDone, m.AtomicDone})

REQUEST_BYTES_MAX: Final = PART_BYTES // 2
"""Larger requests go through the loop, whose flow control counts their bytes."""

CATCH_UP_POLLS, CATCH_UP_POLL_SECONDS = 100, 0.01
"""A client waits for the topology for a second. Then the one that it knows has to do."""


@dataclass(slots=True, kw_only=True)
class Sent(Unfinished):
    """An attempt without a success so far. ``frame``: what has arrived on its line instead."""

    attempt: Attempt
    line: Line
    frame: bytes | None


class ClientRuntime(DirectRuntime):
    """A running client."""

    core: ClientNode
    transport: ClientTransport
    has_links_to_members = True

    def __init__(
        self, loop: asyncio.AbstractEventLoop, core: ClientNode, transport: ClientTransport
    ) -> None:
        super().__init__(loop, core, transport, None, lambda _: b"")
        settings = core.state.settings
        self._counts_requests = (
            settings.in_flight_max < limits.IN_FLIGHT_MAX
            or settings.in_flight_bytes_max < limits.IN_FLIGHT_BYTES_MAX
        )
        self._tag = self._head = b""

    def on_ready(self) -> None:
        self._learn_tag()
        super().on_ready()

    def on_new_ring(self) -> None:
        self._learn_tag()
        super().on_new_ring()

    async def catch_up(self) -> None:
        """Ask a member for the topology. Only a call that goes to a former owner shows a change."""
        core, state = self.core, self.state
        if state.peers.up:
            heard, request = core.topologies_heard, state.features.topology_request
            self.executor.perform([Send(min(state.peers.up), request)])
            self.flush()
            for _ in range(CATCH_UP_POLLS):
                if core.topologies_heard > heard or self.closed:
                    break
                await real_time.sleep(CATCH_UP_POLL_SECONDS)

    async def close(self) -> None:
        if not self.closed:
            self.executor.step(Stop())
            self.executor.flush()
        await super().close()

    def _learn_tag(self) -> None:
        self._tag = frames.tag_of(self.state.ring.record.cluster_id)
        self._head = frames.head(self._tag, frames.NO_SENDER)

    # --- on the calling thread --------------------------------------------------------------------

    def call_directly(self, request: Any) -> Any:
        needs_loop = self._counts_requests or time() > self.calls.awake_until or is_patched()
        attempt = None if needs_loop else self.core.attempt(request)
        if attempt is None or (line := self._send(attempt)) is None:
            return Unfinished(request)
        frame = reply = None
        try:
            attempt.earn(self.state)
            frame = line.receive(attempt.patience)
            reply = self._success(attempt, line, frame)
        except Broken:
            pass  # the loop finds that as well
        except BaseException:
            line.close()
            raise
        if reply is not None:
            now = self.state.clock.monotonic()
            line.pool.give_back(line, now)
            attempt.succeed(self.state, reply, now)
            return reply
        if self.closed:
            line.close()
        return Sent(request, is_sent=True, attempt=attempt, line=line, frame=frame)

    def _send(self, attempt: Attempt) -> Line | None:
        pool = self.transport.pools.get(attempt.owners[0])
        if pool is None or message_bytes(attempt.request) > REQUEST_BYTES_MAX:
            return None
        stamp = Stamp(self.state.load.queue_delay.life, int(attempt.began * 1000))
        return pool.send(frames.encode_frame(self._head, (stamp, attempt.message)))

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
        if not isinstance(unfinished, Sent):
            super().resume(unfinished, future)
            return
        attempt, line = unfinished.attempt, unfinished.line
        future.ticket = self.calls.expect(future)
        if not future.ticket:
            line.close()
            return
        self.core.take_over(future.ticket, attempt)
        # Also after the call has ended: only its answer shows that the owner is no longer silent.
        seconds = attempt.request.budget_ms / 1000 + limits.ANSWER_LOST_SECONDS
        on_frame, on_lost = partial(self._on_late, attempt, line), partial(self._on_lost, attempt)
        LineReader(self.transport, line, seconds, on_frame, on_lost).read(unfinished.frame)
        if attempt.owners[0] not in self.state.peers.up:
            on_lost()  # its link broke before the core knew of the attempt
        self.flush()

    def _on_late(self, attempt: Attempt, line: Line, frame: bytes) -> bool:
        """Handle a frame of a line like one of the link. Returns whether it answers the attempt."""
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
        raise_interrupt(error)
        return []
