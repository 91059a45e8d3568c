"""Direct calls of a worker: from the calling thread to the shared member, past the worker's core.

In the process that runs the member, a call goes to the member on the event loop. In the others it
goes by a connection of its own (``pool``), on which the calling thread waits.

Rules:
    - Only the plain case is handled here: a member is linked, and answers. Otherwise the core gets
      the request (``protocol.worker``), and is told if a member may have applied it.
    - A direct call must not overtake a request that its caller no longer waits for, such as an
      interrupted write. Until the member has read that request, calls follow it through the core.
    - Greenlets do not wait on connections. They share a thread with the loop, so they would save
      little, and thousands of them gain from sharing requests.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import ClosedError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.lost_write import is_lost_put
from dynamokv.protocol.worker import LostRequest, WorkerNode
from dynamokv.runtime.calls.pending import UNDER_WAY
from dynamokv.runtime.process.direct import DirectRuntime, Unfinished
from dynamokv.runtime.shared.pool import NO_REPLY, NOT_SENT, UnixPool
from dynamokv.runtime.shared.server import Workers
from dynamokv.runtime.shared.table_link import TableLink
from dynamokv.runtime.shared.unix_stream import REQUESTS
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.util.interrupts import ignoring
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes

REQUEST_BYTES_MAX: Final = 64 * limits.KiB
"""A larger request might not fit into the buffer of a connection at once."""

LOCAL: Final = -1
"""The ticket of a call that the member in this process has. No call of the core has it."""


@dataclass(slots=True)
class Unanswered(Unfinished):
    """A request that a member may have applied, and its times, as in ``LostRequest``."""

    began: float = 0.0
    began_ms: int = 0


class DirectWorker(DirectRuntime):
    """The part of a worker's runtime that makes direct calls to the socket at ``path``."""

    core: WorkerNode

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: WorkerNode,
        transport: ZeroMQTransport,
        path: Path,
    ) -> None:
        super().__init__(loop, core, transport, None, lambda _: b"")
        self._path = path
        self._pool = UnixPool(loop, path)
        self._table_link = TableLink(loop, path, partial(setattr, self, "table"))
        # Interrupted calls that the core has not heard of yet.
        self._interrupted: set[ThreadFuture] = set()
        # Calls that the member in this process has, as the arguments of ``_unanswered``.
        self._local: dict[ThreadFuture, tuple[Any, float, int]] = {}

    def local_server(self) -> Workers | None:
        """The server of the member, while this process runs it."""
        raise NotImplementedError

    # --- on the calling thread --------------------------------------------------------------------

    def call_directly(self, request: Any) -> Any:
        if (
            self.local_server() is not None
            or type(request) not in REQUESTS
            or self._interrupted
            or not self.core.may_be_bypassed
            or message_bytes(request) > REQUEST_BYTES_MAX
            or is_patched()
        ):
            return Unfinished(request)
        started, began_ms = time.monotonic(), self.state.clock.wall_ms()
        reply = self._pool.exchange(request, started + request.budget_ms / 1000)
        if reply is NOT_SENT:
            return Unfinished(request)
        if reply is NO_REPLY:
            return _unanswered(request, started, began_ms)
        if is_refusal(reply):
            return _refused(request, started)
        if type(reply) is m.PutDone:
            self.core.note_receipt(reply)
        elif type(reply) is m.Failed and is_lost_put(request, reply):
            return _unanswered(request, started, began_ms)
        if getattr(reply, "epoch", 0) > self.state.ring.epoch:
            with ignoring(RuntimeError):  # the loop is closed
                self.loop.call_soon_threadsafe(self._ask_topology)
        return reply

    def note_interrupt(self, futures: list[ThreadFuture]) -> None:
        self._interrupted.update(futures)

    # --- on the loop ------------------------------------------------------------------------------

    def resume(self, unfinished: Unfinished, future: ThreadFuture) -> None:
        request = unfinished.request
        if isinstance(unfinished, Unanswered):
            self._give_lost(unfinished, future)
        elif self.closed or type(request) not in REQUESTS or not self.core.may_be_bypassed:
            super().resume(unfinished, future)
        elif (server := self.local_server()) is not None:
            self._local[future] = (request, time.monotonic(), self.state.clock.wall_ms())
            future.ticket = LOCAL
            server.serve(request, partial(self._on_local_reply, future))
        else:
            super().resume(unfinished, future)
            if not is_patched():
                self._pool.grow()

    def forget(self, futures: list[ThreadFuture]) -> None:
        super().forget(futures)
        for future in futures:
            self._local.pop(future, None)
        self._interrupted.difference_update(futures)

    def on_link(self, peer: bytes, up: bool) -> None:
        super().on_link(peer, up)
        if self.closed:
            return
        self._pool.close()
        self._pool = UnixPool(self.loop, self._path)
        if up:
            self.fetch_table()
        else:
            self._table_link.stop()
            lost, self._local = self._local, {}
            for future, call in lost.items():
                self._give_lost(_unanswered(*call), future)

    def fetch_table(self) -> None:
        """Get the table of the present member. Until then, reads go to the member."""
        self._leave_table()
        if not self.closed:
            self._table_link.fetch()

    def _leave_table(self) -> None:
        super()._leave_table()
        self._table_link.stop()

    async def close(self) -> None:
        self._end_direct_calls()
        await super().close()

    async def abandon(self) -> None:
        self._end_direct_calls()
        await super().abandon()

    def _end_direct_calls(self) -> None:
        self._pool.close()
        while self._local:
            future, _ = self._local.popitem()
            future.set_exception(ClosedError(UNDER_WAY))

    def _on_local_reply(self, future: ThreadFuture, reply: Any) -> None:
        call = self._local.pop(future, None)
        if call is None:
            return
        if is_refusal(reply):
            request, started, _ = call
            super().resume(_refused(request, started), future)
            return
        if type(reply) is m.PutDone:
            self.core.note_receipt(reply)
        elif type(reply) is m.Failed and is_lost_put(call[0], reply):
            self._give_lost(_unanswered(*call), future)
            return
        future.set_result(reply)
        if getattr(reply, "epoch", 0) > self.state.ring.epoch:
            self._ask_topology()

    def _give_lost(self, unanswered: Unanswered, future: ThreadFuture) -> None:
        if ticket := self.calls.expect(future):
            future.ticket = ticket
            lost = LostRequest(unanswered.request, unanswered.began, unanswered.began_ms)
            self.executor.step(e.Request(ticket, lost))
            self.flush()

    def _ask_topology(self) -> None:
        if not self.closed:
            self.executor.perform([self.core.ask_topology()])
            self.flush()


def is_refusal(reply: Any) -> bool:
    """Whether the member has done nothing, because it closes, or the keys have other owners."""
    kind = type(reply)
    return kind is m.Refused or (kind is m.Failed and reply.code == m.FailedCode.REGROUP)


def _refused(request: Any, started: float) -> Unfinished:
    return Unfinished(request._replace(budget_ms=max(1, _left_ms(request, started))))


def _unanswered(request: Any, started: float, began_ms: int) -> Unanswered:
    left = request._replace(budget_ms=_left_ms(request, started))
    return Unanswered(left, True, started, began_ms)


def _left_ms(request: Any, started: float) -> int:
    budget_ms: int = request.budget_ms
    return max(0, budget_ms - round((time.monotonic() - started) * 1000))
